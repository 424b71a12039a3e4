//! The lines of a log file, in the kubelet's CRI format: `2026-03-01T02:00:00.000000000Z stdout F text`.
//!
//! The tag is `F` for a full line and `P` for a partial one. A line with the stream `exit` ends an instance.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;
use std::time::SystemTime;

use husk_engine::{Line, RawLine, Stream};
use jiff::Timestamp;

const EXIT: &str = "exit";
/// Length of the time, the stream, the tag and the separators of a line.
const FRAMING: u64 = 41;

/// The saved output of one instance of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedLog {
    /// The lines, oldest first. Their sequence numbers are not saved, and count from 0.
    pub lines: Vec<Line>,
    /// The exit of the instance, unless it ended with the agent.
    pub exit: Option<SavedExit>,
    /// The content of the lines that are not UTF-8, by sequence number.
    pub(super) originals: BTreeMap<u64, Arc<[u8]>>,
}

/// Returns the lines of a saved log with their original bytes.
pub fn saved_raw_lines(log: &SavedLog) -> Vec<RawLine> {
    let raw = |&Line { seq, stream, time, ref text, partial }: &Line| {
        let text = log.originals.get(&seq).cloned().unwrap_or_else(|| text.clone().into());
        RawLine { seq, stream, time, text, partial }
    };
    log.lines.iter().map(raw).collect()
}

/// The exit of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedExit {
    /// Time of the exit.
    pub time: SystemTime,
    /// The exit code, the reason and the termination message on one line, such as `code 137 (OOMKilled)`.
    pub summary: String,
}

impl SavedExit {
    pub(crate) fn new(time: SystemTime, code: i32, reason: &str, message: &str) -> Self {
        let message = message.trim_end().replace(char::is_control, " ");
        let separator = if message.is_empty() { "" } else { ": " };
        Self { time, summary: format!("code {code} ({reason}){separator}{message}") }
    }
}

/// Returns the number of bytes that a line takes in a file.
pub(super) fn size(line: &RawLine) -> u64 {
    FRAMING + line.text.len() as u64
}

/// Returns the line that stands for `count` missing ones.
pub fn cut_note(count: u64, time: SystemTime) -> RawLine {
    let text = format!("husk: {count} lines were not saved").into_bytes().into();
    RawLine { seq: 0, stream: Stream::Stderr, time, text, partial: false }
}

pub(super) fn write_line(out: &mut Vec<u8>, line: &RawLine) {
    write(out, line.time, line.stream.name(), line.partial, &line.text);
}

pub(super) fn write_exit(out: &mut Vec<u8>, exit: &SavedExit) {
    write(out, exit.time, EXIT, false, exit.summary.as_bytes());
}

fn write(out: &mut Vec<u8>, time: SystemTime, stream: &str, partial: bool, text: &[u8]) {
    let (time, tag) = (Timestamp::try_from(time).unwrap_or_default(), if partial { 'P' } else { 'F' });
    // Writing to a vector cannot fail.
    let _ = write!(out, "{time:.9} {stream} {tag} ");
    out.extend_from_slice(text);
    out.push(b'\n');
}

impl SavedLog {
    /// Appends the contents of a file. Lines that a power failure has cut or damaged are skipped.
    pub(super) fn append_file(&mut self, bytes: &[u8]) {
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let _ = self.append_line(line);
        }
    }

    fn append_line(&mut self, line: &[u8]) -> Option<()> {
        let mut fields = line.strip_suffix(b"\n")?.splitn(4, |byte| *byte == b' ');
        let mut word = || str::from_utf8(fields.next()?).ok();
        let time = SystemTime::from(word()?.parse::<Timestamp>().ok()?);
        let stream = word()?;
        let partial = word()? == "P";
        let bytes = fields.next()?;
        let text = String::from_utf8_lossy(bytes);

        if stream == EXIT {
            self.exit = Some(SavedExit { time, summary: text.into_owned() });
            return Some(());
        }
        let stream = [Stream::Stdout, Stream::Stderr].into_iter().find(|known| known.name() == stream)?;
        let seq = self.lines.len() as u64;
        if text.as_bytes() != bytes {
            self.originals.insert(seq, bytes.into());
        }
        self.lines.push(Line { seq, stream, time, text: text.into(), partial });
        Some(())
    }
}
