//! The bounded log of a container: the last lines of its output, with stream and time.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use husk_release::WorkReport;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::pipe::Pipe;
use super::work_report::{ReportLine, ReportLines};

/// Burst allowance of the rate limit, as a duration at the configured rate.
const BURST: Duration = Duration::from_secs(1);
/// Time for which a list of duties waits for the line with their counts, so that the two are read as one report.
const COUNTS_TIMEOUT: Duration = Duration::from_millis(250);
/// Bytes that the allocation of a line needs besides its text.
const ALLOCATION_OVERHEAD: usize = 32;

/// A guest's stdout or stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Stream {
    /// Returns `stdout` or `stderr`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Limits of a log. The oldest lines are dropped first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Maximum number of bytes of text retained.
    pub max_bytes: usize,
    /// Maximum number of lines retained.
    pub max_lines: usize,
    /// Maximum line length in bytes. Longer lines are split, and all parts but the last are marked `partial`.
    pub max_line: usize,
    /// Rate limit in bytes per second. A guest that writes faster is blocked.
    pub rate: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { max_bytes: 256 * 1024, max_lines: 4096, max_line: 16 * 1024, rate: 8 << 20 }
    }
}

/// A line of output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Sequence number, starting at 0.
    pub seq: u64,
    /// The stream that the line was written to.
    pub stream: Stream,
    /// Time at which its first byte was written.
    pub time: SystemTime,
    /// The text without its line feed. Invalid UTF-8 is replaced by U+FFFD.
    pub text: Arc<str>,
    /// Whether the line has no line feed, because it was split for length or its writer exited in the middle of it.
    pub partial: bool,
}

/// A [`Line`] with the bytes that the guest wrote, which need not be UTF-8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawLine {
    /// Sequence number, starting at 0.
    pub seq: u64,
    /// The stream that the line was written to.
    pub stream: Stream,
    /// Time at which its first byte was written.
    pub time: SystemTime,
    /// The content without its line feed.
    pub text: Arc<[u8]>,
    /// Whether the line has no line feed.
    pub partial: bool,
}

impl From<&RawLine> for Line {
    fn from(&RawLine { seq, stream, time, ref text, partial }: &RawLine) -> Self {
        Self { seq, stream, time, text: String::from_utf8_lossy(text).into(), partial }
    }
}

/// Like [`Log::lines`], with the original bytes.
pub fn raw_lines(log: &Log) -> Vec<RawLine> {
    log.ring().lines.iter().cloned().collect()
}

/// Returns the retained lines with these sequence numbers, back to the first one for which `is_first` is true. It is
/// called for the newest line first.
pub fn last_raw_lines(log: &Log, numbers: Range<u64>, is_first: &mut dyn FnMut(&RawLine) -> bool) -> Vec<RawLine> {
    let ring = log.ring();
    let position = |seq: u64| ring.lines.partition_point(|line| line.seq < seq);
    let end = position(numbers.end);
    let start = position(numbers.start).min(end);

    let first = ring.lines.range(start..end).rposition(is_first).unwrap_or(0);
    ring.lines.range(start + first..end).cloned().collect()
}

/// Like [`Follower::next`], with the original bytes.
pub async fn next_raw_line(follower: &mut Follower) -> Option<RawLine> {
    follower.next_raw().await
}

/// A container log. Clones refer to the same log.
#[derive(Clone, Debug)]
pub struct Log(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    config: LogConfig,
    ring: Mutex<Ring>,
    /// Wakes the followers when a line is added or the log is closed.
    grown: Notify,
    /// Wakes the reader of work reports.
    reported: Notify,
}

#[derive(Debug, Default)]
struct Ring {
    lines: VecDeque<RawLine>,
    /// Bytes retained per stream.
    bytes: [usize; 2],
    /// Time by which all output so far would have been written at the configured rate.
    caught_up: Option<Instant>,
    /// Sequence number of the next line.
    next: u64,
    /// The unterminated line of each stream.
    pending: [PendingLine; 2],
    closed: bool,
    /// The latest lines that are work reports.
    reports: Option<Box<ReportLines>>,
    /// The destination of a copy of each line.
    pipe: Option<Arc<Pipe>>,
}

/// An unterminated line.
#[derive(Debug, Default)]
struct PendingLine {
    bytes: Vec<u8>,
    /// Time at which the line's first byte was written.
    since: Option<SystemTime>,
}

