//! The grammar of words: quotes, escapes and substitutions.

use std::rc::Rc;

use super::parser::{Parsed, Parser, ends_word};
use super::simple::complete;
use super::{Argument, Kind, List, Part, Word};
use crate::shell::bytes;

/// The place of a text, which determines its special characters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    Plain,
    /// The value of an assignment, where `~` is also expanded after a colon.
    Assignment,
    /// The right operand of `=~`, where parentheses nest.
    Regex,
    /// An array index, where brackets nest.
    Subscript,
    DoubleQuotes,
    /// The word of `${X:-word}` inside double quotes.
    QuotedOperand,
    Arithmetic,
    Document,
}

impl Context {
    /// Returns the characters that a backslash escapes, or `None` outside quotes, where it escapes all.
    pub(super) fn escapable(self) -> Option<&'static str> {
        match self {
            Context::Plain | Context::Assignment | Context::Regex | Context::Subscript => None,
            Context::DoubleQuotes | Context::Arithmetic => Some("$`\\\""),
            Context::QuotedOperand => Some("$`\\\"}"),
            Context::Document => Some("$`\\"),
        }
    }
}

impl Parser {
    /// Parses a word that must come next.
    pub(super) fn word(&mut self) -> Parsed<Word> {
        self.optional_word()?.ok_or_else(|| self.unexpected())
    }

    pub(super) fn optional_word(&mut self) -> Parsed<Option<Word>> {
        self.skip_blanks();
        let word = self.parts(Context::Plain, ends_word)?;
        if self.peek() == Some('(')
            && matches!(word.last(), Some(Part::Literal(text)) if text.ends_with(['?', '*', '+', '@', '!']))
        {
            return Err(self.error("extended patterns such as @(a|b) are not supported: use case or =~"));
        }
        Ok(Some(word).filter(|word| !word.is_empty()))
    }

    /// Returns whether a process substitution comes next.
    pub(super) fn is_at_process(&self) -> bool {
        self.rest().starts_with("<(") || self.rest().starts_with(">(")
    }

    /// Parses up to the end of the text, or up to an unquoted character that satisfies `is_end`.
    pub(super) fn parts(&mut self, context: Context, is_end: fn(char) -> bool) -> Parsed<Word> {
        let is_unquoted = context.escapable().is_none();
        let (mut word, mut open) = (Word::new(), 0);
        while let Some(letter) = self.peek() {
            if context == Context::Plain && is_end(letter) && self.is_at_process() {
                self.at += 2;
                word.push(Part::Process { is_input: letter == '<', list: self.substitution()? });
                continue;
            }
            if open == 0 && is_end(letter) {
                break;
            }
            self.at += letter.len_utf8();
            let part = match letter {
                '\\' if self.eat("\n") => continue,
                '\\' => {
                    let escaped = self.peek().filter(|next| context.escapable().is_none_or(|all| all.contains(*next)));
                    escaped.and_then(|_| self.next_char()).map(|escaped| Part::Quoted(escaped.into()))
                }
                '\'' if is_unquoted => {
                    let text = self.eat_while(|letter| letter != '\'');
                    self.close_quote("'")?;
                    Some(Part::Quoted(text))
                }
                '"' if context != Context::Document => {
                    let parts = self.nested(|parser| parser.parts(Context::DoubleQuotes, |letter| letter == '"'))?;
                    self.close_quote("\"")?;
                    Some(Part::DoubleQuoted(parts))
                }
                '`' => Some(self.backquotes(context)?),
                '$' if is_unquoted && self.is_bash && self.peek() == Some('"') => continue,
                '$' if (is_unquoted || self.is_bash && context == Context::QuotedOperand) && self.eat("'") => {
                    Some(Part::Quoted(self.escaped_text()?))
                }
                '$' => self.nested(|parser| parser.dollar(context))?,
                '~' if self.is_at_home(context, &word, is_end) => Some(Part::Home),
                _ => None,
            };
            match (letter, context) {
                ('(', Context::Regex | Context::Arithmetic) | ('[', Context::Subscript) => open += 1,
                (')', Context::Regex | Context::Arithmetic) | (']', Context::Subscript) if open > 0 => open -= 1,
                _ => {}
            }
            match (part, word.last_mut()) {
                (Some(part), _) => word.push(part),
                (None, Some(Part::Literal(text))) => text.push(letter),
                (None, _) => word.push(Part::Literal(letter.into())),
            }
        }
        Ok(word)
    }

