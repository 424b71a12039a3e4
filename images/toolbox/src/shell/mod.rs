//! The shell's state, entry point and exit handling.

mod applet;
mod arith;
mod assign;
mod builtins;
pub(crate) mod bytes;
mod command;
mod conditional;
mod exec;
mod expand;
mod fields;
mod filter;
mod input;
mod jobs;
mod options;
mod parameter;
pub(crate) mod pattern;
pub(crate) mod pipe;
mod pipeline;
pub(crate) mod process;
mod program;
mod redirect;
pub(crate) mod scheduler;
mod sh;
mod special;
pub(crate) mod stream;
mod syntax;
mod trap;
mod variables;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::permissions;
use crate::shell::stream::{Descriptors, Stream};
pub(crate) use applet::{Applets, CLOSED};
use options::Options;
use process::Process;
pub(crate) use program::program_name;
pub(crate) use redirect::strerror;
use scheduler::boxed;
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

/// A function definition.
#[derive(Clone)]
struct Function {
    body: Rc<syntax::Command>,
    /// Whether `export -f` passes the function to scripts.
    is_exported: bool,
}

/// The state of a shell. A modified clone serves as a subshell.
#[derive(Clone, Default)]
pub(crate) struct Shell {
    /// `$0`.
    name: String,
    pub(crate) vars: Variables,
    /// `$1`, `$2`, …
    args: Vec<String>,
    /// `$?`.
    pub(crate) status: i32,
    /// The working directory. The shell tracks it because a WASI process has none to change.
    pub(crate) cwd: PathBuf,
    pub(crate) fds: Descriptors,
    applets: Applets,
    functions: BTreeMap<String, Function>,
    aliases: syntax::Aliases,
    options: Options,
    /// Whether the shell was called as `bash`, which selects the behaviour where bash and busybox disagree.
    is_bash: bool,
    /// Whether commands are read from a terminal.
    is_interactive: bool,
    process: Rc<Process>,
    /// The action of each trap, sorted by condition.
    traps: Vec<(i32, String)>,
    jobs: jobs::Jobs,
    special: special::Special,
    pub(crate) umask: u32,
    /// The directories that `pushd` has saved.
    directories: Vec<PathBuf>,
    /// The line of the running command.
    line: usize,
    /// Number of enclosing loops in the current function.
    loop_depth: u32,
    /// Number of enclosing conditions, in which `set -e` is ignored.
    condition_depth: u32,
    /// Number of enclosing functions and sourced scripts, in which `return` is allowed.
    call_depth: u32,
    /// Number of enclosing functions and scripts, including those of parent shells.
    stack_depth: u32,
    /// Number of loop iterations so far.
    iterations: u32,
    /// Status of the last command substitution, for `x=$(false)`.
    substitution_status: Option<i32>,
    /// `$?` at the start of the running trap, for `exit` without an operand.
    status_before_trap: Option<i32>,
    /// The descriptors of the process substitutions of the running commands.
    substitution_fds: Vec<i32>,
    /// The array operands of the running declaration, as in `local a=(1 2)`.
    array_operands: Vec<assign::Update>,
}

impl Shell {
    /// Creates process 1, with the environment of the instance.
    pub(crate) fn from_environment(applets: Applets) -> Shell {
        let mut vars = Variables::from_environment();
        // The node passes the container's working directory in PWD, because WASI has no such concept.
        let cwd = vars.value("PWD").filter(|dir| dir.starts_with('/')).map_or_else(current_dir, PathBuf::from);
        vars.initialize("PWD", &bytes::from_path(&cwd));
        let (name, fds, process) = ("sh".to_owned(), Descriptors::standard(), Process::new(None, 0));
        Shell { name, vars, cwd, fds, applets, process, umask: permissions::DEFAULT_UMASK, ..Shell::default() }
    }

