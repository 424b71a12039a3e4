//! The parser of `sed` scripts.

use std::rc::Rc;

use crate::applets::format::escape;
use crate::regex::{Options, Regex, Syntax, closes_bracket};

/// A regular expression. `None` stands for the one that was last used.
pub(super) type Pattern = Option<Rc<Regex>>;

pub(super) enum Address {
    Line(usize),
    /// `FIRST~STEP`.
    Step(usize, usize),
    /// `+LINES`, as the end of a range.
    Following(usize),
    Last,
    Matches(Pattern),
}

pub(super) struct Substitution {
    pub(super) pattern: Pattern,
    /// The replacement, in which `&` and backslashes are still special.
    pub(super) replacement: Vec<u8>,
    pub(super) nth: usize,
    pub(super) is_global: bool,
    pub(super) prints: bool,
}

/// A command. Only the fields that its letter needs are set.
#[derive(Default)]
pub(super) struct Command {
    pub(super) from: Option<Address>,
    pub(super) to: Option<Address>,
    pub(super) is_negated: bool,
    pub(super) letter: u8,
    /// The text of `a`, `i` and `c`, a label, or a file name.
    pub(super) text: String,
    /// The index of the command that a branch or a skipped block continues at, or the exit status of `q`.
    pub(super) number: usize,
    pub(super) substitution: Option<Substitution>,
    /// The pairs of characters of `y`.
    pub(super) mapping: Vec<(String, String)>,
}

struct Parser<'a> {
    rest: &'a str,
    syntax: Syntax,
}

