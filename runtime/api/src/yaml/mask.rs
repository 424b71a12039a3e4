//! Hides from libyaml the two sequences that it rejects and that kubectl's parser accepts.
//!
//! These are the escape `\'` in double quotes, and a colon before a flow indicator in a plain scalar, as in
//! `[echo, Result:]`. One character of each is replaced with a Unicode noncharacter, which libyaml treats like a
//! letter, and is restored in the parsed scalar. Lines and columns do not change.

use std::borrow::Cow;

const BACKSLASH: char = '\u{10fffe}';
const COLON: char = '\u{10ffff}';

/// A text in which the sequences are hidden.
pub(super) struct Masked<'a>(Cow<'a, str>);

impl<'a> Masked<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        // A noncharacter that the text itself contains must not be mistaken for a mask.
        let has_escaped_mask =
            text.split("\\U0010").skip(1).any(|rest| rest.get(..3).is_some_and(|hex| hex.eq_ignore_ascii_case("fff")));
        if has_escaped_mask || text.contains([BACKSLASH, COLON]) {
            return Self(Cow::Borrowed(text));
        }
        let mut masked = String::with_capacity(text.len());
        let mut chars = text.chars().peekable();
        // Whether the current word can be part of a plain scalar. It is `None` at the start of a word.
        let mut is_plain_word = None;
        // The same for the last word, if at most blanks follow it.
        let mut follows_plain_word = false;
        let mut is_escaped = false;
        while let Some(char) = chars.next() {
            masked.push(match (char, chars.peek()) {
                ('\\', Some('\'')) if !is_escaped => BACKSLASH,
                (':', Some(',' | '?' | '[' | ']' | '{' | '}')) if follows_plain_word => COLON,
                _ => char,
            });
            is_escaped = char == '\\' && !is_escaped;
            is_plain_word = match char {
                ' ' | '\t' | '\r' | '\n' | ',' | '[' | ']' | '{' | '}' | '"' | '\'' => None,
                '*' | '&' | '!' => is_plain_word.or(Some(false)),
                _ => is_plain_word.or(Some(true)),
            };
            if !matches!(char, ' ' | '\t') {
                follows_plain_word = is_plain_word == Some(true);
            }
        }
        Self(Cow::Owned(masked))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether a parsed scalar ends in a hidden colon.
    pub(super) fn ends_in_colon(&self, scalar: &str) -> bool {
        self.has_masks() && scalar.ends_with(COLON)
    }

    /// Restores the hidden characters of a parsed scalar.
    pub(super) fn restore(&self, scalar: &str, is_double_quoted: bool) -> String {
        if !self.has_masks() || !scalar.contains([BACKSLASH, COLON]) {
            return scalar.to_owned();
        }
        let restore = |char| match char {
            BACKSLASH => (!is_double_quoted).then_some('\\'),
            COLON => Some(':'),
            _ => Some(char),
        };
        scalar.chars().filter_map(restore).collect()
    }

    fn has_masks(&self) -> bool {
        matches!(self.0, Cow::Owned(_))
    }
}
