//! The board's persistent log: kernel warnings, init's messages, failures of pods, and the last output of each agent
//! that exited.

pub(crate) mod logging;
mod screen;
pub(crate) mod stdio;
pub(crate) mod terminals;

use std::collections::VecDeque;
use std::fmt::{Display, Write as _};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use husk_node::host::storage::PROBLEM_FILE;

use self::logging::Change;
pub(crate) use self::logging::{log, problem};
use self::stdio::err;
use crate::paths::DATA;

/// File size in bytes at which the log is rotated. Also the maximum written per hour, to limit flash wear.
pub(crate) const MAX_FILE_SIZE: usize = 128 << 10;
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
/// Maximum number of buffered bytes. Later lines are dropped, because the start of a flood is the most informative
/// part.
const MAX_BUFFERED: usize = 32 << 10;
/// Number of final lines that are kept of an agent's log.
const LAST_LINES: usize = 12;
/// Maximum number of the agent's lines about failed pods that are saved per hour.
const MAX_FAILURES: u32 = 12;
/// `KERN_WARNING`. More severe levels have lower numbers.
const WARNING: u32 = 4;

static BUFFER: Mutex<String> = Mutex::new(String::new());
static IS_UNWRITABLE: AtomicBool = AtomicBool::new(false);

/// Returns the paths of the rotated file and of the current file.
pub(crate) fn files() -> [PathBuf; 2] {
    ["messages.old", "messages"].map(|name| Path::new(DATA).join(name))
}

/// Buffers a line for the next [`write()`].
pub(crate) fn append(source: &str, line: impl Display) {
    let mut buffer = BUFFER.lock().unwrap_or_else(PoisonError::into_inner);
    if buffer.len() < MAX_BUFFERED {
        let _ = writeln!(buffer, "{:.0} {source}: {line}", jiff::Timestamp::now());
    }
}

/// Flushes the buffer to disk and returns the number of bytes that it held.
pub(crate) fn write() -> usize {
    let lines = mem::take(&mut *BUFFER.lock().unwrap_or_else(PoisonError::into_inner));
    if !lines.is_empty() {
        let [old, new] = files();
        if fs::metadata(&new).is_ok_and(|file| file.len() > MAX_FILE_SIZE as u64) {
            let _ = fs::rename(&new, &old);
        }
        let file = File::options().create(true).append(true).open(&new);
        let written = file.and_then(|mut file| file.write_all(lines.as_bytes()).and_then(|()| file.sync_data()));
        // A full disk does not count: the agent reports that and frees space.
        let is_unwritable = written.is_err_and(|error| husk_util::is_disk_fault(&error));
        // The cause may be a single bad block in this file. Rotating moves further lines to a new one.
        let is_unwritable = is_unwritable && fs::rename(new, old).is_err();
        if IS_UNWRITABLE.swap(is_unwritable, Ordering::Relaxed) != is_unwritable {
            publish_problem(is_unwritable.then_some("the data partition is read-only after an error"));
        }
    }
    lines.len()
}

/// Returns whether the kernel rejects writes to the data partition, as after an SD card error.
///
/// Only a write detects this on all kernels. Every kernel logs a warning when it happens, which causes such a write.
pub(crate) fn is_unwritable() -> bool {
    IS_UNWRITABLE.load(Ordering::Relaxed)
}

/// Publishes why changes are not saved, for the Node's conditions and the status page. `None` means that they are.
pub(crate) fn publish_problem(message: Option<&str>) {
    let _ = message.map_or_else(|| fs::remove_file(PROBLEM_FILE), |message| fs::write(PROBLEM_FILE, message));
    Change::Likely.signal();
}

/// Forwards an agent's log to the console. Saves its lines about failed pods, and its last lines, which contain any
/// panic message.
pub(crate) fn forward_agent_log(log: impl Read + Send + 'static) {
    thread::spawn(move || {
        let (mut last_lines, mut failures) = (VecDeque::new(), Failures { since: Instant::now(), count: 0 });
        for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            err(&line);
            Change::Possible.signal();
            if failures.admit(&line, Instant::now()) {
                append("agent", line);
                continue;
            }
            last_lines.truncate(LAST_LINES - 1);
            last_lines.push_front(line);
        }
        last_lines.iter().rev().for_each(|line| append("agent", line));
    });
}

/// The number of lines about failed pods that were saved in the current hour.
struct Failures {
    since: Instant,
    count: u32,
}

impl Failures {
    /// Returns whether a line of the agent's log reports a failure and is within the hourly limit.
    fn admit(&mut self, line: &str, now: Instant) -> bool {
        if now.duration_since(self.since) >= HOUR {
            *self = Self { since: now, count: 0 };
        }
        let is_admitted =
            self.count < MAX_FAILURES && (line.contains("container failed") || line.contains("pod failed"));
        self.count += u32::from(is_admitted);
        is_admitted
    }
}

pub(crate) fn collect_kernel_warnings() -> io::Result<()> {
    let (mut kernel, mut record) = (File::open("/dev/kmsg")?, vec![0; 8192]);
    loop {
        match kernel.read(&mut record) {
            Ok(length) => {
                warning(&String::from_utf8_lossy(&record[..length])).into_iter().for_each(|text| append("kernel", text))
            }
            // Records were overwritten before they were read.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the text of a `/dev/kmsg` record (`priority,number,time,flags;text`) if it is a warning or more severe.
fn warning(record: &str) -> Option<&str> {
    let (head, text) = record.split_once(';')?;
    let priority: u32 = head.split(',').next()?.parse().ok()?;
    text.lines().next().filter(|_| priority % 8 <= WARNING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_saved_within_an_hourly_limit() {
        let (start, line) = (Instant::now(), "WARN container failed pod=\"web\"");
        let mut failures = Failures { since: start, count: 0 };
        assert!(!failures.admit("INFO ready", start));
        assert_eq!((0..100).filter(|_| failures.admit(line, start)).count(), MAX_FAILURES as usize);
        assert!(failures.admit(line, start + HOUR));
    }

    #[test]
    fn only_kernel_warnings_and_errors_are_kept() {
        assert_eq!(warning("3,301,5140900,-;I/O error; dev vda\n SUBSYSTEM=block\n"), Some("I/O error; dev vda"));
        assert_eq!(warning("12,302,5140901,-;of a process\n"), Some("of a process"));
        assert_eq!(warning("6,303,5140902,-;mounted\n"), None);
    }
}
