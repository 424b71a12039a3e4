//! Splits a file at its document separators, and normalizes line ends and byte order marks as kubectl does.

use crate::json_parser;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The text from one separator to the next.
pub(super) struct Part {
    /// The lines, each terminated by `\n`, including the leading separator.
    pub(super) text: String,
    /// 1-based line in the file on which the part starts.
    pub(super) line: usize,
    /// Whether the part starts with `---`.
    pub(super) has_separator: bool,
    /// Offset and line of the first line that is not blank, a comment or the separator.
    content: Option<(usize, usize)>,
}

impl Part {
    /// Returns the text without its leading separator and comments, and the line on which that text starts.
    pub(super) fn content(&self) -> Option<(&str, usize)> {
        self.content.map(|(offset, line)| (&self.text[offset..], line))
    }
}

/// Returns the parts of a file.
pub(super) fn parts(text: &str) -> impl Iterator<Item = Part> {
    let (object, rest) = text.split_at(leading_json_length(text));
    let mut line = 1;
    let mut sections = [object, rest].map(|text| text.lines().peekable());
    core::iter::from_fn(move || {
        let lines = sections.iter_mut().find_map(|lines| lines.peek().is_some().then_some(lines))?;
        let mut part = Part { text: String::new(), line, has_separator: false, content: None };
        // A separator after a directive such as `%YAML 1.1` belongs to the same part.
        let mut follows_directive = false;
        while let Some(mut text) =
            lines.next_if(|text| part.text.is_empty() || follows_directive || !is_separator(text))
        {
            // Each of several concatenated files may start with a mark.
            if part.content.is_none() {
                text = text.trim_start_matches(BYTE_ORDER_MARK);
            }
            if is_separator(text) {
                part.has_separator |= part.text.is_empty();
                (text, follows_directive) = ("---", false);
            } else if text.split('\r').any(has_content) {
                part.content.get_or_insert((part.text.len(), line));
                follows_directive = text.starts_with('%');
            }
            part.text.push_str(text);
            part.text.push('\n');
            // A carriage return is a line break, unless a line feed follows it.
            line += 1 + text.strip_suffix('\r').unwrap_or(text).matches('\r').count();
        }
        Some(part)
    })
}

fn is_separator(line: &str) -> bool {
    let rest = line.trim_start_matches(BYTE_ORDER_MARK).strip_prefix("---");
    rest.is_some_and(|rest| rest.trim().is_empty() || !rest.split('\r').any(has_content))
}

fn has_content(line: &str) -> bool {
    let line = line.trim_start_matches([' ', '\t']);
    // libyaml also ends a comment at these Unicode line breaks.
    !line.is_empty() && (!line.starts_with('#') || line.contains(['\u{85}', '\u{2028}', '\u{2029}']))
}

/// Returns the length of the lines of a leading JSON object if YAML follows it without a separator, and otherwise 0.
fn leading_json_length(text: &str) -> usize {
    let object = text.trim_start_matches(BYTE_ORDER_MARK).trim_start();
    let rest = object.starts_with('{').then(|| json_parser::after_value(object)).flatten();
    match rest.and_then(|rest| rest.split_once('\n')) {
        Some((blank, rest)) if blank.trim().is_empty() && starts_with_key(rest) => text.len() - rest.len(),
        _ => 0,
    }
}

fn starts_with_key(text: &str) -> bool {
    text.lines().find(|line| has_content(line)).is_some_and(|line| line.starts_with(char::is_alphabetic))
}
