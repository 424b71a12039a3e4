//! Text whose tabs are aligned into columns, like Go's `tabwriter`. A column is as wide as its widest cell on adjacent
//! lines.

use std::fmt::Display;

use jiff::tz::TimeZone;
use serde_json::Value;

use crate::client::event_time::time;
use crate::client::output::text;

/// Number of spaces between two columns.
const PADDING: usize = 2;
/// Maximum length of an annotation. Longer ones are truncated.
const MAX_ANNOTATION_LEN: usize = 140;
/// Annotation that is omitted from the output.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub(super) const NONE: &str = "<none>";

/// A buffer that is written line by line.
#[derive(Debug, Default)]
pub(super) struct Text(String);

impl Text {
    /// Appends a line, indented by `level` levels.
    pub(super) fn line(&mut self, level: usize, line: impl Display) {
        self.0.push_str(&"  ".repeat(level));
        // Replace control characters other than tab and newline, so that untrusted text cannot move the cursor.
        self.0.extend(line.to_string().chars().map(|c| if c.is_control() && c != '\t' && c != '\n' { '�' } else { c }));
        self.0.push('\n');
    }

    /// Appends a title, and below it another text, indented by one level.
    pub(super) fn section(&mut self, title: &str, body: &Self) {
        self.line(0, format_args!("{title}:"));
        body.0.lines().for_each(|line| self.line(1, line));
    }

    /// Appends a `name: value` line.
    pub(super) fn pair(&mut self, level: usize, name: &str, value: impl Display) {
        self.line(level, format_args!("{name}:\t{value}"));
    }

    /// Appends `key=value` pairs, one per line.
    pub(super) fn labels(&mut self, title: &str, labels: &Value) {
        let pairs: Vec<String> =
            labels.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}", text(value))).collect();
        self.list(title, &pairs);
    }

    /// Appends `lines` in one column, with the first next to the title.
    pub(super) fn list(&mut self, title: &str, lines: &[String]) {
        let Some((first, rest)) = lines.split_first() else { return self.pair(0, title, NONE) };
        self.pair(0, title, first);
        rest.iter().for_each(|line| self.line(0, format_args!("\t{line}")));
    }

    /// Appends annotations, one per line. Long values are moved to their own lines and truncated.
    pub(super) fn annotations(&mut self, annotations: &Value) {
        let all = annotations.as_object().into_iter().flatten().filter(|(key, _)| *key != LAST_APPLIED);
        let mut lines = Vec::new();
        for (key, value) in all {
            let value = text(value).trim_end_matches('\n');
            if key.len() + value.len() + 2 > MAX_ANNOTATION_LEN || value.contains('\n') {
                lines.push(format!("{key}:"));
                lines.extend(value.split('\n').map(|line| format!("  {}", truncated(line, MAX_ANNOTATION_LEN - 2))));
            } else {
                lines.push(format!("{key}: {value}"));
            }
        }
        self.list("Annotations", &lines);
    }

    /// Returns the text with tabs expanded to aligned columns.
    pub(super) fn aligned(&self) -> String {
        let lines: Vec<Vec<&str>> = self.0.lines().map(|line| line.split('\t').collect()).collect();
        let mut widths: Vec<Vec<usize>> =
            lines.iter().map(|cells| cells.iter().map(|cell| cell.chars().count() + PADDING).collect()).collect();
        let columns = lines.iter().map(Vec::len).max().unwrap_or_default();
        for column in 0..columns {
            let mut start = 0;
            while start < lines.len() {
                // The last cell of a line does not belong to a column.
                let is_in = |line: &Vec<&str>| line.len() > column + 1;
                let run = lines[start..].iter().take_while(|line| is_in(line)).count();
                let block = &mut widths[start..start + run];
                let widest = block.iter().map(|line| line[column]).max().unwrap_or_default();
                block.iter_mut().for_each(|line| line[column] = widest);
                start += run.max(1);
            }
        }
        let mut aligned = String::new();
        for (cells, widths) in lines.iter().zip(&widths) {
            for (index, (cell, width)) in cells.iter().zip(widths).enumerate() {
                aligned.push_str(cell);
                if index + 1 < cells.len() {
                    aligned.extend(std::iter::repeat_n(' ', width - cell.chars().count()));
                }
            }
            aligned.push('\n');
        }
        aligned
    }
}

fn truncated(line: &str, max_len: usize) -> String {
    if line.chars().count() <= max_len {
        return line.to_owned();
    }
    line.chars().take(max_len - 3).chain("...".chars()).collect()
}

/// Formats a timestamp in the local time zone, such as `Mon, 30 Nov 2026 05:44:41 +0000`.
pub(super) fn date(value: &Value) -> String {
    match time(value) {
        Some(time) => time.to_zoned(TimeZone::system()).strftime("%a, %d %b %Y %H:%M:%S %z").to_string(),
        None => "<unset>".into(),
    }
}

/// Formats a boolean as `True` or `False`.
pub(super) fn title_case_bool(value: &Value) -> &'static str {
    if value == true { "True" } else { "False" }
}

/// Formats a JSON value, without quotes if it is a string.
pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tabs_align_across_adjacent_lines() {
        let mut text = Text::default();
        text.pair(0, "Name", "web");
        text.pair(0, "Namespace", "default");
        text.labels("Labels", &json!({"a": "1", "b": "2"}));
        text.labels("None", &json!(null));
        text.line(0, "Containers:");
        text.pair(1, "x", "y");
        text.line(1, "a\tbb\tc");
        text.line(1, "\x1b[2J\tb\tc");
        let expected = "Name:       web\nNamespace:  default\nLabels:     a=1\n            b=2\nNone:       <none>\nContainers:\n  x:    y\n  a     bb  c\n  �[2J  b   c\n";
        assert_eq!(text.aligned(), expected);
    }

    #[test]
    fn long_annotations_are_truncated() {
        let mut text = Text::default();
        text.annotations(&json!({"a": "x", "b": "1\n2", "c": "y".repeat(200), LAST_APPLIED: "{}"}));
        let expected = format!(
            "Annotations:  a: x\n              b:\n                1\n                2\n              c:\n                {}...\n",
            "y".repeat(135)
        );
        assert_eq!(text.aligned(), expected);
    }
}
