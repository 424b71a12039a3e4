//! The grammar of compound commands and function definitions.

use std::rc::Rc;

use super::parser::{Parsed, Parser, ends_word};
use super::word::Context;
use super::{Arm, Command, Kind, List, Operator, Parameter, Part, Word, braces};
use crate::shell::variables::is_name;

impl Parser {
    pub(super) fn command(&mut self) -> Parsed<Command> {
        self.skip_blanks();
        let line = self.line();
        let Some(kind) = self.compound()? else { return self.simple(line) };
        let mut redirects = Vec::new();
        while self.redirect(&mut redirects)? {}
        Ok(Command { kind, redirects, line })
    }

    fn compound(&mut self) -> Parsed<Option<Kind>> {
        if let Some(expression) = self.arithmetic() {
            return Ok(Some(Kind::Arithmetic(expression)));
        }
        if self.eat("(") {
            return Ok(Some(Kind::Subshell(self.body(")")?)));
        }
        let start = self.at;
        let word = self.eat_while(|letter| !ends_word(letter));
        Ok(Some(match word.as_str() {
            "{" => Kind::Group(self.body("}")?),
            "[[" => Kind::Conditional(self.conditional()?),
            "if" => self.if_clause()?,
            "while" | "until" => {
                Kind::While { is_until: word == "until", condition: self.body("do")?, body: self.body("done")? }
            }
            "for" => self.for_clause()?,
            "case" => self.case_clause()?,
            "function" => {
                self.skip_blanks();
                let name = self.eat_while(|letter| !ends_word(letter));
                self.empty_parentheses();
                self.function(name)?
            }
            "select" | "coproc" => return Err(self.error(&format!("{word} is not supported"))),
            "then" | "else" | "elif" | "fi" | "do" | "done" | "esac" | "}" => {
                self.at = start;
                return Err(self.unexpected());
            }
            name if !name.is_empty() && !name.contains(['=', '$', '"', '\'', '`']) && self.empty_parentheses() => {
                self.function(word)?
            }
            _ => {
                self.at = start;
                return Ok(None);
            }
        }))
    }

    /// Parses a list that is not empty.
    fn commands(&mut self) -> Parsed<List> {
        let list = self.list()?;
        if list.is_empty() { Err(self.unexpected()) } else { Ok(list) }
    }

    /// Parses a list that is not empty, and the word that closes it.
    fn body(&mut self, end: &str) -> Parsed<List> {
        let list = self.commands()?;
        self.expect(end)?;
        Ok(list)
    }

    /// Parses `((EXPRESSION))`. Consumes nothing if the text is something else, such as `((a); b)`.
    pub(super) fn arithmetic(&mut self) -> Option<Word> {
        let start = self.at;
        if self.eat("((")
            && let Ok(expression) = self.parts(Context::Arithmetic, |letter| letter == ')')
            && self.eat("))")
        {
            return Some(expression);
        }
        self.at = start;
        None
    }

    fn empty_parentheses(&mut self) -> bool {
        let start = self.at;
        let are_next = ["(", ")"].iter().all(|parenthesis| {
            self.skip_blanks();
            self.eat(parenthesis)
        });
        if !are_next {
            self.at = start;
        }
        are_next
    }

    fn function(&mut self, name: String) -> Parsed<Kind> {
        self.skip_lines()?;
        Ok(Kind::Function(name, Rc::new(self.nested(Parser::command)?)))
    }

    fn if_clause(&mut self) -> Parsed<Kind> {
        let mut branches = vec![(self.body("then")?, self.commands()?)];
        while self.keyword("elif") {
            branches.push((self.body("then")?, self.commands()?));
        }
        if self.keyword("else") {
            branches.push((List::new(), self.commands()?));
        }
        self.expect("fi")?;
        Ok(Kind::If(branches))
    }

    fn for_clause(&mut self) -> Parsed<Kind> {
        self.skip_blanks();
        if self.eat("((") {
            let mut expressions: [Word; 3] = Default::default();
            for (expression, end) in expressions.iter_mut().zip([";", ";", "))"]) {
                *expression = self.parts(Context::Arithmetic, |letter| matches!(letter, ';' | ')'))?;
                self.expect(end)?;
            }
            return Ok(Kind::CountingFor(expressions, self.loop_body()?));
        }
        let name = self.eat_while(|letter| !ends_word(letter));
        if !is_name(&name) {
            return Err(self.error(&format!("bad for loop variable \"{name}\"")));
        }
        self.skip_lines()?;
        let mut words = Vec::new();
        if self.keyword("in") {
            while let Some(word) = self.optional_word()? {
                words.extend(braces::expand(word).map_err(|cause| self.error(cause))?);
            }
        } else {
            let all = Parameter { name: "@".to_owned(), index: None, is_indirect: false, operator: Operator::None };
            words.push(vec![Part::DoubleQuoted(vec![Part::Parameter(Rc::new(all))])]);
        }
        Ok(Kind::For { name, words, body: self.loop_body()? })
    }

    fn loop_body(&mut self) -> Parsed<List> {
        self.skip_blanks();
        self.eat(";");
        self.skip_lines()?;
        self.expect("do")?;
        self.body("done")
    }

    fn case_clause(&mut self) -> Parsed<Kind> {
        let subject = self.word()?;
        self.skip_lines()?;
        self.expect("in")?;
        let mut arms = Vec::new();
        loop {
            self.skip_lines()?;
            if self.keyword("esac") {
                return Ok(Kind::Case(subject, arms));
            }
            self.eat("(");
            let mut patterns = Vec::new();
            while patterns.is_empty() || self.eat("|") {
                patterns.push(self.word()?);
                self.skip_blanks();
            }
            self.expect(")")?;
            let body = self.list()?;
            let end = self.eat_any(&[";;&", ";;", ";&"]);
            if end.is_none() && !self.is_at("esac") {
                self.expect(";;")?;
            }
            arms.push(Arm { patterns, body, end: end.unwrap_or(";;") });
        }
    }
}
