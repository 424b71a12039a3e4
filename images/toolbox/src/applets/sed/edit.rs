//! The execution of a `sed` script.

use std::io::{self, Write};
use std::rc::Rc;

use super::Input;
use super::parse::{Address, Command, Pattern, Substitution};
use crate::applets::context::{about, write_line};
use crate::applets::format::escape_letter;
use crate::applets::{Context, Failure};
use crate::regex::Regex;
use crate::shell::stream::Stream;

/// The state of a running script.
pub(super) struct Editor<'a> {
    context: &'a Context<'a>,
    commands: &'a [Command],
    is_quiet: bool,
    terminator: u8,
    /// The files that `w` writes to.
    files: Vec<(&'a str, Stream)>,
    /// For each command whose range is open, the line at which it opened.
    ranges: Vec<Option<usize>>,
    last_regex: Pattern,
    line: Vec<u8>,
    hold: Vec<u8>,
    number: usize,
    /// The text of `a` and `r`, which is written at the end of the cycle.
    appended: Vec<u8>,
    has_substituted: bool,
    /// Number of commands that have run. Signals are checked whenever it wraps.
    steps: u16,
    /// Whether the current line ended with a terminator.
    is_terminated: bool,
    /// Whether the output ends with such an unterminated line.
    owes_terminator: bool,
    /// The exit status, once `q` has run.
    pub(super) exit_status: Option<i32>,
}

/// The way in which a cycle ends.
#[derive(PartialEq, Eq)]
enum End {
    Print,
    Delete,
    /// The script starts again without reading a line.
    Restart,
}

