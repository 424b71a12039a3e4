//! The grammar of `[[ ]]`.

use super::Condition;
use super::parser::{Parsed, Parser, ends_word};
use super::word::Context;

const UNARY: [&str; 21] = [
    "-n", "-z", "-v", "-o", "-e", "-f", "-d", "-s", "-r", "-w", "-x", "-h", "-L", "-b", "-c", "-p", "-S", "-t", "-u",
    "-g", "-k",
];
const BINARY: [&str; 13] = ["==", "=~", "=", "!=", "-eq", "-ne", "-lt", "-le", "-gt", "-ge", "-nt", "-ot", "-ef"];

impl Parser {
    /// Parses the text after `[[`.
    pub(super) fn conditional(&mut self) -> Parsed<Condition> {
        let condition = self.alternatives()?;
        self.expect("]]")?;
        Ok(condition)
    }

    /// Parses terms joined by `&&` and `||`, or by `-a` and `-o`, which busybox also accepts.
    fn alternatives(&mut self) -> Parsed<Condition> {
        let mut any = Vec::new();
        while any.is_empty() || self.eat("||") || self.keyword("-o") {
            let mut all = Vec::new();
            while all.is_empty() || self.eat("&&") || self.keyword("-a") {
                all.push(self.nested(Parser::term)?);
                self.skip_lines()?;
            }
            any.push(Condition::All(all));
        }
        Ok(Condition::Any(any))
    }

    fn term(&mut self) -> Parsed<Condition> {
        self.skip_lines()?;
        if self.keyword("!") {
            return Ok(Condition::Not(Box::new(self.nested(Parser::term)?)));
        }
        if self.eat("(") {
            let condition = self.alternatives()?;
            self.expect(")")?;
            return Ok(condition);
        }
        let unary = UNARY.into_iter().find(|operator| self.keyword(operator));
        let left = self.operand()?;
        if let Some(operator) = unary {
            return Ok(Condition::Unary(operator, left));
        }
        let binary = BINARY.into_iter().find(|operator| self.keyword(operator)).or_else(|| self.eat_any(&["<", ">"]));
        let Some(operator) = binary else { return Ok(Condition::Unary("-n", left)) };
        self.skip_blanks();
        let right = match operator {
            "=~" if !self.is_at("]]") => {
                self.parts(Context::Regex, |letter| ends_word(letter) && !"(|".contains(letter))?
            }
            _ => self.operand()?,
        };
        Ok(Condition::Binary(left, operator, right))
    }

    fn operand(&mut self) -> Parsed<super::Word> {
        self.skip_blanks();
        if self.is_at("]]") { Err(self.unexpected()) } else { self.word() }
    }
}