    /// Returns whether the `~` that follows `before` stands for the home directory.
    fn is_at_home(&self, context: Context, before: &[Part], is_end: fn(char) -> bool) -> bool {
        let is_start = match (context, before.last()) {
            (Context::Plain | Context::Assignment, None) => true,
            (Context::Assignment, Some(Part::Literal(text))) => text.ends_with(':'),
            _ => false,
        };
        is_start && self.peek().is_none_or(|next| matches!(next, '/' | ':') || is_end(next))
    }

    fn close_quote(&mut self, quote: &str) -> Parsed<()> {
        if self.eat(quote) { Ok(()) } else { Err(self.error("unterminated quoted string")) }
    }

    /// Parses the text after `$`. Returns `None` if the sign is a literal.
    fn dollar(&mut self, context: Context) -> Parsed<Option<Part>> {
        if let Some(expression) = self.arithmetic() {
            return Ok(Some(Part::Arithmetic(expression)));
        }
        if self.is_bash
            && let Some(expression) = self.subscript()
        {
            return Ok(Some(Part::Arithmetic(expression)));
        }
        if self.eat("(") {
            return Ok(Some(Part::Command(self.substitution()?)));
        }
        Ok(self.parameter(context)?.map(|parameter| Part::Parameter(Rc::new(parameter))))
    }

    /// Parses the commands of a substitution and the closing parenthesis.
    fn substitution(&mut self) -> Parsed<List> {
        let outer_documents = std::mem::take(&mut self.documents);
        let list = self.list();
        self.documents.splice(0..0, outer_documents);
        let mut list = list?;
        self.expect(")")?;
        // `$(< FILE)` is short for `$(cat < FILE)`.
        if let [chain] = &mut list[..]
            && let Some([pipeline]) = Rc::get_mut(chain).map(|chain| &mut chain.pipelines[..])
            && let Some(command) = Rc::get_mut(&mut pipeline.stages[0])
            && let (Kind::Simple(assignments, arguments), [redirect]) = (&mut command.kind, &command.redirects[..])
            && assignments.is_empty()
            && arguments.is_empty()
            && redirect.operator == "<"
        {
            arguments.push(Argument::Word(vec![Part::Literal("/bin/cat".to_owned())]));
        }
        Ok(list)
    }

    /// Parses the text after a backquote.
    fn backquotes(&mut self, context: Context) -> Parsed<Part> {
        let escapable = if context == Context::DoubleQuotes { "$`\\\"" } else { "$`\\" };
        let mut text = String::new();
        while self.peek().is_some_and(|letter| letter != '`') {
            if self.eat("\\") && self.peek().is_none_or(|next| !escapable.contains(next)) {
                text.push('\\');
            }
            text.extend(self.next_char());
        }
        self.close_quote("`")?;
        let (mut parser, mut list) = (self.inner(&text), List::new());
        while let Some(line) = parser.next_line().map_err(complete)? {
            list.extend(line);
        }
        Ok(Part::Command(list))
    }

    /// Parses the text after `$'`.
    fn escaped_text(&mut self) -> Parsed<String> {
        let mut text = Vec::new();
        loop {
            text.extend(self.eat_while(|letter| !matches!(letter, '\'' | '\\')).bytes());
            if !self.eat("\\") {
                self.close_quote("'")?;
                return Ok(bytes::decode(&text));
            }
            if let Some(byte) = self.number("", 8, 3).or_else(|| self.number("x", 16, 2)) {
                text.push(byte as u8);
            } else if let Some(code) = self.number("u", 16, 4).or_else(|| self.number("U", 16, 8)) {
                let letter = char::from_u32(code).ok_or_else(|| self.error("invalid Unicode escape"))?;
                text.extend(letter.to_string().bytes());
            } else if self.eat("c") {
                text.extend(self.next_char().map(|letter| letter as u8 & 0x1f));
            } else if let Some(index) = self.peek().and_then(|letter| "abeEfnrtv\\'\"?".find(letter)) {
                self.at += 1;
                text.push(b"\x07\x08\x1b\x1b\x0c\n\r\t\x0b\\'\"?"[index]);
            } else {
                text.push(b'\\');
            }
        }
    }

    /// Parses a prefix and up to `max_digits` digits, if they come next.
    fn number(&mut self, prefix: &str, radix: u32, max_digits: usize) -> Option<u32> {
        let digits = self.rest().strip_prefix(prefix)?;
        let count = digits.chars().take(max_digits).take_while(|digit| digit.is_digit(radix)).count();
        let number = u32::from_str_radix(&digits[..count], radix).ok()?;
        self.at += prefix.len() + count;
        Some(number)
    }
}
