//! Messages for syntax errors.

/// Remedies for common errors, by a part of libyaml's message.
const REMEDIES: [(&str, &str); 8] = [
    ("tab character", "indent with spaces"),
    ("cannot start any token", "indent with spaces, and quote a value that starts with @, % or `"),
    ("mapping values are not allowed", "check the indentation, or quote a value that contains `: `"),
    ("unknown escape character", "write a backslash as \\\\, or use single quotes"),
    ("unexpected end of stream", "add the closing quote"),
    ("could not find expected ':'", "put a colon and a space after the key"),
    ("did not find expected key", "check the indentation and the quotes"),
    ("control characters", "remove the character, or write it as an escape such as \"\\e\""),
];

/// A violation of the grammar.
pub(super) struct SyntaxError {
    /// 0-based line in the part.
    pub(super) line: usize,
    /// The cause, the column and the remedy.
    pub(super) message: String,
    /// Whether the error lies after the end of a complete document, and before the start of another.
    pub(super) follows_document: bool,
}

/// A 0-based line in a part, and a 0-based column.
pub(super) type Position = (usize, usize);

impl SyntaxError {
    /// Describes a problem in `text`. `context` names the enclosing construct, such as a flow mapping, and gives its
    /// start. `first_line` is the line in the file on which the part starts.
    pub(super) fn new(
        text: &str,
        problem: &str,
        at: Position,
        context: Option<(&str, Position)>,
        first_line: usize,
    ) -> Self {
        // The parser detects a missing colon or quote only on a later line.
        let is_detected_late = problem.contains("expected ':'") || problem.contains("unexpected end of stream");
        let (line, column) = context.filter(|_| is_detected_late).map_or(at, |(_, start)| start);
        let mut message = problem.to_owned();
        match context {
            Some((context, (start, _))) if start != line => {
                message += &format!(" at column {} {context} that starts on line {}", column + 1, first_line + start);
            }
            Some((context, _)) => message += &format!(" {context} at column {}", column + 1),
            None => message += &format!(" at column {}", column + 1),
        }
        // The parser may notice pasted text only on the following line.
        let pasted = text.lines().take(line + 1).skip(line.saturating_sub(1)).find_map(remedy_for_pasted_text);
        let common = REMEDIES.iter().find(|(part, _)| problem.contains(part)).map(|(_, remedy)| *remedy);
        if let Some(remedy) = pasted.or(common) {
            message += &format!("; {remedy}");
        }
        Self { line, message, follows_document: false }
    }
}

/// Returns the remedy if a line has one of the artifacts of copying from a web page or from another format.
fn remedy_for_pasted_text(line: &str) -> Option<&'static str> {
    let line = line.trim_start_matches([' ', '\t']);
    if line.starts_with("```") {
        Some("remove the Markdown fence")
    } else if line.starts_with("//") {
        Some("a comment starts with #, not with //")
    } else if line.starts_with('\u{a0}') || line.contains(":\u{a0}") || line.contains("\u{a0}:") {
        Some("replace the no-break space (U+00A0) with a space")
    } else {
        None
    }
}
