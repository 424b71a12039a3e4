//! Console output that ignores write errors. `println!` would panic on them, and a panic of process 1 stops the kernel.

use std::fmt::Display;
use std::io::{self, Write};

use super::terminals;

/// Writes a line to the console, or to standard output in a child process.
pub(crate) fn out(line: impl Display) {
    write(&mut io::stdout(), &line);
}

/// Writes a line to the console, or to standard error in a child process.
pub(crate) fn err(line: impl Display) {
    write(&mut io::stderr(), &line);
}

fn write(stream: &mut dyn Write, line: &dyn Display) {
    let line = format!("{line}\n");
    match terminals::get() {
        Some(terminals) => terminals.write(line.as_bytes()),
        None => drop(stream.write_all(line.as_bytes())),
    }
}
