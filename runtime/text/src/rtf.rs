//! Extraction of the text from Rich Text Format, which TextEdit and WordPad save by default.

/// The starts of groups that hold no visible text.
const HIDDEN_GROUPS: [&str; 6] = ["\\*", "\\fonttbl", "\\colortbl", "\\stylesheet", "\\info", "\\pict"];

/// Returns the text of an RTF document, or `None` if `document` is not one.
pub(super) fn to_plain(document: &str) -> Option<String> {
    let mut rest = document.starts_with("{\\rtf").then_some(document)?;
    let mut text = String::new();
    // Number of open groups since the start of a hidden one.
    let mut hidden = 0_usize;

    while let Some(char) = take(&mut rest) {
        let shown = match char {
            '{' => {
                hidden += usize::from(hidden > 0 || HIDDEN_GROUPS.iter().any(|start| rest.starts_with(start)));
                None
            }
            '}' => {
                hidden = hidden.saturating_sub(1);
                None
            }
            '\r' | '\n' | '\0' => None,
            '\\' => take_control(&mut rest),
            _ => Some(char),
        };
        text.extend(shown.filter(|_| hidden == 0));
    }
    Some(text)
}

/// Consumes what follows a backslash, and returns the character that it stands for.
fn take_control(rest: &mut &str) -> Option<char> {
    let word = take_while(rest, |char| char.is_ascii_alphabetic());
    if word.is_empty() {
        return take_symbol(rest);
    }

    // Without a digit, a hyphen belongs to the text.
    let parameter = match rest.trim_start_matches('-').starts_with(|char: char| char.is_ascii_digit()) {
        true => take_while(rest, |char| char == '-' || char.is_ascii_digit()),
        false => "",
    };
    *rest = rest.strip_prefix(' ').unwrap_or(rest);

    match word {
        "par" | "line" => Some('\n'),
        "tab" => Some(' '),
        "endash" | "emdash" => Some('–'),
        "u" => {
            // This substitute is for readers without Unicode.
            *rest = rest.strip_prefix('?').unwrap_or(rest);
            char::from_u32(parameter.parse::<i32>().ok()?.rem_euclid(1 << 16).unsigned_abs())
        }
        _ => None,
    }
}

fn take_symbol(rest: &mut &str) -> Option<char> {
    match take(rest)? {
        '\'' => {
            let (digits, after) = rest.split_at_checked(2)?;
            *rest = after;
            // The code page is usually Windows-1252, which differs from Latin-1 in its quotation marks and dashes.
            Some(match u8::from_str_radix(digits, 16).ok()? {
                0x91..=0x94 => '"',
                0x96 | 0x97 => '–',
                byte => byte.into(),
            })
        }
        '~' => Some(' '),
        '_' => Some('-'),
        '*' | '-' => None,
        literal => Some(literal),
    }
}

fn take(rest: &mut &str) -> Option<char> {
    let mut chars = rest.chars();
    let first = chars.next();
    *rest = chars.as_str();
    first
}

fn take_while<'a>(rest: &mut &'a str, matches: fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.len() - rest.trim_start_matches(matches).len());
    *rest = after;
    taken
}
