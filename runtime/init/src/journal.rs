//! The board's persistent log: kernel warnings, init's messages, and the last output of each agent that exited.

use std::collections::VecDeque;
use std::fmt::{Display, Write as _};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use crate::stdio::err;
use crate::{DATA, clock};

/// File size in bytes at which the log is rotated. Also the maximum written per hour, to limit flash wear.
const SIZE: usize = 128 << 10;
const HOUR: Duration = Duration::from_secs(3600);
/// Maximum number of buffered bytes. Later lines are dropped, because the start of a flood is the most informative
/// part.
const MOST_WAITING: usize = 32 << 10;
/// Number of final lines that are kept of an agent's log.
const LAST_LINES: usize = 12;
/// `KERN_WARNING`. More severe levels have lower numbers.
const WARNING: u32 = 4;

static WAITING: Mutex<String> = Mutex::new(String::new());
static IS_REFUSED: AtomicBool = AtomicBool::new(false);

/// Returns the paths of the rotated file and of the current file.
pub(crate) fn files() -> [PathBuf; 2] {
    ["messages.old", "messages"].map(|name| Path::new(DATA).join(name))
}

/// Buffers a line for the next [`write()`].
pub(crate) fn note(who: &str, line: impl Display) {
    let mut waiting = WAITING.lock().unwrap_or_else(PoisonError::into_inner);
    if waiting.len() < MOST_WAITING {
        let _ = writeln!(waiting, "{:.0} {who}: {line}", jiff::Timestamp::now());
    }
}

/// Starts threads that collect kernel warnings since boot, flush the buffer, and record the time once per hour. Writing
/// has its own thread because an SD card may stall for longer than the watchdog timeout.
pub(crate) fn start() {
    thread::spawn(hear_kernel);
    thread::spawn(|| {
        loop {
            let (begun, mut written) = (Instant::now(), 0);
            while begun.elapsed() < HOUR {
                thread::sleep(Duration::from_secs(1));
                written += if written < SIZE { write() } else { 0 };
            }
            clock::keep();
        }
    });
}

/// Flushes the buffer to disk and returns the number of bytes that it held.
pub(crate) fn write() -> usize {
    let lines = mem::take(&mut *WAITING.lock().unwrap_or_else(PoisonError::into_inner));
    if !lines.is_empty() {
        let [old, new] = files();
        if fs::metadata(&new).is_ok_and(|file| file.len() > SIZE as u64) {
            let _ = fs::rename(&new, &old);
        }
        let file = File::options().create(true).append(true).open(&new);
        let written = file.and_then(|mut file| file.write_all(lines.as_bytes()).and_then(|()| file.sync_data()));
        // A full disk does not count: the agent reports that and frees space.
        let is_refused = written.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EROFS | libc::EIO)));
        // The cause may be a single bad block in this file. Rotating moves further lines to a new one.
        IS_REFUSED.store(is_refused && fs::rename(new, old).is_err(), Ordering::Relaxed);
    }
    lines.len()
}

/// Returns whether the kernel rejects writes to the data partition, as after an SD card error.
///
/// Only a write detects this on all kernels. Every kernel logs a warning when it happens, which causes such a write.
pub(crate) fn is_refused() -> bool {
    IS_REFUSED.load(Ordering::Relaxed)
}

/// Forwards an agent's log to the console and saves its last lines, which contain any panic message.
pub(crate) fn hear_agent(log: impl Read + Send + 'static) {
    thread::spawn(move || {
        let mut last = VecDeque::new();
        for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            err(&line);
            last.truncate(LAST_LINES - 1);
            last.push_front(line);
        }
        last.iter().rev().for_each(|line| note("agent", line));
    });
}

fn hear_kernel() -> io::Result<()> {
    let (mut kernel, mut record) = (File::open("/dev/kmsg")?, vec![0; 8192]);
    loop {
        match kernel.read(&mut record) {
            Ok(length) => {
                warning(&String::from_utf8_lossy(&record[..length])).into_iter().for_each(|text| note("kernel", text))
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
    fn only_kernel_warnings_and_errors_are_kept() {
        assert_eq!(warning("3,301,5140900,-;I/O error; dev vda\n SUBSYSTEM=block\n"), Some("I/O error; dev vda"));
        assert_eq!(warning("12,302,5140901,-;of a process\n"), Some("of a process"));
        assert_eq!(warning("6,303,5140902,-;mounted\n"), None);
    }
}