impl<'a> Editor<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        commands: &'a [Command],
        is_quiet: bool,
        terminator: u8,
    ) -> Result<Self, Failure> {
        let mut files: Vec<(&str, Stream)> = Vec::new();
        for Command { letter, text: name, .. } in commands {
            if (*letter == b'w' || (*letter == b's' && !name.is_empty()))
                && files.iter().all(|(known, _)| known != name)
            {
                files.push((name, context.create(name).map_err(about(name))?));
            }
        }
        Ok(Editor {
            context,
            commands,
            is_quiet,
            terminator,
            files,
            ranges: Vec::new(),
            last_regex: None,
            line: Vec::new(),
            hold: Vec::new(),
            number: 0,
            appended: Vec::new(),
            has_substituted: false,
            steps: 0,
            is_terminated: true,
            owes_terminator: false,
            exit_status: None,
        })
    }

    /// Runs the script on an input whose lines count from 1.
    pub(super) fn edit(&mut self, input: &mut Input<'_>, output: &mut dyn Write) -> Result<(), Failure> {
        // The range `0,/PATTERN/` is open before the first line.
        let is_open = |command: &Command| matches!((&command.from, &command.to), (Some(Address::Line(0)), Some(_)));
        self.ranges = self.commands.iter().map(|command| is_open(command).then_some(0)).collect();
        (self.number, self.owes_terminator) = (0, false);
        let mut end = End::Print;
        while self.exit_status.is_none() && (end == End::Restart || self.read(input, false)?) {
            end = self.cycle(input, output)?;
            self.finish_cycle(output, end == End::Print)?;
        }
        Ok(())
    }

    fn finish_cycle(&mut self, output: &mut dyn Write, prints: bool) -> io::Result<()> {
        if prints && !self.is_quiet {
            self.write(output, &self.line.clone(), self.is_terminated)?;
        }
        let appended = std::mem::take(&mut self.appended);
        if !appended.is_empty() {
            self.write(output, &appended, false)?;
            self.owes_terminator = false;
        }
        Ok(())
    }

    /// Reads a line that replaces or extends the pattern space. Returns `false` at the end of the input.
    fn read(&mut self, input: &mut Input<'_>, extends: bool) -> io::Result<bool> {
        let Some(mut line) = input.next(self.context)? else { return Ok(false) };
        self.is_terminated = line.pop_if(|last| *last == self.terminator).is_some();
        self.number += 1;
        self.has_substituted &= extends;
        self.line = if extends { self.joined(&self.line, &line) } else { line };
        Ok(true)
    }

    fn joined(&self, first: &[u8], second: &[u8]) -> Vec<u8> {
        [first, &[self.terminator], second].concat()
    }

    fn write(&mut self, output: &mut dyn Write, text: &[u8], terminates: bool) -> io::Result<()> {
        let terminator = [self.terminator];
        let owed = std::mem::replace(&mut self.owes_terminator, !terminates);
        output.write_all(&[&terminator[..usize::from(owed)], text, &terminator[..usize::from(terminates)]].concat())
    }

    fn cycle(&mut self, input: &mut Input<'_>, output: &mut dyn Write) -> Result<End, Failure> {
        let mut next = 0;
        while let Some(command) = self.commands.get(next) {
            let index = next;
            // A script can loop without reading or writing.
            self.steps = self.steps.wrapping_add(1);
            if self.steps == 0 {
                self.context.check_signals()?;
            }
            next += 1;
            if self.is_selected(index, input)? == command.is_negated {
                next = if command.letter == b'{' { command.number } else { next };
                continue;
            }
            let first_line_end = |editor: &Self| editor.line.iter().position(|byte| *byte == editor.terminator);
            match command.letter {
                b'=' => self.write(output, self.number.to_string().as_bytes(), true)?,
                b'a' => self.appended.extend(command.text.bytes().chain(*b"\n")),
                // POSIX treats a file that cannot be read as empty.
                b'r' => self.appended.extend(self.context.read(&command.text).unwrap_or_default()),
                b'i' => self.write(output, command.text.as_bytes(), true)?,
                b'c' => {
                    if self.ranges[index].is_none() {
                        self.write(output, command.text.as_bytes(), true)?;
                    }
                    return Ok(End::Delete);
                }
                b'd' => return Ok(End::Delete),
                b'D' => {
                    let Some(end) = first_line_end(self) else { return Ok(End::Delete) };
                    self.line.drain(..=end);
                    return Ok(End::Restart);
                }
                b'g' => self.line = self.hold.clone(),
                b'G' => self.line = self.joined(&self.line, &self.hold),
                b'h' => self.hold = self.line.clone(),
                b'H' => self.hold = self.joined(&self.hold, &self.line),
                b'x' => std::mem::swap(&mut self.line, &mut self.hold),
                b'z' => self.line.clear(),
                b'l' => self.write(output, unambiguous(&self.line).as_bytes(), true)?,
                b'n' | b'N' if input.is_at_end(self.context)? => break,
                b'n' | b'N' => {
                    self.finish_cycle(output, command.letter == b'n')?;
                    self.read(input, command.letter == b'N')?;
                }
                b'p' => self.write(output, &self.line.clone(), true)?,
                b'P' => {
                    let first = self.line[..first_line_end(self).unwrap_or(self.line.len())].to_vec();
                    self.write(output, &first, true)?;
                }
                b'q' | b'Q' => {
                    self.exit_status = Some(command.number as i32);
                    return Ok(if command.letter == b'q' { End::Print } else { End::Delete });
                }
                b'w' => self.write_file(&command.text)?,
                b'y' => self.line = transliterate(&self.line, &command.mapping),
                b'b' => next = command.number,
                b't' if std::mem::take(&mut self.has_substituted) => next = command.number,
                b'T' if !std::mem::take(&mut self.has_substituted) => next = command.number,
                _ => {}
            }
            if let Some(substitution) = &command.substitution
                && self.substitute(substitution)?
            {
                self.has_substituted = true;
                if substitution.prints {
                    self.write(output, &self.line.clone(), self.is_terminated)?;
                }
                self.write_file(&command.text)?;
            }
        }
        Ok(End::Print)
    }

    fn write_file(&mut self, name: &str) -> io::Result<()> {
        let file = self.files.iter_mut().find(|(known, _)| *known == name);
        file.map_or(Ok(()), |(_, file)| write_line(file, &self.line, self.terminator))
    }

    fn regex(&mut self, pattern: &Pattern) -> Result<Rc<Regex>, &'static str> {
        self.last_regex = pattern.clone().or(self.last_regex.take());
        self.last_regex.clone().ok_or("no previous regex")
    }

    fn is_at(&mut self, address: &Address, input: &mut Input<'_>) -> Result<bool, Failure> {
        Ok(match *address {
            Address::Line(line) => self.number == line,
            Address::Step(first, step) => self.number.checked_sub(first).is_some_and(|distance| distance % step == 0),
            Address::Following(_) => false,
            Address::Last => input.is_at_end(self.context)?,
            Address::Matches(ref pattern) => self.regex(pattern)?.is_match(&self.line),
        })
    }

    fn is_selected(&mut self, index: usize, input: &mut Input<'_>) -> Result<bool, Failure> {
        let (from, to) = match &self.commands[index] {
            Command { from: None, .. } => return Ok(true),
            Command { from: Some(from), to: None, .. } => return self.is_at(from, input),
            Command { from: Some(from), to: Some(to), .. } => (from, to),
        };
        let last_line = |start: usize| match *to {
            Address::Line(line) => Some(line),
            Address::Following(count) => Some(start.saturating_add(count)),
            _ => None,
        };
        // Commands such as `n` can skip the last line of a range.
        let open = self.ranges[index].take().filter(|start| last_line(*start).is_none_or(|last| self.number <= last));
        if open.is_none() && !self.is_at(from, input)? {
            return Ok(false);
        }
        let start = open.unwrap_or(self.number);
        let ends = match last_line(start) {
            Some(last) => self.number >= last,
            None => (open.is_some() || matches!(to, Address::Last)) && self.is_at(to, input)?,
        };
        self.ranges[index] = (!ends).then_some(start);
        Ok(true)
    }

    /// Runs an `s` command and returns whether it replaced anything.
    fn substitute(&mut self, substitution: &Substitution) -> Result<bool, Failure> {
        let regex = self.regex(&substitution.pattern)?;
        let (mut new, mut end) = (Vec::new(), None);
        let count = if substitution.is_global { usize::MAX } else { 1 };
        for found in regex.find_all(&self.line).skip(substitution.nth - 1).take(count) {
            new.extend(&self.line[end.unwrap_or(0)..found.range().start]);
            end = Some(found.range().end);
            let mut bytes = substitution.replacement.iter();
            while let Some(byte) = bytes.next() {
                match byte {
                    b'&' => new.extend(found.group(0, &self.line)),
                    b'\\' => match bytes.next() {
                        Some(digit @ b'0'..=b'9') => new.extend(found.group(usize::from(digit - b'0'), &self.line)),
                        escaped => new.extend(escaped),
                    },
                    _ => new.push(*byte),
                }
            }
        }
        let Some(end) = end else { return Ok(false) };
        new.extend(&self.line[end..]);
        self.line = new;
        Ok(true)
    }
}

fn transliterate(mut line: &[u8], mapping: &[(String, String)]) -> Vec<u8> {
    let mut new = Vec::new();
    while !line.is_empty() {
        let pair = mapping.iter().find(|(from, _)| line.starts_with(from.as_bytes()));
        new.extend(pair.map_or(&line[..1], |(_, to)| to.as_bytes()));
        line = &line[pair.map_or(1, |(from, _)| from.len())..];
    }
    new
}

/// Returns a line as the `l` command prints it.
fn unambiguous(line: &[u8]) -> String {
    let escaped = line.iter().map(|&byte| match (byte, escape_letter(byte)) {
        (_, Some(letter)) => format!("\\{letter}"),
        (b'\\', _) => "\\\\".to_owned(),
        (b' '..=b'~', _) => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    });
    escaped.collect::<String>() + "$"
}
