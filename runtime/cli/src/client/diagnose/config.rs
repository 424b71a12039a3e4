//! Removes the parts of the agent's configuration that can hold a credential under any name.

use serde_json::Value;

use super::redactor::{REDACTED, Redactor};

/// The name of the configuration among the system's files.
pub(super) const NAME: &str = "config.yaml";
const HEADERS: &str = "headers";

/// Adds the values of `husk.otlp.headers` to `redactor`, because a receiver's error in the log may quote them.
pub(super) fn collect_headers(yaml: &str, redactor: &mut Redactor) {
    let Ok(config) = husk_api::json_of_yaml(yaml) else { return };
    let headers = config.value["husk"]["otlp"][HEADERS].as_object().into_iter().flat_map(|headers| headers.values());
    headers.filter_map(Value::as_str).for_each(|value| redactor.add(value));
}

/// Returns the configuration without comments and headers. It works on lines, because the file may be invalid.
pub(super) fn strip(yaml: &str) -> String {
    let mut stripped = String::new();
    let mut headers_indent = None;
    for line in without_comments(yaml).lines() {
        let content = line.trim_start();
        let indent = line.len() - content.len();

        if content.is_empty() {
            // A blank line does not end the headers.
        } else if headers_indent.is_some_and(|outer| indent > outer || content.starts_with('-')) {
            stripped.extend([&line[..indent], REDACTED]);
        } else if let Some((before, _)) = line.split_once(HEADERS) {
            headers_indent = Some(indent);
            stripped.extend([before, HEADERS, ": ", REDACTED]);
        } else {
            headers_indent = None;
            stripped.push_str(line);
        }
        stripped.push('\n');
    }
    stripped
}

/// Returns YAML without its comments, which may hold a password in any form. The line numbers stay the same.
fn without_comments(yaml: &str) -> String {
    let is_comment = |line: &str, at: usize| line[..at].chars().next_back().is_none_or(char::is_whitespace);
    let lines = yaml.lines().map(|line| {
        let comment = line.match_indices('#').find(|(at, _)| is_comment(line, *at));
        line[..comment.map_or(line.len(), |(at, _)| at)].trim_end()
    });
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_removed_from_an_invalid_file() {
        let stripped = strip("otlp:\n headers:\n  A: 'b\n\n  C: 1\n - D=e\n logs: true\n");
        assert_eq!(stripped.replace(REDACTED, "#"), "otlp:\n headers: #\n  #\n\n  #\n #\n logs: true\n");
    }
}
