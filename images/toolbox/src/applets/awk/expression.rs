//! The parser for the expressions of an awk program.

use std::rc::Rc;

use super::ast::{Channel, Expr, Operator};
use super::builtins;
use super::lexer::Token;
use super::parser::{Parsed, Parser};
use super::value::Value;
use crate::regex::{Regex, Syntax};

/// The precedences of the operators, from the lowest to the highest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Conditional,
    Or,
    And,
    In,
    Match,
    Comparison,
    Pipe,
    Concatenation,
    Sum,
    Product,
    Unary,
    Power,
}

impl Parser {
    pub(super) fn expression(&mut self) -> Parsed<Expr> {
        self.binary(Level::Conditional)
    }

    /// Parses expressions that are separated by commas.
    pub(super) fn list(&mut self) -> Parsed<Vec<Expr>> {
        let mut list = vec![self.expression()?];
        while self.consume(",") {
            self.skip_newlines();
            list.push(self.expression()?);
        }
        Ok(list)
    }

    /// Parses a list and the bracket that closes it.
    pub(super) fn enclosed(&mut self, close: &str) -> Parsed<Vec<Expr>> {
        let was_in_print = std::mem::take(&mut self.is_in_print);
        self.skip_newlines();
        let list = self.list()?;
        self.skip_newlines();
        self.is_in_print = was_in_print;
        self.expect(close).map(|()| list)
    }

    /// Returns the precedence of the operator at the next token.
    fn level(&self) -> Option<Level> {
        Some(match self.symbol() {
            ">" | "|" if self.is_in_print => return None,
            "?" => Level::Conditional,
            "||" => Level::Or,
            "&&" => Level::And,
            "in" => Level::In,
            "~" | "!~" => Level::Match,
            "<" | "<=" | "==" | "!=" | ">=" | ">" => Level::Comparison,
            "|" => Level::Pipe,
            "+" | "-" => Level::Sum,
            "*" | "/" | "%" => Level::Product,
            "^" => Level::Power,
            "$" | "(" | "!" | "++" | "--" => Level::Concatenation,
            "" if *self.peek(0) != Token::End => Level::Concatenation,
            _ => return None,
        })
    }

    /// Parses an expression whose operators have at least the given precedence.
    fn binary(&mut self, min: Level) -> Parsed<Expr> {
        let depth = self.descend()?;
        let mut left = self.unary()?;
        while let Some(level) = self.level().filter(|level| *level >= min) {
            if level == Level::Concatenation {
                let right = self.binary(Level::Sum)?;
                match &mut left {
                    Expr::Concatenation(parts) => parts.push(right),
                    _ => left = Expr::Concatenation(vec![left, right]),
                }
            } else {
                self.descend()?;
                left = self.operation(left, level)?;
            }
        }
        self.ascend(depth);
        Ok(left)
    }

    fn operation(&mut self, left: Expr, level: Level) -> Parsed<Expr> {
        let symbol = self.symbol();
        self.advance();
        self.skip_newlines();
        let (operator, right_level) = match level {
            Level::Conditional => {
                let then = self.expression()?;
                self.skip_newlines();
                self.expect(":")?;
                self.skip_newlines();
                return Ok(Expr::Conditional(Box::new([left, then, self.expression()?])));
            }
            Level::In => {
                return Ok(Expr::In(if let Expr::Group(list) = left { list } else { vec![left] }, self.variable()?));
            }
            Level::Pipe => {
                self.expect("getline")?;
                return Ok(Expr::Getline {
                    source: Some((Channel::Command, Box::new(left))),
                    target: self.getline_target()?,
                });
            }
            Level::Or => (Operator::Or, Level::And),
            Level::And => (Operator::And, Level::In),
            Level::Match => (Operator::Matches(symbol == "~"), Level::Comparison),
            Level::Comparison if symbol == "!=" => (Operator::Compare([true, false, true]), Level::Pipe),
            Level::Comparison => (Operator::Compare(['<', '=', '>'].map(|sign| symbol.contains(sign))), Level::Pipe),
            Level::Sum => (Operator::Arithmetic(symbol.as_bytes()[0]), Level::Product),
            _ => (Operator::Arithmetic(symbol.as_bytes()[0]), Level::Unary),
        };
        Ok(Expr::Binary(operator, Box::new([left, self.binary(right_level)?])))
    }

