//! Runs this binary as a child process for any work that may fail, because PID 1 must never exit.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::journal::log;
use crate::paths::DATA;

/// Returns a command that runs this binary with `args`. It does not inherit the console's input.
pub(crate) fn husk(args: &[&str]) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.args(args).stdin(Stdio::null());
    command
}

/// Like `husk`, but adds the board's data directory and configuration file.
pub(crate) fn husk_with_config(args: &[&str], config: &Path) -> Command {
    let mut command = husk(args);
    command.arg("--data-dir").arg(Path::new(DATA).join("husk"));
    if config.is_file() {
        command.arg("--config").arg(config);
    }
    command
}

/// Runs a command and waits for it. Its exit status is not returned, because PID 1 reaps all children and may reap this
/// one first.
pub(crate) fn run(command: &mut Command) {
    let _ = start(command).map(|mut child| child.wait());
}

/// Like [`run`], and returns whether the command has written to its standard output, which still reaches the console.
pub(crate) fn run_for_output(command: &mut Command) -> bool {
    let Some(mut child) = start(command.stdout(Stdio::piped())) else { return false };
    let lines = child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines().map_while(Result::ok));
    let count = lines.inspect(|line| drop(writeln!(io::stdout(), "{line}"))).count();

    let _ = child.wait();
    count > 0
}

/// Spawns a command. Logs the error if that fails.
pub(crate) fn start(command: &mut Command) -> Option<Child> {
    command.spawn().inspect_err(|error| log(format_args!("{command:?}: cannot start: {error}"))).ok()
}