pub(super) fn parse(script: &str, syntax: Syntax) -> Result<Vec<Command>, String> {
    let mut parser = Parser { rest: script, syntax };
    let (mut commands, mut blocks): (Vec<Command>, _) = (Vec::new(), Vec::new());
    loop {
        parser.take_while(|letter| letter.is_ascii_whitespace() || letter == ';');
        if parser.rest.is_empty() {
            break;
        }
        let (command, index) = (parser.command()?, commands.len());
        match command.letter {
            b'{' => blocks.push(index),
            b'}' => commands[blocks.pop().ok_or("unexpected '}'")?].number = index,
            _ => {}
        }
        commands.push(command);
    }
    if !blocks.is_empty() {
        return Err("unterminated {".to_owned());
    }
    for index in 0..commands.len() {
        if let Command { letter: b'b' | b't' | b'T', text: label, .. } = &commands[index] {
            let target = commands.iter().position(|command| command.letter == b':' && command.text == *label);
            let target = if label.is_empty() { Some(commands.len()) } else { target };
            commands[index].number = target.ok_or_else(|| format!("can't find label for jump to '{label}'"))?;
        }
    }
    Ok(commands)
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.rest = &self.rest[letter.len_utf8()..];
        Some(letter)
    }

    fn consume(&mut self, wanted: char) -> bool {
        self.rest.starts_with(wanted) && self.next().is_some()
    }

    fn take_while(&mut self, accepts: fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|letter| !accepts(letter)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn skip_blanks(&mut self) {
        self.take_while(|letter| matches!(letter, ' ' | '\t'));
    }

    fn number(&mut self) -> Option<usize> {
        self.take_while(|letter| letter.is_ascii_digit()).parse().ok()
    }

    fn command(&mut self) -> Result<Command, String> {
        let mut command = Command { from: self.address()?, ..Command::default() };
        if command.from.is_some() && self.consume(',') {
            self.skip_blanks();
            let to = if self.consume('+') { self.number().map(Address::Following) } else { self.address()? };
            command.to = Some(to.ok_or("no address after comma")?);
        }
        self.skip_blanks();
        command.is_negated = self.consume('!');
        self.skip_blanks();
        let letter = self.next().ok_or("missing command")?;
        command.letter = letter as u8;
        match letter {
            '{' => return Ok(command),
            'a' | 'i' | 'c' => {
                command.text = self.text();
                return Ok(command);
            }
            '#' | 'r' | 'w' => command.text = self.rest_of_line(),
            ':' | 'b' | 't' | 'T' => {
                self.skip_blanks();
                command.text = self.take_while(|letter| !matches!(letter, ';' | '}' | ' ' | '\t' | '\n')).to_owned();
            }
            'q' | 'Q' => {
                self.skip_blanks();
                command.number = self.number().unwrap_or(0);
            }
            's' => self.substitution(&mut command)?,
            'y' => command.mapping = self.mapping()?,
            '}' | '=' | 'd' | 'D' | 'g' | 'G' | 'h' | 'H' | 'l' | 'n' | 'N' | 'p' | 'P' | 'x' | 'z' => {}
            _ => return Err(format!("unsupported command {letter}")),
        }
        self.skip_blanks();
        match self.rest.chars().next() {
            None | Some(';' | '\n' | '}' | '#') => Ok(command),
            Some(_) if matches!(letter, ':' | '}') => Ok(command),
            Some(extra) => Err(format!("unexpected '{extra}' after command {letter}")),
        }
    }

    fn rest_of_line(&mut self) -> String {
        self.take_while(|letter| letter != '\n').trim_start().to_owned()
    }

    fn address(&mut self) -> Result<Option<Address>, String> {
        if self.consume('$') {
            return Ok(Some(Address::Last));
        }
        if let Some(line) = self.number() {
            let step = if self.consume('~') { self.number().filter(|step| *step > 0) } else { None };
            return Ok(Some(step.map_or(Address::Line(line), |step| Address::Step(line, step))));
        }
        if !self.consume('\\') && !self.rest.starts_with('/') {
            return Ok(None);
        }
        let delimiter = self.next().ok_or("missing delimiter")?;
        let pattern = self.until(delimiter, true)?;
        let ignores_case = self.consume('I');
        Ok(Some(Address::Matches(self.compile(&pattern, ignores_case)?)))
    }

    fn compile(&self, pattern: &[u8], ignores_case: bool) -> Result<Pattern, String> {
        let options = Options { syntax: self.syntax, ignores_case, ..Options::default() };
        Ok(if pattern.is_empty() { None } else { Some(Rc::new(Regex::with_options(pattern, options)?)) })
    }

    /// Consumes the text of `a`, `i` or `c`, on the same line or after `\` and a newline.
    fn text(&mut self) -> String {
        self.skip_blanks();
        if self.consume('\\') {
            self.consume('\n');
        }
        let mut text = String::new();
        while let Some(letter) = self.next().filter(|letter| *letter != '\n') {
            text.extend(match letter {
                '\\' if self.consume('n') => Some('\n'),
                '\\' if self.consume('t') => Some('\t'),
                '\\' if self.consume('r') => Some('\r'),
                '\\' => self.next(),
                _ => Some(letter),
            });
        }
        text
    }

    fn substitution(&mut self, command: &mut Command) -> Result<(), String> {
        let delimiter = self.next().ok_or("s: missing delimiter")?;
        let (pattern, replacement) = (self.until(delimiter, true)?, self.until(delimiter, false)?);
        let (mut nth, mut is_global, mut prints, mut ignores_case) = (1, false, false, false);
        loop {
            self.skip_blanks();
            match self.rest.chars().next() {
                Some('1'..='9') => nth = self.number().unwrap_or(usize::MAX),
                _ if self.consume('g') => is_global = true,
                _ if self.consume('p') => prints = true,
                _ if self.consume('i') || self.consume('I') => ignores_case = true,
                _ if self.consume('w') => command.text = self.rest_of_line(),
                _ => break,
            }
        }
        let pattern = self.compile(&pattern, ignores_case)?;
        let mut bytes = replacement.iter();
        while bytes.any(|byte| *byte == b'\\') {
            match (bytes.next(), &pattern) {
                (Some(digit @ b'1'..=b'9'), Some(regex)) if usize::from(digit - b'0') > regex.groups => {
                    return Err(format!("invalid reference \\{} in a replacement", char::from(*digit)));
                }
                (Some(b'U' | b'L' | b'u' | b'l'), _) => {
                    return Err("case conversion is not supported; use tr".to_owned());
                }
                _ => {}
            }
        }
        command.substitution = Some(Substitution { pattern, replacement, nth, is_global, prints });
        Ok(())
    }

    fn mapping(&mut self) -> Result<Vec<(String, String)>, String> {
        let delimiter = self.next().ok_or("y: missing delimiter")?;
        let mut letters = || {
            let text = String::from_utf8_lossy(&self.until(delimiter, false)?).replace("\\\\", "\\");
            Ok::<Vec<String>, String>(text.chars().map(String::from).collect())
        };
        let (from, to) = (letters()?, letters()?);
        if from.len() == to.len() {
            Ok(from.into_iter().zip(to).collect())
        } else {
            Err("y: the strings differ in length".to_owned())
        }
    }

    /// Consumes the text up to a delimiter, and expands the escapes of control characters. As in busybox, an escaped
    /// delimiter keeps its backslash in a pattern.
    fn until(&mut self, delimiter: char, is_pattern: bool) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        let push = |text: &mut Vec<u8>, letter: char| text.extend(letter.encode_utf8(&mut [0; 4]).bytes());
        // The length of `text` at the start of the open bracket expression, in which the delimiter is a literal.
        let mut bracket = None;
        while let Some(letter) = self.next() {
            match letter {
                _ if letter == delimiter && bracket.is_none() => return Ok(text),
                '\\' if self.consume(delimiter) => {
                    if if is_pattern { delimiter.is_ascii_punctuation() } else { delimiter == '&' } {
                        text.push(b'\\');
                    }
                    push(&mut text, delimiter);
                }
                '\\' if self.rest.starts_with(['n', 't', 'r', 'f', 'v', 'x']) => {
                    let mut rest = self.rest.as_bytes();
                    let byte = escape(&mut rest);
                    self.rest = &self.rest[self.rest.len() - rest.len()..];
                    let special: &[u8] = if is_pattern { b"\\.*[^$" } else { b"\\&" };
                    if byte.is_some_and(|byte| special.contains(&byte)) && bracket.is_none() {
                        text.push(b'\\');
                    }
                    text.push(byte.unwrap_or(b'\\'));
                }
                '\\' if bracket.is_none() || self.rest.starts_with('\\') => {
                    text.push(b'\\');
                    push(&mut text, self.next().ok_or("trailing backslash")?);
                }
                _ => {
                    match (letter, bracket) {
                        ('[', None) if is_pattern => bracket = Some(text.len()),
                        (']', Some(start)) if closes_bracket(&text[start + 1..]) => bracket = None,
                        _ => {}
                    }
                    push(&mut text, letter);
                }
            }
        }
        Err(format!("unmatched '{delimiter}'"))
    }
}
