//! The emulator's control sockets, through which tests inspect and manipulate a machine.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Value, json};

use crate::board::{Board, until};

/// A line-based socket of the emulator.
pub(crate) struct Wire(BufReader<UnixStream>);

impl Wire {
    pub(crate) fn to(socket: &Path) -> Self {
        Self(BufReader::new(until("the emulator listens", || UnixStream::connect(socket).ok())))
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a response");
        line
    }

    pub(crate) fn tell(&mut self, line: &str) {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes()).expect("told");
    }
}

/// The emulator's QMP monitor.
pub(crate) struct Monitor(Wire);

impl Monitor {
    /// Powers a board on with a monitor, and connects to it.
    pub(crate) fn switch_on(board: &mut Board) -> Self {
        board.add("-qmp unix:monitor,server=on,wait=off");
        board.on();
        let mut monitor = Self(Wire::to(&board.workstation.path("monitor")));
        monitor.0.line();
        monitor.ask(&json!({"execute": "qmp_capabilities"}));
        monitor
    }

    pub(crate) fn ask(&mut self, question: &Value) -> Value {
        self.0.tell(&question.to_string());
        loop {
            let answer: Value = serde_json::from_str(&self.0.line()).expect("JSON");
            // All other messages are events.
            if answer.get("return").is_some() || answer.get("error").is_some() {
                return answer["return"].clone();
            }
        }
    }

    pub(crate) fn human(&mut self, line: &str) -> String {
        let question = json!({"execute": "human-monitor-command", "arguments": {"command-line": line}});
        self.ask(&question).as_str().expect("text").to_owned()
    }
}
