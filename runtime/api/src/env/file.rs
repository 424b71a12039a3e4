//! Parser for the environment files referenced by `fileKeyRef`.
//!
//! The syntax is one `NAME='value'` per line. The value is single-quoted, may span several lines, and may be followed
//! only by a comment. No other quoting is allowed, so that every shell interprets the file in the same way.

/// A syntax error in an environment file, with its line number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}; write NAME='value'")]
pub struct EnvFileError {
    line: usize,
    problem: &'static str,
}

/// Returns the value of the first definition of `key`, if any. The rest of the file is not parsed.
///
/// # Errors
/// Returns an error if there is a syntax error before or in that definition.
pub fn env_file_value(text: &str, key: &str) -> Result<Option<String>, EnvFileError> {
    let mut reader = Reader { text, rest: text };
    while let Some((name, value)) = reader.next_definition()? {
        if name == key {
            return Ok(Some(value.to_owned()));
        }
    }
    Ok(None)
}

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn next_definition(&mut self) -> Result<Option<(&'a str, &'a str)>, EnvFileError> {
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.is_empty() {
                return Ok(None);
            }
            if !self.rest.starts_with('#') {
                return self.definition().map(Some);
            }
            self.rest_of_line();
        }
    }

    fn definition(&mut self) -> Result<(&'a str, &'a str), EnvFileError> {
        let end = self.rest.find('\n').unwrap_or(self.rest.len());
        let Some(name_end) = self.rest[..end].find('=') else { return Err(self.problem("no `=`")) };
        let name = &self.rest[..name_end];
        if name.is_empty() {
            return Err(self.problem("no name before `=`"));
        }
        if name.ends_with(char::is_whitespace) {
            return Err(self.problem("white space before `=`"));
        }
        let after_equals = &self.rest[name_end + 1..];
        if after_equals.is_empty() || after_equals.starts_with(char::is_whitespace) {
            // As in a shell, the variable is empty and the rest of the line is not part of its value.
            self.rest = after_equals;
            self.rest_of_line();
            return Ok((name, ""));
        }
        let Some(quoted) = after_equals.strip_prefix('\'') else {
            return Err(self.problem("value not in single quotes"));
        };
        let Some((value, after)) = quoted.split_once('\'') else { return Err(self.problem("quote not closed")) };
        self.rest = after;
        let trailing = self.rest_of_line().trim();
        if !trailing.is_empty() && !trailing.starts_with('#') {
            return Err(self.problem("unexpected text after the value"));
        }
        Ok((name, value))
    }

    /// Consumes and returns the rest of the line.
    fn rest_of_line(&mut self) -> &'a str {
        let (line, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
        self.rest = rest;
        line
    }

    fn problem(&self, problem: &'static str) -> EnvFileError {
        let read = &self.text[..self.text.len() - self.rest.len()];
        EnvFileError { line: read.matches('\n').count() + 1, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_definition_wins_and_values_may_span_lines() {
        let text = "# settings\nA='1\n2' # two lines\nA='3'\nB=\n";
        assert_eq!(env_file_value(text, "A"), Ok(Some("1\n2".to_owned())));
        assert_eq!(env_file_value(text, "B"), Ok(Some(String::new())));
        assert_eq!(env_file_value(text, "C"), Ok(None));
    }

    #[test]
    fn syntax_error_reports_its_line() {
        let error = env_file_value("A='1'\nB=2\n", "B").unwrap_err();
        assert_eq!(error.to_string(), "line 2: value not in single quotes; write NAME='value'");
        assert_eq!(env_file_value("A='1'\nB=2\n", "A"), Ok(Some("1".to_owned())), "later lines are not parsed");
    }
}
