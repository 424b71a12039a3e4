//! Assembly of fields, the arguments that a command receives, from the pieces of a word.

use super::expand::Place;

/// The characters that are special in a pattern or in a regular expression.
const SPECIAL: &str = "\\*?[]!^-.()+{}|$";

/// A field under construction. `pattern` is the text with quoted special characters escaped by backslashes.
#[derive(Debug, Default)]
pub(super) struct Field {
    pub(super) text: String,
    pub(super) pattern: String,
}

/// Collects the fields of a word.
#[derive(Debug)]
pub(super) struct Fields {
    done: Vec<Field>,
    current: Option<Field>,
    /// The characters that split the value of an expansion into fields, or `None` for no splitting.
    separators: Option<String>,
    /// Whether white space ended the last field, in which case a following separator is part of the same delimiter.
    ended_by_space: bool,
}

impl Fields {
    pub(super) fn new(separators: Option<String>) -> Fields {
        Fields { done: Vec::new(), current: None, separators, ended_by_space: false }
    }

    /// Appends unquoted text from the script.
    pub(super) fn push_literal(&mut self, text: &str) {
        let field = self.current.get_or_insert_default();
        field.text.push_str(text);
        field.pattern.push_str(text);
        self.ended_by_space = false;
    }

    /// Appends quoted text. Even empty text creates a field.
    pub(super) fn push_quoted(&mut self, text: &str) {
        let field = self.current.get_or_insert_default();
        field.text.push_str(text);
        for letter in text.chars() {
            if SPECIAL.contains(letter) {
                field.pattern.push('\\');
            }
            field.pattern.push(letter);
        }
        self.ended_by_space = false;
    }

    /// Appends the value of an expansion. Unless it is quoted, it is subject to field splitting and globbing.
    pub(super) fn push(&mut self, value: &str, place: Place) {
        if place == Place::Quoted {
            return self.push_quoted(value);
        }
        let Some(separators) = self.separators.clone() else {
            if !value.is_empty() {
                self.push_literal(value);
            }
            return;
        };
        for letter in value.chars() {
            if !separators.contains(letter) {
                self.push_literal(letter.encode_utf8(&mut [0; 4]));
            } else if letter.is_ascii_whitespace() {
                if self.current.is_some() {
                    self.end_field();
                    self.ended_by_space = true;
                }
            } else if self.current.is_some() {
                self.end_field();
            } else if self.ended_by_space {
                self.ended_by_space = false;
            } else {
                self.done.push(Field::default());
            }
        }
    }

    pub(super) fn is_splitting(&self) -> bool {
        self.separators.is_some()
    }

    /// Starts a new field, or appends a space if splitting is disabled.
    pub(super) fn next_field(&mut self) {
        if self.separators.is_some() {
            self.end_field();
        } else {
            self.push_quoted(" ");
        }
    }

    pub(super) fn finish(mut self) -> Vec<Field> {
        self.end_field();
        self.done
    }

    fn end_field(&mut self) {
        self.done.extend(self.current.take());
    }
}
