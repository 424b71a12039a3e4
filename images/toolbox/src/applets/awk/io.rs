//! The input, the output and the commands of an awk program.
//!
//! A command in a pipe does not run alongside awk. One that awk reads runs to its end first, and one that awk writes to
//! runs when the pipe is closed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::rc::Rc;

use super::ast::{ARGC, ARGV, Channel, Expr, FILENAME, FNR, NR, RS, Variable};
use super::value::{Text, Value};
use super::{Awk, Run};
use crate::applets::Failure;
use crate::applets::context::{CHUNK, about, read_line};
use crate::regex::Regex;
use crate::shell::stream::Stream;

/// The open files and pipes.
#[derive(Default)]
pub(super) struct Streams {
    /// The file of the main input.
    current: Option<Reader>,
    /// The index in `ARGV` of the last operand that was used.
    operand: usize,
    has_opened_operand: bool,
    named: Vec<(Text, Named)>,
}

enum Named {
    /// A file or the output of a command, with the status that `close` returns.
    Input(Reader, i32),
    File(Stream),
    /// The input of a command that has yet to run.
    Command(Vec<u8>),
}

struct Reader {
    stream: Stream,
    /// The data that was read beyond the last record.
    buffer: Vec<u8>,
}

/// The meaning of `RS`.
enum Separator {
    Byte(u8),
    /// Blank lines, which this regex matches.
    Paragraph(Rc<Regex>),
    Regex(Rc<Regex>),
}

impl Streams {
    pub(super) fn skip_file(&mut self) {
        self.current = None;
    }
}

impl Reader {
    fn new(stream: Stream) -> Reader {
        Reader { stream, buffer: Vec::new() }
    }

    fn read(&mut self, separator: &Separator) -> std::io::Result<Option<Vec<u8>>> {
        let regex = match separator {
            Separator::Paragraph(regex) | Separator::Regex(regex) => regex,
            Separator::Byte(separator) => {
                if !self.buffer.contains(separator) {
                    self.buffer.extend(read_line(&mut self.stream, *separator)?.unwrap_or_default());
                }
                let end = self.buffer.iter().position(|byte| byte == separator);
                return Ok(self.take(end.map(|end| end..end + 1)));
            }
        };
        let is_paragraph = matches!(separator, Separator::Paragraph(_));
        let mut has_ended = false;
        loop {
            if is_paragraph {
                self.buffer.drain(..self.buffer.iter().take_while(|byte| **byte == b'\n').count());
                self.buffer.pop_if(|last| has_ended && *last == b'\n');
            }
            let found = regex.find_all(&self.buffer).map(|found| found.range()).find(|found| !found.is_empty());
            // More data could extend a match at the end of the buffer.
            if has_ended || found.as_ref().is_some_and(|found| is_paragraph || found.end < self.buffer.len()) {
                return Ok(self.take(found));
            }
            let mut chunk = vec![0; CHUNK.max(self.buffer.len())];
            let count = self.stream.read(&mut chunk)?;
            self.buffer.extend(&chunk[..count]);
            has_ended = count == 0;
        }
    }

    /// Removes a record and its separator from the buffer. Without a separator, the rest is the record.
    fn take(&mut self, separator: Option<std::ops::Range<usize>>) -> Option<Vec<u8>> {
        let Some(separator) = separator else {
            return Some(std::mem::take(&mut self.buffer)).filter(|rest| !rest.is_empty());
        };
        Some(self.buffer.drain(..separator.end).take(separator.start).collect())
    }
}

