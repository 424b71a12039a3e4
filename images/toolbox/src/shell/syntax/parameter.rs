//! The grammar of `$NAME` and `${…}`.

use super::parser::{Parsed, Parser};
use super::word::Context;
use super::{Index, Operator, Parameter, Part, Word};
use crate::shell::variables::is_name_char;

/// The special parameters.
const SPECIAL: &str = "@*#?-$!";

impl Parser {
    /// Parses the text after `$`. Returns `None` if no parameter comes next.
    pub(super) fn parameter(&mut self, context: Context) -> Parsed<Option<Parameter>> {
        if !self.eat("{") {
            let name = match self.peek() {
                Some('0'..='9') => self.next_char().map(String::from),
                _ => self.parameter_name(),
            };
            return Ok(name.map(|name| Parameter { name, index: None, is_indirect: false, operator: Operator::None }));
        }
        let start = self.at;
        let parameter = self.braced_parameter(context)?;
        if self.eat("}") && !parameter.name.is_empty() {
            return Ok(Some(parameter));
        }
        self.at = start;
        self.parts(Context::Plain, |letter| letter == '}')?;
        let operator = Operator::Invalid(self.text[start..self.at].to_owned());
        if self.eat("}") { Ok(Some(Parameter { operator, ..parameter })) } else { Err(self.error("missing \"}\"")) }
    }

    fn parameter_name(&mut self) -> Option<String> {
        match self.peek()? {
            letter if SPECIAL.contains(letter) => self.next_char().map(String::from),
            letter => is_name_char(letter).then(|| self.eat_while(is_name_char)),
        }
    }

    /// Parses the text between `${` and `}`.
    fn braced_parameter(&mut self, context: Context) -> Parsed<Parameter> {
        let is_prefixed = self.rest().get(1..).is_some_and(|rest| {
            rest.starts_with(is_name_char)
                || rest.strip_prefix(|letter| SPECIAL.contains(letter)).is_some_and(|rest| rest.starts_with('}'))
        });
        let prefix = if is_prefixed { self.eat_any(&["#", "!"]) } else { None };
        let name = self.parameter_name().unwrap_or_default();
        let index = match self.eat_any(&["[@]", "[*]"]) {
            Some(all) => Some(Index::All { is_joined: all == "[*]" }),
            None => self.subscript().map(Index::One),
        };
        let operator = match prefix {
            Some("#") => Operator::Length,
            Some(_) if self.rest().starts_with("@}") || self.rest().starts_with("*}") => {
                Operator::Names { is_joined: self.next_char() == Some('*') }
            }
            _ => self.operator(context)?,
        };
        Ok(Parameter { name, index, is_indirect: prefix == Some("!"), operator })
    }

    fn operator(&mut self, context: Context) -> Parsed<Operator> {
        let is_end = |letter| letter == '}';
        if let Some(operator) = self.eat_any(&[":-", ":=", ":?", ":+", "-", "=", "?", "+"]) {
            let context = if context.escapable().is_some() { Context::QuotedOperand } else { Context::Plain };
            let sign = operator.chars().last().unwrap_or_default();
            return Ok(Operator::Test { sign, has_colon: operator.len() == 2, word: self.parts(context, is_end)? });
        }
        if let Some(operator) = self.eat_any(&["##", "#", "%%", "%"]) {
            return Ok(Operator::Trim(operator, self.parts(Context::Plain, is_end)?));
        }
        if let Some(operator) = self.eat_any(&["//", "/#", "/%", "/"]) {
            let mut pattern = Word::new();
            if operator == "//" && self.eat("/") {
                pattern.push(Part::Quoted("/".to_owned()));
            }
            pattern.extend(self.parts(Context::Plain, |letter| matches!(letter, '/' | '}'))?);
            self.eat("/");
            return Ok(Operator::Replace(operator, pattern, self.parts(Context::Plain, is_end)?));
        }
        if self.eat(":") {
            let offset = self.parts(Context::Arithmetic, |letter| matches!(letter, ':' | '}'))?;
            let length = if self.eat(":") { Some(self.parts(Context::Arithmetic, is_end)?) } else { None };
            return Ok(Operator::Slice(offset, length));
        }
        Ok(self.eat_any(&["^^", "^", ",,", ",", "@Q"]).map_or(Operator::None, Operator::Convert))
    }
}
