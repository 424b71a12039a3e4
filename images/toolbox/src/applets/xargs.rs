//! `xargs`.

use std::collections::VecDeque;

use super::context::{about, chomp, read_line};
use super::format::escape;
use super::{Context, Failure, Status};
use crate::cmdline::{self, Parsed};
use crate::shell::stream::Stream;

/// Default for the maximum length of a command line, in bytes.
const MAX_LENGTH: usize = 128 * 1024;

/// `xargs [-0rtx] [-a FILE] [-d CHAR] [-E END] [-I TEXT] [-L LINES] [-n COUNT] [-s BYTES] [-P COUNT] [COMMAND…]`. `-P` is
/// an upper limit, and the commands run one at a time.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("no-run-if-empty", 'r'), ("null", '0'), ("max-args", 'n'), ("max-procs", 'P'), ("delimiter", 'd')];
    let options = cmdline::parse(context.operands(), "+0rtxa:d:E:e::I:i::L:n:s:P:", &long)?;
    options.number("P")?;
    let command = if options.operands.is_empty() { &["echo"] } else { &options.operands[..] };
    let placeholder = options.value("I").or(options.value("i")).or(options.has("i").then_some("{}"));
    let max_count = if placeholder.is_some() { 1 } else { options.number("n")?.unwrap_or(usize::MAX) };
    let max_lines = options.number("L")?.unwrap_or(usize::MAX);
    let room =
        options.number("s")?.unwrap_or(MAX_LENGTH).saturating_sub(command.iter().map(|word| word.len() + 1).sum());
    if max_count == 0 || max_lines == 0 {
        return Err("-n and -L need a positive number".into());
    }
    let name = options.value("a").unwrap_or("-");
    let mut items = Items::new(context.open(name).map_err(about(name))?, &options, placeholder.is_some())?;
    let (mut status, mut may_be_empty) = (0, !options.has("r") && placeholder.is_none());
    loop {
        let batch = items.batch(max_count, max_lines, room)?;
        if !std::mem::take(&mut may_be_empty) && batch.is_empty() {
            return Ok(status);
        }
        let words: Vec<String> = match placeholder {
            Some(placeholder) => command.iter().map(|word| word.replace(placeholder, &batch[0])).collect(),
            None => command.iter().map(|word| (*word).to_owned()).chain(batch).collect(),
        };
        if options.has("t") {
            context.print_note(&words.join(" "));
        }
        let input = if options.has("a") { context.input.clone() } else { Stream::Null };
        match context.spawn(&words, input, context.output.clone())? {
            0 => {}
            255 => return Err(Failure::Message(124, format!("{}: exited with status 255; aborting", words[0]))),
            fatal @ (126 | 127) => return Ok(fatal),
            super::CLOSED => return Ok(125),
            _ => status = 123,
        }
    }
}

/// The arguments in the input.
struct Items<'a> {
    input: Stream,
    /// The byte after each item, if blanks, quotes and backslashes are not special.
    delimiter: Option<u8>,
    /// Whether a line is one item.
    is_by_line: bool,
    /// The item that ends the input.
    end: Option<&'a str>,
    /// The items of the current line that are not yet in a batch.
    pending: VecDeque<String>,
}

impl<'a> Items<'a> {
    fn new(input: Stream, options: &Parsed<'a>, is_by_line: bool) -> Result<Items<'a>, String> {
        let delimiter = match options.value("d").map(str::as_bytes) {
            None => options.has("0").then_some(0),
            Some([byte]) => Some(*byte),
            Some(text) => {
                let byte = text.strip_prefix(b"\\").and_then(|mut rest| escape(&mut rest));
                Some(byte.ok_or("-d: the delimiter must be one character")?)
            }
        };
        Ok(Items {
            input,
            delimiter,
            is_by_line,
            end: options.value("E").or(options.value("e")),
            pending: VecDeque::new(),
        })
    }

    fn batch(&mut self, max_count: usize, mut max_lines: usize, mut room: usize) -> Result<Vec<String>, Failure> {
        let mut batch = Vec::new();
        while batch.len() < max_count && max_lines > 0 {
            let Some(item) = self.pending.pop_front() else {
                let Some(line) = read_line(&mut self.input, self.delimiter.unwrap_or(b'\n'))? else { break };
                self.split(&crate::shell::bytes::decode(chomp(&line, self.delimiter.unwrap_or(b'\n'))))?;
                continue;
            };
            if self.end == Some(&item) {
                self.input = Stream::Null;
                self.pending.clear();
            } else if item.len() < room {
                room -= item.len() + 1;
                max_lines -= usize::from(self.pending.is_empty());
                batch.push(item);
            } else if batch.is_empty() {
                return Err("argument line too long".into());
            } else {
                self.pending.push_front(item);
                break;
            }
        }
        Ok(batch)
    }

    fn split(&mut self, line: &str) -> Result<(), &'static str> {
        if self.delimiter.is_some() {
            self.pending.push_back(line.to_owned());
            return Ok(());
        }
        if self.is_by_line {
            self.pending.extend(Some(line.trim_ascii_start()).filter(|item| !item.is_empty()).map(String::from));
            return Ok(());
        }
        let (mut letters, mut item, mut quote) = (line.chars(), None::<String>, None);
        while let Some(letter) = letters.next() {
            match (quote, letter) {
                (None, _) if letter.is_ascii_whitespace() => self.pending.extend(item.take()),
                (None, '\'' | '"') => {
                    quote = Some(letter);
                    item.get_or_insert_default();
                }
                (None, '\\') => item.get_or_insert_default().extend(letters.next()),
                _ if quote == Some(letter) => quote = None,
                _ => item.get_or_insert_default().push(letter),
            }
        }
        self.pending.extend(item);
        if quote.is_some() { Err("unmatched quote; use -0 for input with quotes") } else { Ok(()) }
    }
}
