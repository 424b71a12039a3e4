//! `echo` and `printf`.

use std::io::Write;

use super::format::{Directive, digits, escape, escape_letter};
use super::{Context, Failure, Status};

/// `echo [-neE] [TEXT…]`.
pub(super) fn echo(context: &mut Context<'_>) -> Status {
    let (mut ends_line, mut escapes) = (true, false);
    let mut words = context.operands();
    while let Some((first, rest)) = words.split_first() {
        let letters = first.strip_prefix('-').filter(|letters| !letters.is_empty());
        let Some(letters) = letters.filter(|letters| letters.chars().all(|letter| "neE".contains(letter))) else {
            break;
        };
        for letter in letters.chars() {
            match letter {
                'n' => ends_line = false,
                other => escapes = other == 'e',
            }
        }
        words = rest;
    }
    let mut text = words.join(" ").into_bytes();
    if escapes {
        let (unescaped, stops) = unescape(&text);
        text = unescaped;
        ends_line &= !stops;
    }
    if ends_line {
        text.push(b'\n');
    }
    context.output.write_all(&text)?;
    Ok(0)
}

/// `printf FORMAT [ARG…]`. The format is reused until all arguments are consumed.
pub(super) fn printf(context: &mut Context<'_>) -> Status {
    let (format, mut args) = match context.operands() {
        [first, format, args @ ..] if first == "--" => (format, args),
        [first, _, ..] if first == "-v" => return Err(Failure::Message(2, "unrecognized option: -v".to_owned())),
        [format, args @ ..] => (format, args),
        [] => return Err(Failure::Message(2, "usage: printf FORMAT [ARG…]".to_owned())),
    };
    loop {
        let (left, mut text) = (args.len(), Vec::new());
        let is_complete = apply(context, format.as_bytes(), &mut args, &mut text);
        context.output.write_all(&text)?;
        if !is_complete? || args.is_empty() || args.len() == left {
            return Ok(0);
        }
    }
}

/// Applies the format once. Returns `false` if `\c` ended the output.
fn apply(context: &Context<'_>, mut format: &[u8], args: &mut &[String], text: &mut Vec<u8>) -> Result<bool, String> {
    let mut next = || args.split_off_first().map_or("", String::as_str);
    let invalid = |arg: &str| {
        context.print_error(format_args!("invalid number '{arg}'"));
        context.has_failed.set(true);
        0
    };
    let whole = |arg: &str| integer(arg).unwrap_or_else(|| invalid(arg));
    while let Some(&byte) = format.split_off_first() {
        match byte {
            b'\\' if format.starts_with(b"c") => return Ok(false),
            b'\\' => text.push(escape(&mut format).unwrap_or(b'\\')),
            b'%' => {
                let directive = Directive::parse(&mut format, true, &mut || whole(next()))?;
                match directive.conversion {
                    b'%' => text.push(b'%'),
                    b's' => text.extend(directive.text(next().as_bytes())),
                    b'q' => text.extend(directive.text(quote(next()).as_bytes())),
                    b'c' => text.extend(directive.text(next().as_bytes().get(..1).unwrap_or_default())),
                    b'b' => {
                        let (plain, stops) = unescape(next().as_bytes());
                        text.extend(directive.text(&plain));
                        if stops {
                            return Ok(false);
                        }
                    }
                    b'd' | b'i' | b'u' | b'x' | b'X' | b'o' => text.extend(directive.integer(whole(next()))),
                    b'f' | b'F' | b'e' | b'E' | b'g' | b'G' => {
                        let arg = next();
                        text.extend(directive.float(arg.trim_start().parse().unwrap_or_else(|_| whole(arg) as f64)));
                    }
                    _ => return Err(directive.unknown()),
                }
            }
            _ => text.push(byte),
        }
    }
    Ok(true)
}

/// Quotes a text for reuse as a shell word, as bash does for `%q`.
fn quote(text: &str) -> String {
    let has_controls = text.contains(|letter: char| letter.is_ascii_control());
    let mut word = String::new();
    for letter in text.chars() {
        let is_plain = !letter.is_ascii() || letter.is_ascii_alphanumeric() || "_-+=/.:@%".contains(letter);
        if letter.is_ascii_control() {
            word += &escape_letter(letter as u8).map_or(format!("\\{:03o}", letter as u8), |name| format!("\\{name}"));
            continue;
        }
        word.extend((if has_controls { matches!(letter, '\'' | '\\') } else { !is_plain }).then_some('\\'));
        word.push(letter);
    }
    match text {
        "" => "''".to_owned(),
        _ if has_controls => format!("$'{word}'"),
        _ => word,
    }
}

/// Parses a decimal, hexadecimal or octal number, or a character preceded by a quote.
fn integer(text: &str) -> Option<i64> {
    if let Some(letter) = text.strip_prefix(['\'', '"']) {
        return Some(letter.bytes().next().map_or(0, i64::from));
    }
    let text = text.trim();
    let (is_negative, digits) = text.strip_prefix('-').map_or((false, text), |digits| (true, digits));
    let value = match digits.as_bytes() {
        [] if !is_negative => 0,
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&digits[2..], 16).ok()? as i64,
        [b'0', ..] => u64::from_str_radix(digits, 8).ok()? as i64,
        _ => return text.parse().ok(),
    };
    Some(if is_negative { value.wrapping_neg() } else { value })
}

/// Expands the backslash escapes of `echo -e`, and also returns whether `\c` ended the output.
fn unescape(mut text: &[u8]) -> (Vec<u8>, bool) {
    let mut plain = Vec::with_capacity(text.len());
    while let Some(&byte) = text.split_off_first() {
        match (byte, text) {
            (b'\\', [b'c', ..]) => return (plain, true),
            (b'\\', [b'0', ..]) => plain.push(digits(&mut text, 8, 4) as u8),
            (b'\\', _) => plain.push(escape(&mut text).unwrap_or(b'\\')),
            _ => plain.push(byte),
        }
    }
    (plain, false)
}
