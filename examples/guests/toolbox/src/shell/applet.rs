//! Starts applets, which share the shell's stack.
//!
//! Most applets cannot be suspended. While one waits, the other tasks run on top of it. If one of those then started
//! an applet that waits for the output of the first, neither could continue. An applet that may read a pipe therefore
//! starts only if no other applet is waiting, or if the pipe already holds all its input.

use std::io::Write;

use super::pipe::{Pipe, Reader};
use super::process::{self, PIPE, RunningApplet};
use super::scheduler::boxed;
use super::{Flow, Outcome, Shell, bytes, filter, program_name, scheduler};
use crate::applets;
use crate::stream::Stream;

/// The applets that never read their standard input.
#[rustfmt::skip]
const IGNORE_INPUT: [&str; 37] = [
    "[", "basename", "chgrp", "chmod", "chown", "cp", "date", "df", "dirname", "du", "echo", "expr", "false", "find",
    "hostname", "id", "kill", "ln", "ls", "mkdir", "mktemp", "mv", "nslookup", "printenv", "printf", "pwd", "readlink",
    "realpath", "rm", "rmdir", "seq", "stat", "test", "touch", "true", "wget", "which",
];
/// The applets that print nothing before their input ends, so that an earlier start would only occupy the stack.
const NEED_ALL_INPUT: [&str; 7] = ["md5sum", "sha1sum", "sha256sum", "sha512sum", "sort", "tac", "wc"];
/// The files that never end.
const ENDLESS_FILES: [&str; 3] = ["/dev/urandom", "/dev/random", "/dev/zero"];

impl Shell {
    pub(super) async fn run_applet(&mut self, args: &[String]) -> Outcome {
        let name = program_name(&args[0]);
        if applets::waiting::can_wait(name, args) {
            return Ok(boxed(|| applets::waiting::run(self, args)).await);
        }
        if let Stream::PipeWriter(output) = self.fds.stream(1) {
            output.0.is_endless.set(self.has_endless_output(name, args));
        }
        if let Stream::PipeReader(input) = self.fds.stream(0)
            && !input.0.is_closed.get()
            && may_read_input(name, args)
        {
            if filter::is_filter(name, args) {
                return Ok(boxed(|| self.run_filter(args, &input.0)).await);
            }
            if let Err(status) = boxed(|| self.wait_for_turn(name, args, &input.0)).await {
                return Ok(status);
            }
        }
        match name {
            // In other shells these are builtins, so a closed pipe ends the shell.
            "echo" | "printf" => self.print_applet(args),
            _ => Ok(self.call_applet(args)),
        }
    }

    /// Runs an applet to its end and returns its status.
    pub(super) fn call_applet(&mut self, args: &[String]) -> i32 {
        let Some(applet) = applets::find(program_name(&args[0])) else { return 127 };
        let outer = process::replace_applet(Some(RunningApplet::new(&self.process)));
        let status = applets::run(applet, self, args);
        process::replace_applet(outer);
        self.process.fatal_signal().map_or(status, |signal| 128 + signal)
    }

    /// Runs `echo` or `printf`.
    fn print_applet(&mut self, args: &[String]) -> Outcome {
        if let [name, option, target, rest @ ..] = args
            && name == "printf"
            && option == "-v"
        {
            let (status, output) = self.capture_applet(&[&args[..1], rest].concat());
            return self.assign(target, bytes::decode(&output)).map(|()| status);
        }
        if args.iter().any(|arg| bytes::has_escapes(arg)) {
            let (status, output) = self.capture_applet(args);
            return Ok(status.max(self.write_output(&output)?));
        }
        match self.call_applet(args) {
            applets::CLOSED => self.broken_pipe(),
            status => Ok(status),
        }
    }

    /// Writes the output of a builtin and returns its status.
    pub(super) fn write_output(&self, output: &[u8]) -> Outcome {
        match self.fds.stream(1).write_all(&bytes::encode(output)) {
            Ok(()) => Ok(0),
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => self.broken_pipe(),
            Err(error) => {
                self.print_error(&format!("write error: {}", super::strerror(&error)));
                Ok(1)
            }
        }
    }

    fn broken_pipe(&self) -> Outcome {
        self.process.send(PIPE);
        self.process.fatal_signal().map_or(Ok(1), |signal| Err(Flow::Exit(128 + signal)))
    }

    /// Returns whether the output of an applet cannot end, because it repeats a text or copies an endless input.
    fn has_endless_output(&self, name: &str, args: &[String]) -> bool {
        let has_limit = match name {
            "head" => true,
            "dd" => args.iter().any(|arg| arg.starts_with("count=")),
            "od" | "hexdump" | "xxd" => args.iter().any(|arg| arg.starts_with('-') && arg.contains(['N', 'n', 'l'])),
            _ => false,
        };
        let is_input_endless = match self.fds.stream(0) {
            Stream::PipeReader(input) => input.0.is_endless.get(),
            Stream::Input(file) => self.special.endless_input.as_ptr() == std::rc::Rc::as_ptr(&file),
            _ => false,
        };
        let names_endless_file = args.iter().any(|arg| is_endless_file(arg.trim_start_matches("if=")));
        name == "yes" || !has_limit && (names_endless_file || is_input_endless && may_read_input(name, args))
    }

    /// Waits until an applet can read a pipe without a deadlock.
    async fn wait_for_turn(&self, name: &str, args: &[String], input: &Pipe) -> Result<(), i32> {
        let amount = if name == "head" { filter::head_amount(args) } else { None };
        let may_start = || !NEED_ALL_INPUT.contains(&name) && !scheduler::is_nested() && amount.is_none();
        let has_amount = || amount.is_some_and(|amount| amount.is_in(&input.bytes.borrow()));
        let state = if amount.is_some() { Reader::AwaitsAmount } else { Reader::AwaitsEnd };
        self.wait_for_input(input, state, &|| may_start() || has_amount()).await
    }

    /// Waits until a pipe is closed or a condition holds. Meanwhile the pipe accepts more than its capacity.
    pub(super) async fn wait_for_input(
        &self,
        input: &Pipe,
        state: Reader,
        is_ready: &dyn Fn() -> bool,
    ) -> Result<(), i32> {
        input.reader.set(state);
        let waited = self.wait_for_io(&mut || input.is_closed.get() || is_ready()).await;
        input.reader.set(Reader::Running);
        waited
    }
}

pub(super) fn is_endless_file(path: &str) -> bool {
    ENDLESS_FILES.contains(&path)
}

fn may_read_input(name: &str, args: &[String]) -> bool {
    let is_input = |arg: &String| arg == "-" || arg.ends_with("@-") || arg.ends_with("/dev/stdin");
    match name {
        "curl" => args.iter().any(is_input),
        _ if IGNORE_INPUT.contains(&name) => false,
        _ => args.iter().any(is_input) || !filter::has_file_operand(name, args),
    }
}
