//! The interactive shell. It runs each line as it is entered, and an error aborts only that line.

use std::io::{IsTerminal, Write};

use super::{Flow, Outcome, Shell, parse};
use crate::stream::Stream;

/// Returns whether the shell's input is a terminal, as opposed to a file or a pipeline stage.
pub(super) fn stdin_is_terminal(shell: &Shell) -> bool {
    matches!(shell.fds.stream(0), Stream::Stdin) && std::io::stdin().is_terminal()
}

/// Runs lines until end of input or `exit`.
pub(super) fn run(shell: &mut Shell) -> Outcome {
    shell.is_interactive = true;
    // ^C interrupts the running command, not the shell.
    shell.run_text("trap : INT")?;
    let mut text = String::new();
    loop {
        prompt(shell, if text.is_empty() { ("PS1", "$ ") } else { ("PS2", "> ") });
        let line = match shell.fds.stream(0).read_line() {
            Ok(line) => line,
            Err(error) => return Err(shell.fatal(&format!("input: {error}"))),
        };
        // Consume the signals that arrived at the prompt, so that they do not interrupt the next command.
        shell.deliver_signals()?;
        text.push_str(&String::from_utf8_lossy(&line));
        let is_eof = line.is_empty();
        let outcome = match parse(&text) {
            Err(syntax_error) if syntax_error.is_incomplete && !is_eof => continue,
            Err(syntax_error) => Err(shell.fatal(&syntax_error.message)),
            Ok(program) => shell.run_parsed(&program),
        };
        text.clear();
        let status = match outcome {
            Ok(status) | Err(Flow::Abandon(status)) => status,
            Err(Flow::Break(_) | Flow::Continue(_)) => 0,
            Err(other) => return Err(other),
        };
        shell.status = status;
        if is_eof {
            return Ok(status);
        }
    }
}

fn prompt(shell: &mut Shell, (variable, default): (&str, &str)) {
    let text = shell.vars.value(variable).unwrap_or(default).to_owned();
    shell.flush();
    // Ignore write errors: nothing is reading the prompt.
    let _ = write!(shell.fds.stream(2), "{text}");
    let _ = shell.fds.stream(2).flush();
}