impl Default for Log {
    fn default() -> Self {
        Self::new(LogConfig::default())
    }
}

impl Log {
    /// Creates an empty log.
    pub fn new(config: LogConfig) -> Self {
        let config = LogConfig { max_lines: config.max_lines.max(1), max_line: config.max_line.max(4), ..config };
        Self(Arc::new(Shared { config, ring: Mutex::default(), grown: Notify::new(), reported: Notify::new() }))
    }

    /// Appends output without blocking. If the log is full, the oldest lines are dropped.
    pub fn write(&self, stream: Stream, bytes: &[u8]) {
        let now = SystemTime::now();
        let mut ring = self.ring();
        let cost = Duration::from_nanos((bytes.len() as u64).saturating_mul(1_000_000_000) / self.0.config.rate.max(1));
        ring.caught_up = ring.caught_up.max(Some(Instant::now())).map(|from| from + cost);
        let before = ring.next;
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, ended) = piece.strip_suffix(b"\n").map_or((piece, false), |text| (text, true));
            ring.append(&self.0.config, stream, text, now);
            if ended {
                ring.finish(&self.0.config, stream, false);
            }
        }
        let next = ring.next;
        let has_report = ring.reports.as_ref().is_some_and(|reports| reports.has_line_from(before));
        drop(ring);
        if has_report {
            self.0.reported.notify_waiters();
        }
        if next != before {
            self.0.grown.notify_waiters();
        }
    }

    /// Waits for an unread work report from the line `first` on, and returns the latest one.
    pub async fn next_work_report(&self, first: u64) -> WorkReport {
        let mut deadline = None;
        loop {
            let reported = self.0.reported.notified();
            if let Some(reports) = &mut self.ring().reports {
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    reports.stop_awaiting_counts();
                }
                if let Some(report) = reports.take(first) {
                    return report;
                }
                deadline = reports.awaits_counts().then(|| deadline.unwrap_or(Instant::now() + COUNTS_TIMEOUT));
            }

            match deadline {
                // Boxed, because the future of each running container would otherwise have room for the timer.
                Some(deadline) => _ = Box::pin(tokio::time::timeout_at(deadline, reported)).await,
                None => reported.await,
            }
        }
    }

    /// Returns the time until which the rate limit blocks the guest, if it does (RES-06).
    pub(crate) fn pause_until(&self) -> Option<Instant> {
        self.ring().caught_up?.checked_sub(BURST).filter(|until| *until > Instant::now())
    }

    /// Returns the pipe to the log's lossless reader, if it has one.
    pub(crate) fn pipe(&self) -> Option<Arc<Pipe>> {
        self.ring().pipe.clone()
    }

    pub(super) fn set_pipe(&self, pipe: Arc<Pipe>) {
        self.ring().pipe = Some(pipe);
    }

    /// Returns the number of bytes retained for a stream.
    pub(crate) fn bytes(&self, stream: Stream) -> usize {
        self.ring().bytes[stream as usize]
    }

    /// Terminates the unterminated lines, so that a message of the engine starts on a new one.
    pub(crate) fn end_lines(&self) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let is_unterminated = self.ring().pending[stream as usize].since.is_some();
            if is_unterminated {
                self.write(stream, b"\n");
            }
        }
    }

    /// Emits unterminated lines as partial ones, after their writer has exited.
    pub(crate) fn flush(&self) {
        let mut ring = self.ring();
        for stream in [Stream::Stdout, Stream::Stderr] {
            if ring.pending[stream as usize].since.is_some() {
                ring.finish(&self.0.config, stream, true);
            }
        }
        drop(ring);
        self.0.grown.notify_waiters();
    }

    /// Closes the log, so that followers finish once they have read every line. A later write reopens it.
    pub fn close(&self) {
        self.flush();
        self.ring().closed = true;
        self.0.grown.notify_waiters();
    }

    /// Returns the retained lines, oldest first.
    pub fn lines(&self) -> Vec<Line> {
        raw_lines(self).iter().map(Line::from).collect()
    }

    /// Returns the memory that the retained lines occupy, in bytes.
    pub fn memory(&self) -> u64 {
        let ring = self.ring();
        let overhead = ring.lines.capacity() * size_of::<RawLine>() + ring.lines.len() * ALLOCATION_OVERHEAD;
        (ring.bytes.iter().sum::<usize>() + overhead) as u64
    }

    /// Drops the oldest lines, until at most `bytes` of text and line feeds remain.
    pub fn truncate(&self, bytes: usize) {
        self.truncate_before(u64::MAX, bytes);
    }

    /// Like [`truncate`](Self::truncate), but keeps all lines from the sequence number `end` on.
    pub fn truncate_before(&self, end: u64, bytes: usize) {
        let mut ring = self.ring();
        while ring.bytes.iter().sum::<usize>() + ring.lines.len() > bytes
            && ring.lines.front().is_some_and(|line| line.seq < end)
        {
            ring.drop_oldest();
        }
        ring.lines.shrink_to_fit();
    }

    /// Returns the number of lines ever written, which is the next sequence number.
    pub fn written(&self) -> u64 {
        self.ring().next
    }

    /// Returns the number of lines dropped to make room for newer ones.
    pub fn dropped(&self) -> u64 {
        let ring = self.ring();
        ring.next - ring.lines.len() as u64
    }

    /// Follows the log from its oldest line.
    pub fn follow(&self) -> Follower {
        self.follow_from(0)
    }

    /// Follows the log from the line with sequence number `next`.
    pub fn follow_from(&self, next: u64) -> Follower {
        Follower { log: self.clone(), next, missed: 0 }
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.0.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ring {
    fn append(&mut self, config: &LogConfig, stream: Stream, mut text: &[u8], now: SystemTime) {
        self.closed = false;
        loop {
            let pending = &mut self.pending[stream as usize];
            pending.since.get_or_insert(now);
            let room = config.max_line - pending.bytes.len();
            if text.len() <= room {
                pending.bytes.extend_from_slice(text);
                return;
            }
            let (fits, rest) = text.split_at(room);
            pending.bytes.extend_from_slice(fits);
            text = rest;
            let tail = pending.bytes.split_off(end_of_last_character(&pending.bytes));
            self.finish(config, stream, true);
            let pending = &mut self.pending[stream as usize];
            pending.bytes = tail;
        }
    }

    fn finish(&mut self, config: &LogConfig, stream: Stream, partial: bool) {
        let pending = std::mem::take(&mut self.pending[stream as usize]);
        let text: Arc<[u8]> = pending.bytes.into();
        self.bytes[stream as usize] += text.len();
        let time = pending.since.unwrap_or_else(SystemTime::now);
        if ReportLines::accepts(&text) {
            self.reports.get_or_insert_default().push(ReportLine { seq: self.next, text: text.clone(), partial });
        }

        let line = RawLine { seq: self.next, stream, time, text, partial };
        if let Some(pipe) = &self.pipe {
            pipe.push(&line);
        }

        self.lines.push_back(line);
        self.next += 1;
        while self.lines.len() > config.max_lines
            || (self.bytes.iter().sum::<usize>() > config.max_bytes && self.lines.len() > 1)
        {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.lines.pop_front() {
            self.bytes[oldest.stream as usize] -= oldest.text.len();
        }
    }
}

/// Returns the position at which to split `bytes` without cutting a trailing UTF-8 character.
fn end_of_last_character(bytes: &[u8]) -> usize {
    match std::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() && error.valid_up_to() > 0 => error.valid_up_to(),
        _ => bytes.len(),
    }
}

/// Reads a log line by line and waits for more.
#[derive(Debug)]
pub struct Follower {
    log: Log,
    next: u64,
    missed: u64,
}

impl Follower {
    /// Returns the next line, or `None` once the log is closed and fully read. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Line> {
        self.next_raw().await.as_ref().map(Line::from)
    }

    async fn next_raw(&mut self) -> Option<RawLine> {
        loop {
            // The future is notified from its creation on, so no line is missed after the check.
            let grown = self.log.0.grown.notified();
            {
                let ring = self.log.ring();
                let oldest = ring.next - ring.lines.len() as u64;
                self.missed += oldest.saturating_sub(self.next);
                self.next = self.next.max(oldest);
                if let Some(line) = ring.lines.get((self.next - oldest) as usize) {
                    self.next += 1;
                    return Some(line.clone());
                }
                if ring.closed {
                    return None;
                }
            }
            grown.await;
        }
    }

    /// Returns the number of lines that were dropped before they could be read.
    pub fn missed(&self) -> u64 {
        self.missed
    }
}
