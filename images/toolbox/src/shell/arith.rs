//! Arithmetic expressions, as in `$(( ))`.

use super::options::Options;
use super::syntax::Part;
use super::variables::is_name_char;
use super::{Flow, Shell};

/// Maximum nesting depth of operands, including variables whose values are expressions.
const MAX_DEPTH: u32 = 100;

/// The binary operators and their precedence. Each comes before those that are its prefixes.
#[rustfmt::skip]
const BINARY: [(&str, u8); 21] = [
    (",", COMMA), ("?", ASSIGNMENT), ("||", 3), ("&&", 4), ("|", 5), ("^", 6), ("&", 7), ("==", 8), ("!=", 8),
    ("<<", 10), (">>", 10), ("<=", 9), (">=", 9), ("<", 9), (">", 9), ("+", 11), ("-", 11), ("**", 13), ("*", 12),
    ("/", 12), ("%", 12),
];
const ASSIGNMENTS: [&str; 11] = ["=", "+=", "-=", "*=", "/=", "%=", "<<=", ">>=", "&=", "|=", "^="];
const COMMA: u8 = 1;
const ASSIGNMENT: u8 = 2;
const UNARY: u8 = 14;

type Number = Result<i64, String>;

impl Shell {
    /// Expands and evaluates an arithmetic expression.
    pub(super) async fn arithmetic(&mut self, expression: &[Part]) -> Result<i64, Flow> {
        let text = self.expand_text(expression).await?;
        self.calculate(&text).map_err(|message| self.fatal(&message))
    }

    /// Evaluates an arithmetic expression. An empty one is 0.
    pub(super) fn calculate(&mut self, text: &str) -> Number {
        evaluate(self, text).map_err(|cause| format!("arithmetic: {cause} in {}", text.trim()))
    }
}

fn evaluate(shell: &mut Shell, text: &str) -> Number {
    if text.trim().is_empty() {
        return Ok(0);
    }
    let mut evaluator = Evaluator { shell, rest: text, is_skipping: false };
    let value = evaluator.expression(COMMA)?;
    if evaluator.rest.trim().is_empty() { Ok(value) } else { Err(syntax_error()) }
}

fn syntax_error() -> String {
    "syntax error".to_owned()
}

/// A precedence-climbing evaluator.
struct Evaluator<'a> {
    shell: &'a mut Shell,
    rest: &'a str,
    /// Whether this is an operand that `&&`, `||` or `?:` does not evaluate.
    is_skipping: bool,
}

