//! The emulator's control sockets, through which tests inspect and manipulate a machine.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Value, json};

use crate::boards::board::{Board, until};

/// A line-based socket of the emulator.
pub(crate) struct LineSocket(BufReader<UnixStream>);

impl LineSocket {
    pub(crate) fn connect(socket: &Path) -> Self {
        Self(BufReader::new(until("the emulator listens", || UnixStream::connect(socket).ok())))
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a response");
        line
    }

    pub(crate) fn send(&mut self, line: &str) {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes()).expect("told");
    }
}

/// The emulator's QMP monitor.
pub(crate) struct Monitor(LineSocket);

impl Monitor {
    /// Powers a board on with a monitor, and connects to it.
    pub(crate) fn power_on_and_connect(board: &mut Board) -> Self {
        board.add_args("-qmp unix:monitor,server=on,wait=off");
        board.power_on();
        Self::connect(board)
    }

    /// Connects to the monitor of a board that has been powered on again.
    pub(crate) fn connect(board: &Board) -> Self {
        let mut monitor = Self(LineSocket::connect(&board.workstation.path("monitor")));
        monitor.0.line();
        monitor.execute(&json!({"execute": "qmp_capabilities"}));
        monitor
    }

    pub(crate) fn execute(&mut self, request: &Value) -> Value {
        self.0.send(&request.to_string());
        loop {
            let response: Value = serde_json::from_str(&self.0.line()).expect("JSON");
            // All other messages are events.
            if response.get("return").is_some() || response.get("error").is_some() {
                return response["return"].clone();
            }
        }
    }

    /// Runs a command of QEMU's human monitor (HMP) and returns its output.
    pub(crate) fn execute_hmp(&mut self, line: &str) -> String {
        let request = json!({"execute": "human-monitor-command", "arguments": {"command-line": line}});
        self.execute(&request).as_str().expect("text").to_owned()
    }
}
