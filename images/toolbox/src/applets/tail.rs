//! `tail`, including following files as they grow.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::time::Duration;

use super::context::{CHUNK, read_line, read_up_to};
use super::head::{LONG, heading, with_option_letter};
use super::{Context, Failure, Status, fs};
use crate::cmdline;
use crate::shell::stream::Stream;

/// Default interval at which a followed file is polled.
const PERIOD: Duration = Duration::from_millis(250);

/// The part of an input that is printed.
#[derive(Clone, Copy)]
struct Part {
    count: u64,
    counts_bytes: bool,
    /// Whether the count is the position of the first line or byte, instead of the number of the last ones.
    is_from_start: bool,
}

/// A file that is being followed.
struct Followed<'a> {
    name: &'a str,
    /// The open file and its identity, or `None` while it does not exist.
    file: Option<(File, (u64, u64))>,
}

/// `tail [-qv] [-n [+]LINES | -c [+]BYTES] [-f | -F] [-s SECONDS] [FILE…]`.
pub(super) async fn run(context: &mut Context<'_>) -> Status {
    let args = with_option_letter(context.operands());
    let options = cmdline::parse(&args, "n:c:fFqvs:", &LONG)?;
    let text = options.value("c").or(options.value("n")).unwrap_or("10");
    let count = cmdline::size(text.trim_start_matches(['+', '-']))?;
    let part = Part { count, counts_bytes: options.has("c"), is_from_start: text.starts_with('+') };
    let period =
        options.value("s").map_or(Some(PERIOD), crate::shell::watch::seconds).ok_or("-s: needs a number of seconds")?;
    let (mut followed, mut has_heading, mut follows_stream) = (Vec::new(), false, false);
    let mut shown = None;
    for &name in options.inputs() {
        let mut input = context.check(name, context.open(name));
        let file = input.as_ref().and_then(|_| open_regular(context, name));
        if let Some(input) = &mut input {
            heading(context, &options, name, &mut has_heading)?;
            shown = Some(name);
            match &file {
                Some((file, _)) => print_file(context, file, part)?,
                None => print_stream(context, input, part)?,
            }
            context.output.flush()?;
        }
        // With -F, wait for a file that does not exist yet.
        if options.has_any("fF") && (file.is_some() || (input.is_none() && options.has("F"))) {
            followed.push(Followed { name, file });
        } else {
            follows_stream |= options.has_any("fF") && input.is_some() && name != "-";
        }
    }
    while follows_stream || !followed.is_empty() {
        // A device such as `/dev/null` never grows, so only a signal ends that wait.
        context
            .shell
            .sleep((!followed.is_empty()).then_some(period.max(Duration::from_millis(10))))
            .await
            .map_err(Failure::Interrupted)?;
        for followed in &mut followed {
            while let Some(appended) = followed.appended(context, options.has("F"))? {
                if shown.replace(followed.name) != Some(followed.name) {
                    heading(context, &options, followed.name, &mut has_heading)?;
                }
                context.output.write_all(&appended)?;
                context.output.flush()?;
            }
        }
    }
    Ok(0)
}

fn open_regular(context: &Context<'_>, name: &str) -> Option<(File, (u64, u64))> {
    let path = context.path(name).ok().filter(|_| !matches!(name, "-" | "/dev/stdin"))?;
    let info = fs::info(&path, true).ok().filter(|info| info.kind == fs::Kind::File)?;
    Some((File::open(path).ok()?, info.id))
}

impl Followed<'_> {
    /// Returns some of the bytes that were appended since the last poll. A truncated file is read from the start.
    fn appended(&mut self, context: &Context<'_>, by_name: bool) -> io::Result<Option<Vec<u8>>> {
        if let Some((file, _)) = &mut self.file {
            // On a node older than 0.6.0, a read repeats the end of the file until a seek changes the position.
            let position = file.stream_position()?;
            let is_truncated = file.seek(SeekFrom::End(0))? < position;
            file.seek(SeekFrom::Start(if is_truncated { 0 } else { position }))?;

            let appended = read_up_to(file, CHUNK as u64)?;
            if !appended.is_empty() {
                return Ok(Some(appended));
            }
        }
        let is_new = |(_, id): &(File, _)| self.file.as_ref().is_none_or(|(_, known)| known != id);
        match by_name.then(|| open_regular(context, self.name)).flatten().filter(is_new) {
            Some(replacement) => {
                self.file = Some(replacement);
                self.appended(context, false)
            }
            None => Ok(None),
        }
    }
}

/// Prints a part of a regular file without holding it in memory.
fn print_file(context: &Context<'_>, mut file: &File, part: Part) -> Result<(), Failure> {
    let length = file.metadata()?.len();
    let start = match (part.counts_bytes, part.is_from_start) {
        (true, true) => part.count.saturating_sub(1).min(length),
        (true, false) => length.saturating_sub(part.count),
        (false, true) => {
            let (mut lines, mut start) = (io::BufReader::new(file), 0);
            for _ in 1..part.count.min(length + 1) {
                start += io::BufRead::skip_until(&mut lines, b'\n')? as u64;
            }
            start
        }
        (false, false) => start_of_last_lines(file, length, part.count)?,
    };
    file.seek(SeekFrom::Start(start))?;
    context.copy(&mut file, &mut context.output.clone())
}

fn start_of_last_lines(mut file: &File, length: u64, mut count: u64) -> io::Result<u64> {
    if count == 0 {
        return Ok(length);
    }
    // A newline in the last byte starts no line.
    let mut end = length.saturating_sub(1);
    while end > 0 {
        let start = file.seek(SeekFrom::Start(end.saturating_sub(CHUNK as u64)))?;
        for (at, byte) in read_up_to(&mut file, end - start)?.iter().enumerate().rev() {
            count -= u64::from(*byte == b'\n');
            if count == 0 {
                return Ok(start + at as u64 + 1);
            }
        }
        end = start;
    }
    Ok(0)
}

fn print_stream(context: &Context<'_>, input: &mut Stream, part: Part) -> Result<(), Failure> {
    let mut output = context.output.clone();
    if part.is_from_start {
        if part.counts_bytes {
            context.copy(&mut input.take(part.count.saturating_sub(1)), &mut io::sink())?;
        } else {
            let mut line = 1;
            while line < part.count && read_line(input, b'\n')?.is_some() {
                line += 1;
            }
        }
        return context.copy(input, &mut output);
    }
    let (mut held, mut total): (VecDeque<Vec<u8>>, u64) = (VecDeque::new(), 0);
    let size = |piece: &Vec<u8>| if part.counts_bytes { piece.len() as u64 } else { 1 };
    loop {
        let piece = if part.counts_bytes { read_up_to(input, CHUNK as u64)? } else { input.read_line()? };
        if piece.is_empty() {
            break;
        }
        total += size(&piece);
        held.push_back(piece);
        while let Some(first) = held.pop_front_if(|first| total - size(first) >= part.count) {
            total -= size(&first);
        }
    }
    Ok(output.write_all(&held.make_contiguous().concat()[total.saturating_sub(part.count) as usize..])?)
}