    /// Parses an operand with its prefixes and suffixes. An assignment binds tightly to the operand on its left.
    fn unary(&mut self) -> Parsed<Expr> {
        if self.consume("!") {
            return Ok(Expr::Not(Box::new(self.binary(Level::Unary)?)));
        } else if let sign @ ("+" | "-") = self.symbol() {
            self.advance();
            let operands = [Expr::number(0.0), self.binary(Level::Unary)?];
            return Ok(Expr::Binary(Operator::Arithmetic(sign.as_bytes()[0]), Box::new(operands)));
        }
        let operand = self.primary()?;
        let symbol = if operand.is_assignable() { self.symbol() } else { "" };
        match symbol {
            "++" | "--" => {
                self.advance();
                Ok(Expr::PostIncrement(Box::new(operand), if symbol == "++" { 1.0 } else { -1.0 }))
            }
            "=" | "+=" | "-=" | "*=" | "/=" | "%=" | "^=" => {
                self.advance();
                self.skip_newlines();
                Ok(Expr::Assign(symbol.bytes().find(|byte| *byte != b'='), Box::new([operand, self.expression()?])))
            }
            _ => Ok(operand),
        }
    }

    fn primary(&mut self) -> Parsed<Expr> {
        let depth = self.descend()?;
        let primary = match self.peek(0).clone() {
            Token::Name(name) | Token::Call(name) if builtins::find(&name).is_some() => self.builtin(&name)?,
            Token::Call(_) => Expr::Call(self.function()?, self.arguments()?),
            Token::Name(_) => {
                let variable = self.variable()?;
                if self.consume("[") { Expr::Element(variable, self.enclosed("]")?) } else { Expr::Variable(variable) }
            }
            token @ (Token::Number(_)
            | Token::Text(_)
            | Token::Regex(_)
            | Token::Symbol("$" | "(" | "++" | "--" | "getline")) => {
                self.advance();
                self.after(token)?
            }
            _ => return Err(self.unexpected()),
        };
        self.ascend(depth);
        Ok(primary)
    }

    /// Parses the rest of a primary expression whose first token is consumed.
    fn after(&mut self, token: Token) -> Parsed<Expr> {
        Ok(match token {
            Token::Number(number) => Expr::number(number),
            Token::Text(text) => Expr::Constant(Value::text(&text)),
            Token::Regex(pattern) => Expr::Regex(Rc::new(Regex::new(&pattern, Syntax::Extended)?)),
            Token::Symbol("$") => Expr::Field(Box::new(self.primary()?)),
            Token::Symbol("(") => Expr::Group(self.enclosed(")")?),
            Token::Symbol(symbol @ ("++" | "--")) => {
                let target =
                    Some(self.primary()?).filter(Expr::is_assignable).ok_or("only a variable can be incremented")?;
                Expr::Assign(symbol.bytes().next(), Box::new([target, Expr::number(1.0)]))
            }
            _ => {
                let target = self.getline_target()?;
                let source =
                    if self.consume("<") { Some((Channel::File, Box::new(self.binary(Level::Sum)?))) } else { None };
                Expr::Getline { source, target }
            }
        })
    }

    fn getline_target(&mut self) -> Parsed<Option<Box<Expr>>> {
        if matches!(self.peek(0), Token::Name(_) | Token::Symbol("$")) {
            Ok(Some(Box::new(self.primary()?)))
        } else {
            Ok(None)
        }
    }

    fn arguments(&mut self) -> Parsed<Vec<Expr>> {
        self.expect("(")?;
        if self.consume(")") { Ok(Vec::new()) } else { self.enclosed(")") }
    }

    fn builtin(&mut self, name: &str) -> Parsed<Expr> {
        self.advance();
        let mut args = if name == "length" && self.symbol() != "(" { Vec::new() } else { self.arguments()? };
        let builtin =
            builtins::find(name).filter(|(_, min, max)| (usize::from(*min)..=usize::from(*max)).contains(&args.len()));
        let (name, ..) = builtin.ok_or_else(|| format!("wrong number of arguments for {name}"))?;
        if matches!((name, args.len()), ("length", 0) | ("sub" | "gsub", 2) | ("gensub", 3)) {
            args.push(Expr::record());
        }
        Ok(Expr::Builtin(name, args))
    }
}
