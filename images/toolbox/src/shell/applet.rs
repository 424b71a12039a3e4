//! Starts applets, which share the shell's stack.
//!
//! Most applets cannot be suspended. While one waits, the other tasks run on top of it. If one of those then started
//! an applet that waits for the output of the first, neither could continue. An applet that may read a pipe therefore
//! starts only if no other applet is waiting, or if the pipe already holds all its input.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::Write;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::pipe::{CAPACITY, Pipe, Reader};
use super::process::{self, PIPE, RunningApplet};
use super::scheduler::{Boxed, boxed};
use super::{Flow, Outcome, Shell, bytes, filter, program_name, scheduler};
use crate::shell::stream::Stream;

/// The applets that never read their standard input.
#[rustfmt::skip]
const IGNORE_INPUT: [&str; 36] = [
    "[", "basename", "chgrp", "chmod", "chown", "date", "df", "dig", "dirname", "du", "echo", "expr", "false", "find",
    "getent", "hostname", "id", "kill", "ln", "ls", "mkdir", "mktemp", "nslookup", "printenv", "printf", "pwd", "readlink",
    "realpath", "rmdir", "seq", "stat", "test", "touch", "true", "wget", "which",
];
/// The applets that print nothing before their input ends, so that an early start would usually only occupy the stack.
const NEED_ALL_INPUT: [&str; 7] = ["md5sum", "sha1sum", "sha256sum", "sha512sum", "sort", "tac", "wc"];
/// The files that never end.
const ENDLESS_FILES: [&str; 3] = ["/dev/urandom", "/dev/random", "/dev/zero"];
/// Time after which an applet that cannot start prints a warning.
const STALL_WARNING_DELAY: Duration = Duration::from_secs(5);

thread_local! {
    /// Whether an applet on the stack reads a pipe, and may therefore never return.
    static IS_READING_PIPE: Cell<bool> = const { Cell::new(false) };
}

/// Exit status of a process that `SIGPIPE` killed for writing to a pipe without a reader.
pub(crate) const CLOSED: i32 = 141;

/// The applets that a shell can run. They are passed in, because they use the shell themselves.
#[derive(Clone, Copy)]
pub(crate) struct Applets {
    /// Returns whether an applet has this name.
    pub(crate) contains: fn(&str) -> bool,
    /// Runs an applet to its end, and returns its exit status.
    pub(crate) run: fn(&mut Shell, &[String]) -> i32,
    /// Starts an applet that can be suspended.
    pub(crate) start: for<'a> fn(&'a mut Shell, &'a [String]) -> Boxed<'a, i32>,
}

impl Default for Applets {
    /// Returns the empty set.
    fn default() -> Self {
        Self { contains: |_| false, run: |_, _| 127, start: |_, _| Box::pin(std::future::ready(127)) }
    }
}

impl Shell {
    pub(super) async fn run_applet(&mut self, args: &[String]) -> Outcome {
        let name = program_name(&args[0]);
        if can_wait(self, name, args) {
            return Ok((self.applets.start)(self, args).await);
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
            if can_wait_for_records(name, args) {
                return Ok(boxed(|| self.run_suspendable(args)).await);
            }
            if let Err(status) = boxed(|| self.wait_for_turn(name, args, &input.0)).await {
                return Ok(status);
            }
            let outer = IS_READING_PIPE.replace(IS_READING_PIPE.get() || !input.0.is_closed.get());
            let status = self.call_applet(args);
            IS_READING_PIPE.set(outer);
            return Ok(status);
        }
        match name {
            // In other shells these are builtins, so a closed pipe ends the shell.
            "echo" | "printf" => self.print_applet(args),
            _ => Ok(self.call_applet(args)),
        }
    }

    /// Runs an applet to its end and returns its status.
    pub(super) fn call_applet(&mut self, args: &[String]) -> i32 {
        let outer = process::replace_applet(Some(RunningApplet::new(&self.process)));
        let status = (self.applets.run)(self, args);
        process::replace_applet(outer);
        self.process.fatal_signal().map_or(status, |signal| 128 + signal)
    }