impl<'a> Evaluator<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }

    /// Evaluates operators of at least the given precedence.
    fn expression(&mut self, precedence: u8) -> Number {
        if self.shell.special.arithmetic_depth >= MAX_DEPTH {
            return Err("expression recursion".to_owned());
        }
        self.shell.special.arithmetic_depth += 1;
        let value = self.operand().and_then(|left| self.operators(left, precedence));
        self.shell.special.arithmetic_depth -= 1;
        value
    }

    fn operators(&mut self, mut left: i64, min_precedence: u8) -> Number {
        while let Some((operator, precedence)) =
            BINARY.into_iter().find(|(text, _)| self.rest.trim_start().starts_with(text))
            && precedence >= min_precedence
        {
            self.eat(operator);
            left = match operator {
                "?" => {
                    let yes = self.evaluate_if(left != 0, COMMA)?;
                    let no =
                        if self.eat(":") { self.evaluate_if(left == 0, ASSIGNMENT)? } else { Err(syntax_error())? };
                    if left != 0 { yes } else { no }
                }
                "&&" => i64::from(self.evaluate_if(left != 0, precedence + 1)? != 0 && left != 0),
                "||" => i64::from(self.evaluate_if(left == 0, precedence + 1)? != 0 || left != 0),
                _ => {
                    let right = self.expression(precedence + u8::from(operator != "**"))?;
                    if self.is_skipping { 0 } else { binary(operator, left, right)? }
                }
            };
        }
        Ok(left)
    }

    fn evaluate_if(&mut self, is_needed: bool, precedence: u8) -> Number {
        let was_skipping = self.is_skipping;
        self.is_skipping |= !is_needed;
        let value = self.expression(precedence);
        self.is_skipping = was_skipping;
        value
    }

    fn operand(&mut self) -> Number {
        let start = self.rest;
        if let Some(step) = self.increment() {
            if let Some(target) = self.target() {
                let value = self.load(target)?.wrapping_add(step);
                return self.store(target, value);
            }
            self.rest = start;
        }
        if let Some(target) = self.target() {
            return self.variable(target);
        }
        match ["(", "+", "-", "!", "~"].into_iter().find(|operator| self.eat(operator)) {
            Some("(") => {
                self.expression(COMMA).and_then(|value| self.eat(")").then_some(value).ok_or_else(syntax_error))
            }
            Some("+") => self.expression(UNARY),
            Some("-") => self.expression(UNARY).map(i64::wrapping_neg),
            Some("!") => self.expression(UNARY).map(|value| i64::from(value == 0)),
            Some(_) => self.expression(UNARY).map(|value| !value),
            None => self.number().ok_or_else(syntax_error),
        }
    }

    /// Evaluates a variable and an assignment operator after it.
    fn variable(&mut self, target: &str) -> Number {
        let start = self.rest;
        if let Some(step) = self.increment() {
            // In `a--1`, the signs are two operators.
            if !self.rest.trim_start().starts_with(|next| is_name_char(next) || next == '(') {
                let value = self.load(target)?;
                return self.store(target, value.wrapping_add(step)).map(|_| value);
            }
            self.rest = start;
        }
        let is_comparison = self.rest.trim_start().starts_with("==");
        let Some(operator) = ASSIGNMENTS.into_iter().find(|operator| !is_comparison && self.eat(operator)) else {
            return self.load(target);
        };
        let mut value = self.expression(ASSIGNMENT)?;
        if operator != "=" && !self.is_skipping {
            value = binary(&operator[..operator.len() - 1], self.load(target)?, value)?;
        }
        self.store(target, value)
    }

    fn increment(&mut self) -> Option<i64> {
        if self.eat("++") { Some(1) } else { self.eat("--").then_some(-1) }
    }

    /// Consumes `NAME` or `NAME[INDEX]` if it comes next.
    fn target(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let mut depth = 0;
        let end = text.find(|letter| {
            depth += i32::from(letter == '[');
            let is_end = depth == 0 && !is_name_char(letter);
            depth -= i32::from(letter == ']');
            is_end
        });
        let (target, rest) = text.split_at(end.unwrap_or(text.len()));
        target.starts_with(|first: char| first == '_' || first.is_ascii_alphabetic()).then(|| {
            self.rest = rest;
            target
        })
    }

    /// Consumes a decimal, octal, hexadecimal or `BASE#DIGITS` number.
    fn number(&mut self) -> Option<i64> {
        let text = self.rest.trim_start();
        let (text, rest) =
            text.split_at(text.find(|letter| !is_name_char(letter) && letter != '#').unwrap_or(text.len()));
        self.rest = rest;
        let (radix, digits) = match (text.split_once('#'), text.as_bytes()) {
            (Some((radix, digits)), _) => (radix.parse().ok().filter(|radix| (2..=36).contains(radix))?, digits),
            (_, [b'0', b'x' | b'X', ..]) => (16, &text[2..]),
            (_, [b'0', ..]) => (8, text),
            _ => (10, text),
        };
        u64::from_str_radix(digits, radix).ok().map(|number| number as i64)
    }

    fn load(&mut self, target: &str) -> Number {
        if self.is_skipping {
            return Ok(0);
        }
        match self.shell.fetch(target)? {
            None if self.shell.is_bash && self.shell.options.has(Options::NOUNSET) && !target.contains('[') => {
                Err(format!("{target}: parameter not set"))
            }
            value => evaluate(self.shell, &value.unwrap_or_default()),
        }
    }

    fn store(&mut self, target: &str, value: i64) -> Number {
        if !self.is_skipping {
            self.shell.store(target, value.to_string(), false)?;
        }
        Ok(value)
    }
}

fn binary(operator: &str, left: i64, right: i64) -> Number {
    Ok(match operator {
        "**" => left.wrapping_pow(u32::try_from(right).map_err(|_| "exponent out of range")?),
        "*" => left.wrapping_mul(right),
        "/" | "%" if right == 0 => return Err("division by zero".to_owned()),
        "/" => left.wrapping_div(right),
        "%" => left.wrapping_rem(right),
        "+" => left.wrapping_add(right),
        "-" => left.wrapping_sub(right),
        "<<" => left.wrapping_shl(right as u32),
        ">>" => left.wrapping_shr(right as u32),
        "<" => (left < right).into(),
        "<=" => (left <= right).into(),
        ">" => (left > right).into(),
        ">=" => (left >= right).into(),
        "==" => (left == right).into(),
        "!=" => (left != right).into(),
        "&" => left & right,
        "^" => left ^ right,
        "|" => left | right,
        // The comma operator.
        _ => right,
    })
}
