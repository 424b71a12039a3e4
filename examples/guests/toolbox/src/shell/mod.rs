//! The shell's state, entry point and exit handling.

mod arith;
mod builtins;
mod command;
mod exec;
mod expand;
mod fields;
mod interactive;
mod jobs;
mod live;
mod options;
mod parameter;
pub(crate) mod pattern;
mod redirect;
pub(crate) mod sh;
mod state_builtins;
mod trap;
mod variables;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use brush_parser::{ParseError, ParserOptions, ast};

use crate::applets;
use crate::stream::{Descriptors, Stream};
use jobs::Job;
use options::Options;
pub(crate) use redirect::strerror;
use trap::Traps;
pub(crate) use variables::Variables;

/// Non-local control flow that ends a command without a normal status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// Exit the shell.
    Exit(i32),
    /// Return from the function, or from the script sourced by `.`.
    Return(i32),
    /// Break out of this many enclosing loops.
    Break(u32),
    /// Continue the nth enclosing loop.
    Continue(u32),
    /// Abort the current line of an interactive shell.
    Abandon(i32),
}

/// The exit status of a command, or the control flow that also unwinds the enclosing commands.
pub(crate) type Outcome = Result<i32, Flow>;

/// The state of a shell. A clone serves as a subshell.
#[derive(Clone)]
pub(crate) struct Shell {
    /// `$0`.
    pub(crate) name: String,
    pub(crate) vars: Variables,
    /// `$1`, `$2`, …
    pub(crate) args: Vec<String>,
    /// `$?`.
    pub(crate) status: i32,
    /// The working directory. The shell tracks it because a WASI process has none to change.
    pub(crate) cwd: PathBuf,
    pub(crate) fds: Descriptors,
    functions: BTreeMap<String, Rc<ast::FunctionBody>>,
    options: Options,
    traps: Traps,
    jobs: Vec<Job>,
    /// Number of enclosing loops in the current function.
    loop_depth: u32,
    /// Number of enclosing conditions, in which `set -e` is ignored.
    condition_depth: u32,
    /// Number of enclosing functions and sourced scripts, in which `return` is allowed.
    call_depth: u32,
    is_subshell: bool,
    /// Whether commands are read from a terminal.
    is_interactive: bool,
    /// Status of the last command substitution, for `x=$(false)`.
    substitution_status: Option<i32>,
}

impl Shell {
    /// Creates a shell with the process's environment.
    pub(crate) fn from_environment() -> Shell {
        let mut vars = Variables::from_environment();
        // The node passes the container's working directory in PWD, because WASI has no such concept.
        let cwd = vars.value("PWD").filter(|dir| dir.starts_with('/')).map_or_else(current_dir, PathBuf::from);
        // No name is read-only yet.
        let _ = vars.set("PWD", cwd.to_string_lossy().into_owned());
        Shell {
            name: "sh".to_owned(),
            vars,
            args: Vec::new(),
            status: 0,
            cwd,
            fds: Descriptors::standard(),
            functions: BTreeMap::new(),
            options: Options::default(),
            traps: Traps::default(),
            jobs: Vec::new(),
            loop_depth: 0,
            condition_depth: 0,
            call_depth: 0,
            is_subshell: false,
            is_interactive: false,
            substitution_status: None,
        }
    }

    /// Runs an applet, or `sh` with its arguments, and returns the exit code.
    pub(crate) fn main(&mut self, args: &[String]) -> i32 {
        let outcome = self.run_program(args);
        self.finish(outcome)
    }

    /// Runs `sh`, an applet or a script file. Functions and builtins are not considered.
    pub(crate) fn run_program(&mut self, args: &[String]) -> Outcome {
        let Some(path) = args.first() else { return Ok(0) };
        let name = program_name(path);
        if name == "sh" {
            return sh::run(self, args);
        }
        if let Some(applet) = applets::find(name) {
            let status = applets::run(applet, self, args);
            self.deliver_signals()?;
            // On other systems SIGPIPE would kill the writer. Here the writer is part of the shell.
            return if status == applets::CLOSED { Err(Flow::Exit(status)) } else { Ok(status) };
        }
        self.run_script_file(args)
    }