    /// Runs an applet that yields while it waits for a pipe. Between those waits it counts as any other applet.
    async fn run_suspendable(&mut self, args: &[String]) -> i32 {
        let process = Rc::clone(&self.process);
        let mut applet = Some(RunningApplet::new(&process));
        let mut run = (self.applets.start)(self, args);
        let status = poll_fn(|context| {
            let outer = process::replace_applet(applet.take());
            let poll = run.as_mut().poll(context);
            applet = process::replace_applet(outer);
            poll
        })
        .await;
        process.fatal_signal().map_or(status, |signal| 128 + signal)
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
            CLOSED => self.broken_pipe(),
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
            Stream::Input(file) => self.special.endless_input.as_ptr() == Rc::as_ptr(&file),
            _ => false,
        };
        let names_endless_file = args.iter().any(|arg| is_endless_file(arg.trim_start_matches("if=")));
        name == "yes" || !has_limit && (names_endless_file || is_input_endless && may_read_input(name, args))
    }

    /// Waits until an applet can read a pipe without a deadlock.
    async fn wait_for_turn(&self, name: &str, args: &[String], input: &Pipe) -> Result<(), i32> {
        let amount = if name == "head" { filter::head_amount(args) } else { None };
        let needs_all = NEED_ALL_INPUT.contains(&name);
        // An applet that needs all input still starts early if the input would otherwise pile up in memory.
        let is_due = || amount.is_none() && (!needs_all || input.bytes.borrow().len() >= CAPACITY);
        let is_ready =
            || is_due() && !scheduler::is_nested() || amount.is_some_and(|amount| amount.is_in(&input.bytes.borrow()));
        let state = if amount.is_some() { Reader::AwaitsAmount } else { Reader::AwaitsEnd };
        let warning_time = Cell::new(None);
        let is_stalled = || {
            let is_blocked = IS_READING_PIPE.get() && !needs_all && is_due() && input.is_readable();
            warning_time.set(is_blocked.then(|| warning_time.get().unwrap_or(Instant::now() + STALL_WARNING_DELAY)));
            scheduler::has_passed(warning_time.get())
        };
        self.wait_for_input(input, state, &|| is_ready() || is_stalled()).await?;
        if !is_ready() && !input.is_closed.get() {
            self.print_error(&format!(
                "{name}: cannot start while another command reads a pipe: if that pipe never ends, use awk or `while read`"
            ));
            self.wait_for_input(input, state, &is_ready).await?;
        }
        Ok(())
    }

    /// Waits until a pipe is closed or its bytes satisfy a condition.
    pub(crate) async fn wait_for_bytes(
        &self,
        input: &Pipe,
        suffices: &dyn Fn(&mut VecDeque<u8>) -> bool,
    ) -> Result<(), i32> {
        self.wait_for_input(input, Reader::AwaitsEnd, &|| suffices(&mut input.bytes.borrow_mut())).await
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

/// Returns whether a command should be started with [`Applets::start`].
fn can_wait(shell: &Shell, name: &str, args: &[String]) -> bool {
    match name {
        "env" | "nc" | "nmeter" | "nohup" | "sleep" | "timeout" | "usleep" => true,
        "tail" => args.iter().any(|arg| arg.starts_with('-') && arg.contains(['f', 'F'])),
        "cat" => {
            let is_file = |arg: &String| !arg.starts_with('-') && shell.path(arg).is_file();
            matches!(shell.fds.stream(1), Stream::PipeWriter(_)) && args.len() > 1 && args[1..].iter().all(is_file)
        }
        _ => false,
    }
}

/// Returns whether an applet can be started with [`Applets::start`] to read a pipe.
///
/// awk can be suspended between records, but not in `getline`, which a program file may also contain.
fn can_wait_for_records(name: &str, args: &[String]) -> bool {
    name == "awk" && !args.iter().any(|arg| arg.contains("getline") || arg.starts_with("-f"))
}

pub(super) fn is_endless_file(path: &str) -> bool {
    ENDLESS_FILES.contains(&path)
}

fn may_read_input(name: &str, args: &[String]) -> bool {
    let is_input = |arg: &String| arg == "-" || arg.ends_with("@-") || arg.ends_with("/dev/stdin");
    match name {
        "curl" => args.iter().any(is_input),
        "cp" | "mv" | "rm" => {
            let asks = |arg: &String| arg.starts_with('-') && arg.contains('i');
            args.iter().any(|arg| asks(arg) || is_input(arg))
        }
        _ if IGNORE_INPUT.contains(&name) => false,
        _ => args.iter().any(is_input) || !filter::has_file_operand(name, args),
    }
}
