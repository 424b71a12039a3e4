//! The syntax tree of a script, and its parser. The grammar is that of POSIX with the common extensions of bash.

mod braces;
mod compound;
mod conditional;
mod parameter;
mod parser;
mod simple;
mod word;

use std::cell::OnceCell;
use std::rc::Rc;

pub(super) use parser::{Aliases, Parser, SyntaxError};

/// Commands separated by `;`, `&` or newlines.
pub(super) type List = Vec<Rc<Chain>>;

/// Pipelines joined by `&&` and `||`.
pub(super) struct Chain {
    pub(super) pipelines: Vec<Pipeline>,
    pub(super) is_background: bool,
}

pub(super) struct Pipeline {
    /// Whether the previous pipeline must succeed (`&&`) or fail (`||`) for this one to run. `None` for the first.
    pub(super) needs_success: Option<bool>,
    pub(super) is_negated: bool,
    pub(super) stages: Vec<Rc<Command>>,
}

pub(super) struct Command {
    pub(super) kind: Kind,
    pub(super) redirects: Vec<Redirect>,
    pub(super) line: usize,
}

pub(super) enum Kind {
    Simple(Vec<Assignment>, Vec<Argument>),
    Group(List),
    Subshell(List),
    /// Conditions with their bodies. The condition of `else` is empty.
    If(Vec<(List, List)>),
    While {
        is_until: bool,
        condition: List,
        body: List,
    },
    For {
        name: String,
        words: Vec<Word>,
        body: List,
    },
    /// `for ((START; CONDITION; STEP))`.
    CountingFor([Word; 3], List),
    Case(Word, Vec<Arm>),
    Function(String, Rc<Command>),
    /// `(( ))`.
    Arithmetic(Word),
    /// `[[ ]]`.
    Conditional(Condition),
}

/// A branch of `case`.
pub(super) struct Arm {
    pub(super) patterns: Vec<Word>,
    pub(super) body: List,
    /// The operator that ends the branch: `;;`, `;&` or `;;&`.
    pub(super) end: &'static str,
}

/// An expression of `[[ ]]`.
pub(super) enum Condition {
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Unary(&'static str, Word),
    Binary(Word, &'static str, Word),
}

pub(super) enum Argument {
    Word(Word),
    /// An operand of `export`, `local` or a similar builtin that has the form of an assignment.
    Assignment(Assignment),
}

pub(super) struct Assignment {
    pub(super) name: String,
    pub(super) index: Option<Word>,
    /// Whether the operator is `+=`.
    pub(super) appends: bool,
    pub(super) value: Assigned,
}

pub(super) enum Assigned {
    Scalar(Word),
    /// The elements of `(a b [key]=c)`, each with its optional key.
    Array(Vec<(Option<Word>, Word)>),
}

pub(super) struct Redirect {
    pub(super) number: i32,
    pub(super) operator: &'static str,
    /// The operand, or the text of a here-document, which the parser reaches only after the end of the line.
    pub(super) target: Rc<OnceCell<Word>>,
}

pub(super) type Word = Vec<Part>;

#[derive(Clone)]
pub(super) enum Part {
    /// Text that is quoted only if it is inside [`Part::DoubleQuoted`].
    Literal(String),
    Quoted(String),
    DoubleQuoted(Word),
    /// `~`.
    Home,
    Parameter(Rc<Parameter>),
    /// `$( )` or backquotes.
    Command(List),
    Arithmetic(Word),
    /// `<( )` or `>( )`.
    Process {
        is_input: bool,
        list: List,
    },
}

pub(super) struct Parameter {
    pub(super) name: String,
    pub(super) index: Option<Index>,
    /// Whether the name follows `!`.
    pub(super) is_indirect: bool,
    pub(super) operator: Operator,
}

pub(super) enum Index {
    /// `[@]`, or `[*]` if it is joined.
    All {
        is_joined: bool,
    },
    One(Word),
}

pub(super) enum Operator {
    None,
    Length,
    /// `-`, `=`, `?` or `+`, which treat an empty value as unset if they follow a colon.
    Test {
        sign: char,
        has_colon: bool,
        word: Word,
    },
    /// `#`, `##`, `%` or `%%`.
    Trim(&'static str, Word),
    /// `/`, `//`, `/#` or `/%`, with the pattern and the replacement.
    Replace(&'static str, Word, Word),
    Slice(Word, Option<Word>),
    /// `^`, `^^`, `,`, `,,` or `@Q`.
    Convert(&'static str),
    /// `${!PREFIX@}`, or `${!PREFIX*}` if it is joined.
    Names {
        is_joined: bool,
    },
    /// The text of an unknown form. As in other shells, it is an error only if it is expanded.
    Invalid(String),
}

/// Returns the text of a word that has no quotes or expansions.
fn literal(word: &[Part]) -> Option<&str> {
    match word {
        [Part::Literal(text)] => Some(text),
        _ => None,
    }
}
