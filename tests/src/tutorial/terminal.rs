//! A program that reads typed lines, and whose output is kept in a file.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use husk_test_support::wait::Wait;

/// Timeout for one wait. It suffices for an emulated board on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(400);
/// Timeout for a stage of a program's start, which can be a build that takes minutes of CPU time.
const STAGE_TIMEOUT: Duration = Duration::from_secs(900);

/// A running program. Dropping it kills the program and its children.
pub(super) struct Terminal {
    program: Child,
    log: PathBuf,
}

impl Terminal {
    /// Starts a program in a process group of its own.
    pub(super) fn start(mut command: Command, log: PathBuf) -> Self {
        let file = File::create(&log).expect("a file");
        command.stdin(Stdio::piped()).stdout(file.try_clone().expect("a descriptor")).stderr(file);
        Self { program: command.process_group(0).spawn().expect("the program starts"), log }
    }

    /// Types a line, and returns the offset at which the output that follows it starts.
    pub(super) fn type_line(&mut self, line: &str) -> usize {
        let offset = self.output().len();
        writeln!(self.program.stdin.as_mut().expect("a pipe"), "{line}").expect("typed");
        offset
    }

    /// Waits until the output from `offset` on contains `text`, and returns that output.
    pub(super) fn wait_for(&mut self, offset: usize, text: &str) -> String {
        self.wait_for_within(TIMEOUT, offset, text)
    }

    /// Waits until the program has printed `text` while it starts.
    pub(super) fn wait_for_stage(&mut self, text: &str) {
        self.wait_for_within(STAGE_TIMEOUT, 0, text);
    }

    fn wait_for_within(&mut self, timeout: Duration, offset: usize, text: &str) -> String {
        wait(timeout, text, || {
            let status = self.program.try_wait().expect("a child");
            let output = String::from_utf8_lossy(&self.output()[offset..]).into_owned();
            assert!(output.contains(text) || status.is_none(), "the program has exited ({status:?}):\n{output}");
            output.contains(text).then_some(output)
        })
    }

    /// Waits until the program has exited successfully.
    pub(super) fn wait_for_success(&mut self) {
        let status = wait(TIMEOUT, "the exit", || self.program.try_wait().expect("a child"));
        assert!(status.success(), "{status}");
    }

    fn output(&self) -> Vec<u8> {
        fs::read(&self.log).expect("the log is readable")
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let kill = format!("kill -s KILL -- -{}", self.program.id());
        // The group is empty if the program has exited by itself.
        let _ = Command::new("sh").args(["-c", &kill]).stderr(Stdio::null()).status();
        let _ = self.program.wait();
    }
}

fn wait<T>(timeout: Duration, what: &str, poll: impl FnMut() -> Option<T>) -> T {
    Wait::DEFAULT.timeout(timeout).until(what, poll)
}
