//! The parser's position in the text, and the grammar of lists and pipelines.

use std::rc::Rc;

use super::simple::PendingDocument;
use super::{Chain, List, Pipeline};

/// Maximum nesting depth of commands and expansions, which keeps the parser within the module's stack.
const MAX_DEPTH: u32 = 100;

/// Reserved words that end a list.
const LIST_ENDS: [&str; 8] = ["then", "else", "elif", "fi", "do", "done", "esac", "}"];

/// The name and the replacement of each alias.
pub(crate) type Aliases = Vec<(String, String)>;

/// A syntax error in a script.
pub(crate) struct SyntaxError {
    pub(crate) message: String,
    /// If more input could make the script valid, a text that this input must contain.
    pub(crate) awaited: Option<String>,
}

pub(super) type Parsed<T> = Result<T, SyntaxError>;

/// A recursive-descent parser that returns one line of commands at a time.
pub(crate) struct Parser {
    pub(super) text: String,
    pub(super) at: usize,
    /// Whether the end of the text is the end of the script.
    pub(super) is_final: bool,
    /// Here-documents whose text starts after the next newline.
    pub(super) documents: Vec<PendingDocument>,
    pub(crate) aliases: Aliases,
    /// Whether to recognise the forms that are plain text in busybox, such as `$"…"`.
    pub(crate) is_bash: bool,
    /// The aliases that are being replaced, each with the length of the text that follows its replacement.
    active_aliases: Vec<(String, usize)>,
    /// A position and its line number.
    counted: (usize, usize),
    depth: u32,
}

impl Parser {
    pub(crate) fn new(text: &str, first_line: usize, is_final: bool) -> Parser {
        Parser {
            text: text.to_owned(),
            at: 0,
            is_final,
            documents: Vec::new(),
            aliases: Vec::new(),
            is_bash: false,
            active_aliases: Vec::new(),
            counted: (0, first_line),
            depth: 0,
        }
    }

    /// Returns a parser for a text inside this one, such as a here-document.
    pub(super) fn inner(&mut self, text: &str) -> Parser {
        Parser { depth: self.depth, is_bash: self.is_bash, ..Parser::new(text, self.line(), true) }
    }

    /// Returns the commands up to the end of a line, or `None` at the end of the text.
    pub(crate) fn next_line(&mut self) -> Parsed<Option<List>> {
        self.skip_lines()?;
        let mut list = List::new();
        while self.peek().is_some() {
            let has_separator = self.chain(&mut list)?;
            if self.newline()? {
                return Ok(Some(list));
            }
            if self.peek().map_or(!self.is_final, |_| !has_separator) {
                return Err(self.unexpected());
            }
        }
        self.read_documents()?;
        Ok(Some(list).filter(|list| !list.is_empty()))
    }

    /// Returns the text that has not been parsed.
    pub(crate) fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    /// Parses commands up to a word or an operator that closes them.
    pub(super) fn list(&mut self) -> Parsed<List> {
        let mut list = List::new();
        loop {
            self.skip_lines()?;
            let is_end = matches!(self.peek(), None | Some(')' | ';')) || LIST_ENDS.iter().any(|end| self.is_at(end));
            if is_end || !self.chain(&mut list)? && self.peek() != Some('\n') {
                return Ok(list);
            }
        }
    }

    /// Appends a chain to the list. Returns whether `;` or `&` follows it.
    fn chain(&mut self, list: &mut List) -> Parsed<bool> {
        let mut pipelines = vec![self.pipeline(None)?];
        while let Some(operator) = self.eat_any(&["&&", "||"]) {
            self.skip_lines()?;
            pipelines.push(self.pipeline(Some(operator == "&&"))?);
        }
        let is_background = self.eat("&");
        let has_separator =
            is_background || !self.rest().starts_with(";;") && !self.rest().starts_with(";&") && self.eat(";");
        list.push(Rc::new(Chain { pipelines, is_background }));
        self.skip_blanks();
        Ok(has_separator)
    }

    fn pipeline(&mut self, needs_success: Option<bool>) -> Parsed<Pipeline> {
        let mut pipeline = Pipeline { needs_success, is_negated: false, stages: Vec::new() };
        while self.keyword("!") {
            pipeline.is_negated ^= true;
        }
        loop {
            self.replace_alias();
            let mut command = self.nested(Parser::command)?;
            self.skip_blanks();
            let operator = if self.rest().starts_with("||") { None } else { self.eat_any(&["|&", "|"]) };
            if operator == Some("|&") {
                command.redirects.push(super::simple::errors_to_output());
            }
            pipeline.stages.push(Rc::new(command));
            if operator.is_none() {
                return Ok(pipeline);
            }
            self.skip_lines()?;
        }
    }

