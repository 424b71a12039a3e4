//! The grammar of simple commands, assignments, redirections and here-documents.

use std::cell::OnceCell;
use std::rc::Rc;

use super::parser::{Parsed, Parser, SyntaxError, ends_word};
use super::word::Context;
use super::{Argument, Assigned, Assignment, Command, Kind, Part, Redirect, Word, braces, literal};
use crate::shell::variables::{is_name, is_name_char};

/// The redirection operators. Each comes before those that are its prefixes.
const OPERATORS: [&str; 12] = ["<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">", "&>>", "&>"];

/// A here-document whose text has not been reached.
pub(super) struct PendingDocument {
    delimiter: String,
    is_quoted: bool,
    strips_tabs: bool,
    target: Rc<OnceCell<Word>>,
}

/// Returns whether a command is a builtin whose operands may be assignments.
fn is_declaration(name: &str) -> bool {
    matches!(name, "export" | "readonly" | "local" | "declare" | "typeset")
}

/// Returns the redirection `2>&1`.
pub(super) fn errors_to_output() -> Redirect {
    Redirect { number: 2, operator: ">&", target: Rc::new(vec![Part::Literal("1".to_owned())].into()) }
}

impl Parser {
    pub(super) fn simple(&mut self, line: usize) -> Parsed<Command> {
        let (mut assignments, mut arguments, mut redirects) = (Vec::new(), Vec::new(), Vec::new());
        let mut declares = false;
        loop {
            if self.redirect(&mut redirects)? {
                continue;
            }
            if (arguments.is_empty() || declares)
                && let Some(assignment) = self.assignment()?
            {
                match declares {
                    true => arguments.push(Argument::Assignment(assignment)),
                    false => assignments.push(assignment),
                }
                continue;
            }
            let Some(word) = self.optional_word()? else { break };
            declares |= arguments.is_empty() && literal(&word).is_some_and(is_declaration);
            let words = braces::expand(word).map_err(|cause| self.error(cause))?;
            arguments.extend(words.into_iter().map(Argument::Word));
        }
        if assignments.is_empty() && arguments.is_empty() && redirects.is_empty() {
            return Err(self.unexpected());
        }
        Ok(Command { kind: Kind::Simple(assignments, arguments), redirects, line })
    }

    fn assignment(&mut self) -> Parsed<Option<Assignment>> {
        let start = self.at;
        let name = self.eat_while(is_name_char);
        let index = if is_name(&name) { self.subscript() } else { None };
        let Some(operator) = self.eat_any(&["=", "+="]).filter(|_| is_name(&name)) else {
            self.at = start;
            return Ok(None);
        };
        let value = match self.eat("(") {
            true => Assigned::Array(self.elements()?),
            false => Assigned::Scalar(self.parts(Context::Assignment, ends_word)?),
        };
        Ok(Some(Assignment { name, index, appends: operator == "+=", value }))
    }

    /// Parses `[INDEX]` if it comes next.
    pub(super) fn subscript(&mut self) -> Option<Word> {
        let start = self.at;
        if self.eat("[")
            && let Ok(index) = self.parts(Context::Subscript, |letter| matches!(letter, ']' | '\n'))
            && self.eat("]")
        {
            return Some(index);
        }
        self.at = start;
        None
    }

    /// Parses the elements of an array and the closing parenthesis.
    fn elements(&mut self) -> Parsed<Vec<(Option<Word>, Word)>> {
        let mut elements = Vec::new();
        loop {
            self.skip_lines()?;
            if self.eat(")") {
                return Ok(elements);
            }
            let start = self.at;
            if let Some(key) = self.subscript().filter(|_| self.eat("=")) {
                elements.push((Some(key), self.parts(Context::Assignment, ends_word)?));
                continue;
            }
            self.at = start;
            let words = braces::expand(self.word()?).map_err(|cause| self.error(cause))?;
            elements.extend(words.into_iter().map(|word| (None, word)));
        }
    }

    /// Parses a redirection if one comes next, and returns whether it did.
    pub(super) fn redirect(&mut self, redirects: &mut Vec<Redirect>) -> Parsed<bool> {
        self.skip_blanks();
        let start = self.at;
        if let Some((name, _)) = self
            .rest()
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .filter(|(_, rest)| rest.starts_with(['<', '>']))
            && is_name(name)
        {
            return Err(self.error("{NAME} before a redirection is not supported: use a number"));
        }
        let number = self.eat_while(|letter| letter.is_ascii_digit()).parse::<i32>().ok();
        let operator = if self.is_at_process() { None } else { self.eat_any(&OPERATORS) };
        let Some(operator) = operator.filter(|operator| number.is_none() || !operator.starts_with('&')) else {
            self.at = start;
            return Ok(false);
        };
        self.skip_blanks();
        let word_start = self.at;
        let word = self.word()?;
        let target = if matches!(operator, "<<" | "<<-") {
            let text = &self.text[word_start..self.at];
            let delimiter = text.replace(['\'', '"', '\\'], "");
            let (is_quoted, target) = (delimiter != text, Rc::default());
            let strips_tabs = operator == "<<-";
            self.documents.push(PendingDocument { delimiter, is_quoted, strips_tabs, target: Rc::clone(&target) });
            target
        } else {
            Rc::new(word.into())
        };
        redirects.push(Redirect { number: number.unwrap_or(i32::from(!operator.starts_with('<'))), operator, target });
        Ok(true)
    }

    /// Reads the text of the pending here-documents. As in other shells, the end of the script also ends a document.
    pub(super) fn read_documents(&mut self) -> Parsed<()> {
        for document in std::mem::take(&mut self.documents) {
            let (mut text, mut is_continued) = (String::new(), false);
            loop {
                let Some(line) = self.rest().split_inclusive('\n').next().map(str::to_owned) else {
                    if self.is_final {
                        break;
                    }
                    return Err(SyntaxError { awaited: Some(document.delimiter), ..self.unexpected() });
                };
                self.at += line.len();
                let line = if document.strips_tabs && !is_continued { line.trim_start_matches('\t') } else { &line };
                let content = line.trim_end_matches('\n');
                if content == document.delimiter && !is_continued {
                    break;
                }
                is_continued =
                    !document.is_quoted && content.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
                text.push_str(line);
            }
            let part = match document.is_quoted {
                true => Part::Quoted(text),
                false => Part::DoubleQuoted(self.inner(&text).parts(Context::Document, |_| false).map_err(complete)?),
            };
            document.target.get_or_init(|| vec![part]);
        }
        Ok(())
    }
}

/// Marks an error in an inner text as one that more input cannot fix.
pub(super) fn complete(error: SyntaxError) -> SyntaxError {
    SyntaxError { awaited: None, ..error }
}