impl Awk<'_> {
    fn separator(&mut self) -> Run<Separator> {
        let text = self.special(RS)?;
        Ok(match *text {
            [] => Separator::Paragraph(self.compile(&Text::from(&b"\n\n+"[..]))?),
            [byte] => Separator::Byte(byte),
            _ => Separator::Regex(self.compile(&text)?),
        })
    }

    /// Returns the next record of the main input and counts it.
    pub(super) fn next_record(&mut self) -> Run<Option<Vec<u8>>> {
        loop {
            let record = self.read_record()?;
            if record.is_some() || !self.open_next_file()? {
                return Ok(record);
            }
        }
    }

    /// Like [`Self::next_record`], but yields to the other tasks instead of blocking on a pipe.
    pub(super) async fn await_record(&mut self) -> Run<Option<Vec<u8>>> {
        let shell = &*self.context.shell;
        shell.wait_for_reader().await;
        loop {
            let separator = self.separator()?;
            if let Some(Reader { stream: Stream::PipeReader(input), buffer }) = &self.streams.current {
                let has_record = |bytes: &mut VecDeque<u8>| match &separator {
                    Separator::Byte(byte) => bytes.contains(byte) || buffer.contains(byte),
                    Separator::Paragraph(regex) | Separator::Regex(regex) => {
                        // A separator that has text on both sides certainly ends a record.
                        let ends_record = |text: &[u8]| {
                            let mut found = regex.find_all(text).map(|found| found.range());
                            found.any(|found| !found.is_empty() && found.start > 0 && found.end < text.len())
                        };
                        ends_record(buffer) || ends_record(bytes.make_contiguous())
                    }
                };
                shell.wait_for_bytes(&input.0, &has_record).await.map_err(Failure::Interrupted)?;
            }
            let record = self.read_record()?;
            if record.is_some() || !self.open_next_file()? {
                return Ok(record);
            }
        }
    }

    /// Returns the next record of the current file and counts it.
    fn read_record(&mut self) -> Run<Option<Vec<u8>>> {
        let separator = self.separator()?;
        let Some(reader) = &mut self.streams.current else { return Ok(None) };
        let Some(record) = reader.read(&separator)? else { return Ok(None) };
        for counter in [NR, FNR] {
            self.globals[counter].value = Value::Number(self.globals[counter].value.number() + 1.0);
        }
        Ok(Some(record))
    }

    /// Continues the main input with the next file. Returns `false` if there is none.
    fn open_next_file(&mut self) -> Run<bool> {
        self.streams.skip_file();
        let Some(name) = self.next_file_name()? else { return Ok(false) };
        self.streams.current = Some(Reader::new(self.context.open(&name).map_err(about(&name))?));
        self.streams.has_opened_operand = true;
        self.globals[FILENAME].value = Value::text(name.as_bytes());
        self.globals[FNR].value = Value::count(0);
        Ok(true)
    }

    /// Returns the name of the next input file, after performing the assignments that precede it.
    fn next_file_name(&mut self) -> Run<Option<String>> {
        while ((self.streams.operand + 1) as f64) < self.globals[ARGC].value.number() {
            self.streams.operand += 1;
            let key = self.streams.operand.to_string();
            let operand = self.array(Variable::Global(ARGV)).borrow().get(key.as_bytes()).cloned().unwrap_or_default();
            let operand = String::from_utf8_lossy(&self.string(&operand)?).into_owned();
            if !operand.is_empty() && !self.assign_argument(&operand)? {
                return Ok(Some(operand));
            }
        }
        Ok((!self.streams.has_opened_operand).then(|| "-".to_owned()))
    }

    #[inline(never)]
    pub(super) fn getline(&mut self, source: Option<&(Channel, Box<Expr>)>, target: Option<&Expr>) -> Run<Value> {
        let record = match source {
            None => self.next_record()?,
            Some((channel, name)) => {
                let (name, separator) = (self.eval_text(name)?, self.separator()?);
                let Some(reader) = self.reader(*channel, name)? else { return Ok(Value::Number(-1.0)) };
                reader.read(&separator)?
            }
        };
        let Some(record) = record else { return Ok(Value::count(0)) };
        let place = self.place(target.unwrap_or(&Expr::record()))?;
        self.store(&place, Value::input(&record)).map(|()| Value::count(1))
    }

    /// Returns the reader of a file or a command, or `None` if the file cannot be opened.
    fn reader(&mut self, channel: Channel, name: Text) -> Run<Option<&mut Reader>> {
        let is_open = |(known, named): &(Text, Named)| *known == name && matches!(named, Named::Input(..));
        let index = self.streams.named.iter().position(is_open).unwrap_or(self.streams.named.len());
        if index == self.streams.named.len() {
            let (stream, status) = if channel == Channel::Command {
                let output = Rc::new(RefCell::new(Vec::new()));
                let status = self.run_command(&name, self.context.input.clone(), Stream::Sink(Rc::clone(&output)))?;
                (Stream::source(output.take()), status)
            } else {
                let Ok(stream) = self.context.open(&String::from_utf8_lossy(&name)) else { return Ok(None) };
                (stream, 0)
            };
            self.streams.named.push((name, Named::Input(Reader::new(stream), status)));
        }
        Ok(if let (_, Named::Input(reader, _)) = &mut self.streams.named[index] { Some(reader) } else { None })
    }

    #[inline(never)]
    pub(super) fn write(&mut self, target: Option<(Channel, Text)>, text: &[u8]) -> Run<()> {
        let Some((channel, name)) = target else { return Ok(self.context.output.clone().write_all(text)?) };
        for (_, named) in self.streams.named.iter_mut().filter(|(known, _)| *known == name) {
            match named {
                Named::File(file) => return Ok(file.write_all(text)?),
                Named::Command(input) => return Ok(input.write_all(text)?),
                Named::Input(..) => {}
            }
        }
        let path = String::from_utf8_lossy(&name);
        let named = match channel {
            Channel::Command => Named::Command(Vec::new()),
            _ => Named::File(self.context.open_output(&path, channel == Channel::Append).map_err(about(&path))?),
        };
        self.streams.named.push((Rc::clone(&name), named));
        self.write(Some((channel, name)), text)
    }

    /// Closes a file or a pipe and returns its status, or -1 if it is not open.
    pub(super) fn close(&mut self, name: &[u8]) -> Run<i32> {
        let mut status = -1;
        while let Some(index) = self.streams.named.iter().position(|(known, _)| **known == *name) {
            status = match self.streams.named.remove(index).1 {
                Named::Input(_, status) => status,
                Named::File(mut file) => file.flush().map(|()| 0)?,
                Named::Command(input) => self.run_command(name, Stream::source(input), self.context.output.clone())?,
            };
        }
        Ok(status)
    }

    pub(super) fn close_all(&mut self) -> Run<()> {
        while let Some((name, _)) = self.streams.named.first() {
            self.close(&Rc::clone(name))?;
        }
        Ok(())
    }

    pub(super) fn run_command(&self, command: &[u8], input: Stream, output: Stream) -> Run<i32> {
        Ok(self.context.spawn(&["sh", "-c", &String::from_utf8_lossy(command)].map(String::from), input, output)?)
    }
}