    /// Returns a copy that, like a child process, cannot change this shell's state.
    pub(crate) fn subshell(&self) -> Shell {
        let mut copy = self.clone();
        copy.is_subshell = true;
        copy.traps.reset_for_subshell();
        copy.jobs.clear();
        copy
    }

    /// Runs `body` in a subshell and returns its status.
    pub(crate) fn in_subshell(&mut self, body: impl FnOnce(&mut Shell) -> Outcome) -> Outcome {
        let mut subshell = self.subshell();
        let outcome = body(&mut subshell);
        let status = subshell.finish(outcome);
        // A signal that terminated the subshell must also be handled by this shell.
        self.deliver_signals()?;
        Ok(status)
    }

    /// Runs the `EXIT` trap and returns the exit code.
    fn finish(&mut self, outcome: Outcome) -> i32 {
        let status = match outcome {
            Ok(status) | Err(Flow::Exit(status) | Flow::Return(status) | Flow::Abandon(status)) => status,
            Err(Flow::Break(_) | Flow::Continue(_)) => 0,
        };
        let status = self.run_exit_trap(status);
        self.flush();
        status
    }

    /// Parses and runs a script text.
    pub(crate) fn run_text(&mut self, text: &str) -> Outcome {
        match parse(text) {
            Ok(program) => self.run_parsed(&program),
            Err(error) => Err(self.fatal(&error.message)),
        }
    }

    fn run_parsed(&mut self, program: &ast::Program) -> Outcome {
        let mut status = 0;
        for commands in &program.complete_commands {
            status = self.run_list(commands)?;
        }
        Ok(status)
    }

    /// Resolves a path against the shell's working directory.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.cwd.join(path)
    }

    /// Writes a message to standard error.
    pub(crate) fn print_error(&self, message: &str) {
        self.flush();
        // A failed write to stderr cannot be reported anywhere.
        let _ = writeln!(self.fds.stream(2), "{}: {message}", self.name);
    }

    /// Reports an error that exits a non-interactive shell, as POSIX specifies for syntax and expansion errors.
    pub(crate) fn fatal(&self, message: &str) -> Flow {
        self.print_error(message);
        if self.is_interactive { Flow::Abandon(2) } else { Flow::Exit(2) }
    }

    fn flush(&self) {
        let _ = Stream::Stdout.flush();
    }
}

/// A syntax error in a script.
struct SyntaxError {
    message: String,
    /// Whether more input could make the script valid.
    is_incomplete: bool,
}

fn parse(text: &str) -> Result<ast::Program, SyntaxError> {
    brush_parser::Parser::new(text.as_bytes(), &parser_options()).parse_program().map_err(|error| {
        let is_incomplete = match &error {
            ParseError::ParsingAtEndOfInput => true,
            ParseError::Tokenizing { inner, .. } => inner.is_incomplete(),
            ParseError::ParsingNear(_) => false,
        };
        let message = error.to_string();
        let prefix = if message.starts_with("syntax error") { "" } else { "syntax error: " };
        SyntaxError { message: format!("{prefix}{message}"), is_incomplete }
    })
}

/// Returns the options for parsing scripts: POSIX syntax, plus brace expansion, which is common in manifests.
fn parser_options() -> ParserOptions {
    ParserOptions { sh_mode: true, posix_mode: true, enable_extended_globbing: false, ..ParserOptions::default() }
}

/// Returns the options for parsing words, which allow the non-POSIX forms of `${ }` that the busybox shell supports.
fn word_options() -> ParserOptions {
    ParserOptions { sh_mode: false, ..parser_options() }
}

fn current_dir() -> PathBuf {
    std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"))
}

/// Returns the program name for a path: `/bin/sleep` is `sleep`, and other shells' names map to `sh`.
pub(crate) fn program_name(path: &str) -> &str {
    let is_standard_dir =
        |dir: &str| matches!(dir, "/bin" | "/sbin" | "/usr/bin" | "/usr/sbin" | "/usr/local/bin" | "");
    let name = match path.rsplit_once('/') {
        None => path,
        Some((dir, name)) if is_standard_dir(dir) => name,
        Some(_) => return path,
    };
    if matches!(name, "ash" | "dash" | "bash") { "sh" } else { name }
}
