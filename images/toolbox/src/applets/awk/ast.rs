//! The syntax tree of an awk program.

use std::rc::Rc;

use super::value::Value;
use crate::regex::Regex;

/// The built-in variables. They are the first globals, and the constants below are their indices.
pub(super) const SPECIAL: &str =
    "NF NR FNR FS OFS ORS RS SUBSEP CONVFMT OFMT RSTART RLENGTH FILENAME ARGC ARGV ENVIRON IGNORECASE";
pub(super) const NF: usize = 0;
pub(super) const NR: usize = 1;
pub(super) const FNR: usize = 2;
pub(super) const FS: usize = 3;
pub(super) const OFS: usize = 4;
pub(super) const ORS: usize = 5;
pub(super) const RS: usize = 6;
pub(super) const SUBSEP: usize = 7;
pub(super) const CONVFMT: usize = 8;
pub(super) const OFMT: usize = 9;
pub(super) const RSTART: usize = 10;
pub(super) const RLENGTH: usize = 11;
pub(super) const FILENAME: usize = 12;
pub(super) const ARGC: usize = 13;
pub(super) const ARGV: usize = 14;
pub(super) const ENVIRON: usize = 15;
pub(super) const IGNORECASE: usize = 16;

#[derive(Clone, Copy)]
pub(super) enum Variable {
    Global(usize),
    /// A parameter of the current function.
    Local(usize),
}

/// The other end of a `getline` or a `print`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    File,
    /// A file that is written at its end.
    Append,
    Command,
}

pub(super) enum Expr {
    Constant(Value),
    Regex(Rc<Regex>),
    Variable(Variable),
    Field(Box<Expr>),
    Element(Variable, Vec<Expr>),
    /// A parenthesized list.
    Group(Vec<Expr>),
    /// An assignment, with the arithmetic operator that precedes its `=`. It includes `++x` and `--x`.
    Assign(Option<u8>, Box<[Expr; 2]>),
    /// `x++` or `x--`, with the amount.
    PostIncrement(Box<Expr>, f64),
    Conditional(Box<[Expr; 3]>),
    Binary(Operator, Box<[Expr; 2]>),
    Concatenation(Vec<Expr>),
    Not(Box<Expr>),
    In(Vec<Expr>, Variable),
    Call(usize, Vec<Expr>),
    Builtin(&'static str, Vec<Expr>),
    Getline {
        source: Option<(Channel, Box<Expr>)>,
        target: Option<Box<Expr>>,
    },
}

#[derive(Clone, Copy)]
pub(super) enum Operator {
    And,
    Or,
    /// `~` if the value is true, and otherwise `!~`.
    Matches(bool),
    /// A comparison, with its results for less, equal and greater.
    Compare([bool; 3]),
    Arithmetic(u8),
}

impl Expr {
    pub(super) fn is_assignable(&self) -> bool {
        matches!(self, Expr::Variable(_) | Expr::Field(_) | Expr::Element(..))
    }

    pub(super) fn number(number: f64) -> Expr {
        Expr::Constant(Value::Number(number))
    }

    /// Returns `$0`.
    pub(super) fn record() -> Expr {
        Expr::Field(Box::new(Expr::number(0.0)))
    }
}

pub(super) enum Statement {
    Expr(Expr),
    Print {
        is_formatted: bool,
        args: Vec<Expr>,
        target: Option<(Channel, Expr)>,
    },
    Block(Vec<Statement>),
    If(Expr, Box<[Statement; 2]>),
    /// `while`, `for` or `do`. The last of these does not test its condition the first time.
    Loop {
        condition: Expr,
        step: Option<Expr>,
        body: Box<Statement>,
        tests_first: bool,
    },
    ForIn(Expr, Variable, Box<Statement>),
    /// Deletes an element, or all elements if there is no subscript.
    Delete(Variable, Vec<Expr>),
    Break,
    Continue,
    Next,
    NextFile,
    Exit(Option<Expr>),
    Return(Option<Expr>),
}

/// An action with no pattern, one pattern, or the two patterns of a range.
pub(super) struct Rule {
    pub(super) patterns: Vec<Expr>,
    pub(super) action: Statement,
}

pub(super) struct Function {
    pub(super) name: String,
    pub(super) parameters: usize,
    /// The body, or `None` while only calls have been parsed.
    pub(super) body: Option<Statement>,
}

#[derive(Default)]
pub(super) struct Program {
    pub(super) begin: Vec<Statement>,
    pub(super) rules: Vec<Rule>,
    pub(super) end: Vec<Statement>,
    pub(super) functions: Vec<Function>,
    /// The names of the global variables.
    pub(super) globals: Vec<String>,
}