    /// Runs an applet, a script or `sh` with its arguments, and exits the instance.
    pub(crate) fn main(mut self, args: Vec<String>) -> ! {
        // As a task, the shell can continue while an applet of a background job waits.
        scheduler::spawn(Box::pin(async move {
            let outcome = self.exec_program(&args).await;
            let status = self.finish(outcome).await;
            self.end_jobs(outcome.is_ok()).await;
            flush();
            husk_guest::exit(status as u8)
        }));
        scheduler::block_on(std::future::pending())
    }

    /// Returns a copy that, like a child process, cannot change this shell's state. This shell is to wait for it.
    pub(crate) fn subshell(&self) -> Shell {
        self.fork(Some(Rc::clone(&self.process)))
    }

    fn fork(&self, parent: Option<Rc<Process>>) -> Shell {
        let mut copy = self.clone();
        copy.process = Process::new(parent, self.process.ignored.get());
        let inherits_err = self.options.has(Options::ERRTRACE);
        copy.traps.retain(|(condition, action)| action.is_empty() || *condition == trap::ERR && inherits_err);
        copy.jobs.first_own = copy.jobs.all.len();
        copy.special.random = None;
        copy.status_before_trap = None;
        copy
    }

    /// Ends a subshell that this shell waits for, and returns its status.
    async fn join(&mut self, mut subshell: Box<Shell>, outcome: Outcome) -> Outcome {
        let status = subshell.finish(outcome).await;
        drop(subshell);
        self.status = status;
        // A signal that terminated the subshell must also be handled by this shell.
        self.handle_signals().await?;
        Ok(status)
    }

    /// Runs the `EXIT` trap, closes the descriptors and returns the exit status.
    async fn finish(&mut self, outcome: Outcome) -> i32 {
        let status = match outcome {
            Ok(status) | Err(Flow::Exit(status) | Flow::Return(status) | Flow::Abandon(status)) => status,
            Err(Flow::Break(_) | Flow::Continue(_)) => 0,
        };
        let status = self.process.fatal_signal().map_or(status, |signal| 128 + signal);
        let status = boxed(|| self.run_exit_trap(status)).await;
        self.fds = Descriptors::default();
        self.process.status.set(Some(status));
        status
    }

    /// Resolves a path against the shell's working directory.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        // Shells with different masks take turns, and each resolves a path before it creates a file.
        permissions::set_umask(self.umask);
        system_path(&self.cwd, path.as_ref())
    }

    /// Writes a message to standard error.
    pub(crate) fn print_error(&self, message: &str) {
        self.write_error(&format!("{}: {message}\n", self.name));
    }

    fn write_error(&self, text: &str) {
        flush();
        // A failed write to stderr cannot be reported anywhere.
        let _ = self.fds.stream(2).write_all(text.as_bytes());
    }

    /// Reports an error that exits a non-interactive shell, as POSIX specifies for syntax and expansion errors.
    fn fatal(&self, message: &str) -> Flow {
        self.print_error(message);
        self.abort(self.error_status())
    }

    fn abort(&self, status: i32) -> Flow {
        if self.is_interactive { Flow::Abandon(status) } else { Flow::Exit(status) }
    }

    /// Returns the status of an error that the shell itself reports.
    fn error_status(&self) -> i32 {
        if self.is_bash { 1 } else { 2 }
    }
}

fn flush() {
    // The applet that wrote the output has already reported a failure.
    let _ = Stream::Stdout.flush();
}

fn current_dir() -> PathBuf {
    std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"))
}

/// Returns the path with which the system finds a file from the directory `cwd`.
fn system_path(cwd: &Path, path: &Path) -> PathBuf {
    let path = bytes::to_path(cwd.join(path));
    // WASI confines `..` to the preopened directory at which a path starts. The dot selects the root.
    match path.strip_prefix("/") {
        Ok(_) if cfg!(target_os = "wasi") && path.iter().any(|name| name == "..") => {
            let mut from_root = std::ffi::OsString::from("/.");
            from_root.push(&path);
            from_root.into()
        }
        _ => path,
    }
}
