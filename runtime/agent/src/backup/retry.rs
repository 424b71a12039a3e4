//! Repeats disk operations, because many errors of a failing disk pass.

use std::io;
use std::time::Duration;

use husk_util::is_disk_fault;

/// The delays between the attempts at one operation.
const DELAYS: [Duration; 4] =
    [Duration::from_millis(10), Duration::from_millis(100), Duration::from_millis(500), Duration::from_secs(2)];
/// Maximum total delay for the operations that fail in the end. A disk may have thousands of bad sectors.
const MAX_WASTED: Duration = Duration::from_secs(20);

/// The retries of one backup or restore.
#[derive(Default)]
pub(super) struct Retries {
    wasted: Duration,
}

impl Retries {
    /// Runs an operation until it succeeds or the attempts are used up.
    pub(super) fn run<T>(&mut self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut failures = 0;
        loop {
            match operation() {
                Err(error) if self.pause(&error, failures) => failures += 1,
                result => return result,
            }
        }
    }

    /// Waits after an error that followed `failures` others. Returns whether to try again.
    pub(super) fn pause(&mut self, error: &io::Error, failures: usize) -> bool {
        let is_busy = matches!(error.kind(), io::ErrorKind::ResourceBusy | io::ErrorKind::Interrupted);
        if !is_busy && !is_disk_fault(error) {
            return false;
        }
        if self.wasted >= MAX_WASTED {
            return failures == 0;
        }

        match DELAYS.get(failures) {
            Some(delay) => std::thread::sleep(*delay),
            None => self.wasted += DELAYS.iter().sum::<Duration>(),
        }
        failures < DELAYS.len()
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_disk_faults_are_retried() {
        let succeeds = |wasted, errors: &[Errno]| {
            let mut errors = errors.iter();
            Retries { wasted }.run(|| errors.next().map_or(Ok(()), |error| Err((*error).into()))).is_ok()
        };

        assert!(succeeds(Duration::ZERO, &[Errno::IO; 2]));
        assert!(!succeeds(Duration::ZERO, &[Errno::NOENT]));
        assert!(succeeds(MAX_WASTED, &[Errno::IO]));
        assert!(!succeeds(MAX_WASTED, &[Errno::IO; 2]));
    }
}
