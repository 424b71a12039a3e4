//! `read` and `mapfile`.

use std::io::{IsTerminal, Read};
use std::time::Instant;

use super::{Status, number, parse};
use crate::cmdline::Parsed;
use crate::shell::stream::Stream;
use crate::shell::{Shell, bytes, scheduler, strerror};

/// Precedes a byte that a backslash has escaped. Input never contains it, because null bytes are dropped.
const ESCAPE: u8 = 0;

/// The source and the end conditions of a record.
struct Reader {
    input: Stream,
    delimiter: Option<u8>,
    has_escapes: bool,
    max_bytes: usize,
    deadline: Option<Instant>,
}

impl Reader {
    fn new(shell: &Shell, options: &Parsed<'_>) -> Result<Reader, String> {
        let descriptor = number(options.value("u").unwrap_or("0"))?;
        if !shell.fds.is_open(descriptor) {
            return Err(format!("{descriptor}: bad file descriptor"));
        }
        let delimiter = Some(options.value("d").unwrap_or("\n").bytes().next().unwrap_or(0));
        Ok(Reader {
            input: shell.fds.stream(descriptor),
            delimiter,
            has_escapes: false,
            max_bytes: usize::MAX,
            deadline: None,
        })
    }

    /// Returns a record without its delimiter, and a status that is 0 if the record is complete.
    async fn record(&mut self, shell: &Shell) -> Result<(Vec<u8>, i32), String> {
        let (mut record, mut count, mut is_escaped, mut byte) = (Vec::new(), 0, false, [0]);
        while count < self.max_bytes {
            if !self.input.is_readable() {
                let is_ready = &mut || self.input.is_readable() || scheduler::has_passed(self.deadline);
                if let Err(status) = shell.wait_for_io(is_ready).await {
                    return Ok((record, status));
                }
                if !self.input.is_readable() {
                    return Ok((record, if shell.is_bash { 142 } else { 1 }));
                }
            }
            if self.input.read(&mut byte).map_err(|error| strerror(&error))? == 0 {
                return Ok((record, 1));
            }
            match (byte[0], std::mem::take(&mut is_escaped)) {
                (byte, false) if Some(byte) == self.delimiter => break,
                (b'\\', false) if self.has_escapes => is_escaped = true,
                (b'\n', true) | (0, _) => {}
                (byte, was_escaped) => {
                    record.extend(was_escaped.then_some(ESCAPE).into_iter().chain([byte]));
                    count += 1;
                }
            }
        }
        Ok((record, 0))
    }
}

/// `read [-rs] [-a ARRAY] [-d DELIMITER] [-n COUNT | -N COUNT] [-p PROMPT] [-t SECONDS] [-u FD] [NAME…]`.
pub(super) async fn read(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+rsa:d:n:N:p:t:u:")?;
    let mut reader = Reader::new(shell, &options)?;
    reader.has_escapes = !options.has("r");
    reader.delimiter = reader.delimiter.filter(|_| !options.has("N"));
    reader.max_bytes = options.value("N").or(options.value("n")).map_or(Ok(usize::MAX), number)?;
    if let Some(text) = options.value("t") {
        let timeout = crate::shell::watch::seconds(text).ok_or_else(|| format!("invalid timeout: {text}"))?;
        if timeout.is_zero() {
            scheduler::yield_now().await;
            return Ok((!reader.input.is_readable()).into());
        }
        reader.deadline = Instant::now().checked_add(timeout);
    }
    if matches!(reader.input, Stream::Stdin) && std::io::stdin().is_terminal() {
        if options.has("s") {
            return Err("-s: a guest cannot turn off the terminal's echo".into());
        }
        shell.write_error(options.value("p").unwrap_or_default());
    }
    let (record, status) = reader.record(shell).await?;
    // Each character, and whether it is escaped.
    let mut letters = Vec::new();
    for (index, piece) in record.split(|byte| *byte == ESCAPE).enumerate() {
        letters.extend(bytes::decode(piece).chars().enumerate().map(|(at, letter)| (letter, index > 0 && at == 0)));
    }
    let is_whole = options.has("N") || options.operands.is_empty() && !options.has("a");
    let separators = if is_whole { "" } else { shell.separators() };
    if let Some(name) = options.value("a") {
        shell.assign_list(name, split(&letters, separators, usize::MAX))?;
        return Ok(status);
    }
    let names = if options.operands.is_empty() { &["REPLY"] } else { &options.operands[..] };
    let mut fields = split(&letters, separators, names.len()).into_iter();
    for name in names {
        shell.store(name, fields.next().unwrap_or_default(), false)?;
    }
    Ok(status)
}

/// Splits a record into at most `max` fields. The last one gets the rest, including its separators.
fn split(mut rest: &[(char, bool)], separators: &str, max: usize) -> Vec<String> {
    let is_separator = |(letter, is_escaped): &(char, bool)| !is_escaped && separators.contains(*letter);
    let is_space = |letter: &&(char, bool)| is_separator(letter) && letter.0.is_ascii_whitespace();
    let spaces = |letters: &[(char, bool)]| letters.iter().take_while(is_space).count();
    rest = &rest[spaces(rest)..];
    rest = &rest[..rest.len() - rest.iter().rev().take_while(is_space).count()];
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (mut field, mut next) = rest.split_at(rest.iter().position(is_separator).unwrap_or(rest.len()));
        next = &next[spaces(next)..];
        if next.first().is_some_and(is_separator) {
            next = &next[1 + spaces(&next[1..])..];
        }
        if fields.len() + 1 == max && !next.is_empty() {
            (field, next) = (rest, &[]);
        }
        fields.push(field.iter().map(|(letter, _)| letter).collect());
        rest = next;
    }
    fields
}

/// `mapfile [-t] [-d DELIMITER] [-u FD] [ARRAY]`.
pub(super) async fn mapfile(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+td:u:")?;
    let (mut reader, mut lines) = (Reader::new(shell, &options)?, Vec::new());
    loop {
        let (mut record, status) = reader.record(shell).await?;
        record.extend(reader.delimiter.filter(|_| status == 0 && !options.has("t")));
        if status == 0 || !record.is_empty() {
            lines.push(bytes::decode(&record));
        }
        if status != 0 {
            shell.assign_list(options.operands.first().unwrap_or(&"MAPFILE"), lines)?;
            return Ok(if status == 1 { 0 } else { status });
        }
    }
}