    fn replace_alias(&mut self) {
        loop {
            self.skip_blanks();
            let left = self.rest().len();
            self.active_aliases.retain(|(_, after)| left > *after);
            let is_active = |name: &str| self.active_aliases.iter().any(|(active, _)| active == name);
            let alias = self.aliases.iter().find(|(name, _)| self.is_at(name) && !is_active(name));
            let Some((name, value)) = alias.cloned() else { return };
            self.text.replace_range(self.at..self.at + name.len(), &value);
            let after = left - name.len();
            self.active_aliases.push((name, after));
        }
    }

    /// Calls `parse` one nesting level deeper.
    pub(super) fn nested<T>(&mut self, parse: impl FnOnce(&mut Parser) -> Parsed<T>) -> Parsed<T> {
        if self.depth == MAX_DEPTH {
            return Err(self.error(&format!("nested more than {MAX_DEPTH} deep")));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    pub(super) fn next_char(&mut self) -> Option<char> {
        self.peek().inspect(|letter| self.at += letter.len_utf8())
    }

    /// Consumes `text` if it comes next.
    pub(super) fn eat(&mut self, text: &str) -> bool {
        let is_next = self.rest().starts_with(text);
        self.at += if is_next { text.len() } else { 0 };
        is_next
    }

    /// Consumes and returns the first of `texts` that comes next.
    pub(super) fn eat_any(&mut self, texts: &[&'static str]) -> Option<&'static str> {
        texts.iter().copied().find(|text| self.eat(text))
    }

    /// Consumes and returns the characters that satisfy `accepts`.
    pub(super) fn eat_while(&mut self, accepts: fn(char) -> bool) -> String {
        let text = self.rest().split(|letter| !accepts(letter)).next().unwrap_or_default().to_owned();
        self.at += text.len();
        text
    }

    /// Returns whether `word` comes next, as a whole word.
    pub(super) fn is_at(&self, word: &str) -> bool {
        self.rest()
            .strip_prefix(word)
            .is_some_and(|rest| rest.starts_with("\\\n") || rest.chars().next().is_none_or(ends_word))
    }

    /// Consumes a reserved word if it comes next.
    pub(super) fn keyword(&mut self, word: &str) -> bool {
        self.skip_blanks();
        self.is_at(word) && self.eat(word)
    }

    /// Consumes a reserved word or an operator that must come next.
    pub(super) fn expect(&mut self, text: &str) -> Parsed<()> {
        if self.keyword(text) || text.starts_with(ends_word) && self.eat(text) {
            return Ok(());
        }
        let mut error = self.unexpected();
        error.message += &format!(" (expecting \"{text}\")");
        Err(error)
    }

    /// Skips spaces, line continuations and a comment.
    pub(super) fn skip_blanks(&mut self) {
        while self.eat_any(&[" ", "\t", "\\\n"]).is_some() {}
        if self.peek() == Some('#') {
            self.eat_while(|letter| letter != '\n');
        }
    }

    pub(super) fn skip_lines(&mut self) -> Parsed<()> {
        while self.newline()? {}
        Ok(())
    }

    /// Consumes a newline, if it comes next, and the here-documents that follow it.
    fn newline(&mut self) -> Parsed<bool> {
        self.skip_blanks();
        let is_next = self.eat("\n");
        if is_next {
            self.read_documents()?;
        }
        Ok(is_next)
    }

    /// Returns the number of the current line.
    pub(super) fn line(&mut self) -> usize {
        let (from, line) = self.counted;
        let between = self.text.as_bytes()[from.min(self.at)..from.max(self.at).min(self.text.len())].iter();
        let count = between.filter(|byte| **byte == b'\n').count();
        self.counted = (self.at, if from <= self.at { line + count } else { line.saturating_sub(count) });
        self.counted.1
    }

    pub(super) fn error(&mut self, cause: &str) -> SyntaxError {
        let awaited = self.peek().is_none().then(String::new);
        SyntaxError { message: format!("syntax error in line {}: {cause}", self.line()), awaited }
    }

    pub(super) fn unexpected(&mut self) -> SyntaxError {
        let token = match self.peek() {
            None => "end of file".to_owned(),
            Some('\n') => "newline".to_owned(),
            Some(letter) if ends_word(letter) => format!("\"{letter}\""),
            Some(_) => format!("\"{}\"", self.rest().split(ends_word).next().unwrap_or_default()),
        };
        self.error(&format!("unexpected {token}"))
    }
}

/// Returns whether an unquoted character ends a word.
pub(super) fn ends_word(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' | '<' | '>')
}
