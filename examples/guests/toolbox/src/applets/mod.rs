//! The applets, which are the commands other than the shell. Each is a function of its arguments and three streams.

mod curl;
mod cut;
mod date;
#[cfg(target_family = "wasm")]
mod declaration;
mod echo;
mod env;
mod files;
mod grep;
mod head;
mod identity;
mod listing;
mod names;
mod nc;
mod net;
mod pattern;
mod sed;
pub(crate) mod sleep;
mod sort;
mod tail;
mod test;
mod text;
mod tr;
mod user;
mod wget;

use std::io::{self, Read, Write};

use crate::shell::Shell;
use crate::stream::Stream;

/// The arguments, streams and shell of a running applet.
pub(crate) struct Context<'a> {
    /// The arguments, starting with the applet's name.
    pub(crate) args: &'a [String],
    pub(crate) input: Stream,
    pub(crate) output: Stream,
    pub(crate) shell: &'a mut Shell,
}

impl<'a> Context<'a> {
    /// Returns the arguments without the applet's name.
    fn operands(&self) -> &'a [String] {
        &self.args[1..]
    }

    /// Prints an error message prefixed with the applet's name.
    fn print_error(&self, message: impl std::fmt::Display) {
        // Flush first to keep the order for a reader of both stdout and stderr.
        let _ = self.output.clone().flush();
        let _ = writeln!(self.shell.fds.stream(2), "{}: {message}", self.args[0]);
    }

    /// Reads a whole file, or standard input if the name is `-`.
    fn read(&mut self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(name)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn open(&self, name: &str) -> io::Result<Stream> {
        if matches!(name, "-" | "/dev/stdin") {
            return Ok(self.input.clone());
        }
        if name == "/dev/null" {
            return Ok(Stream::Null);
        }
        let path = self.shell.path(name);
        if path.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let file = std::fs::File::open(path)?;
        Ok(Stream::Input(std::rc::Rc::new(std::cell::RefCell::new(io::BufReader::new(file)))))
    }

    /// Creates or truncates a file, or returns standard output if the name is `-`.
    fn create(&self, name: &str) -> io::Result<Stream> {
        Ok(match name {
            "-" | "/dev/stdout" => self.output.clone(),
            "/dev/stderr" => self.shell.fds.stream(2),
            "/dev/null" => Stream::Null,
            _ => Stream::Output(std::rc::Rc::new(std::fs::File::create(self.shell.path(name))?)),
        })
    }

    /// Calls `each` with the contents of every named file, or of standard input if none is named. Returns status 1 if a
    /// file cannot be read.
    fn for_each_file(
        &mut self,
        names: &[&str],
        mut each: impl FnMut(&mut Context<'_>, &str, Vec<u8>) -> io::Result<()>,
    ) -> Result<i32, Failure> {
        let mut status = 0;
        for name in if names.is_empty() { &["-"] } else { names } {
            match self.read(name) {
                Ok(bytes) => each(self, name, bytes)?,
                Err(error) => {
                    self.print_error(format_args!("{name}: {}", strerror(&error)));
                    status = 1;
                }
            }
        }
        Ok(status)
    }
}

/// The reason that an applet failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An exit status and an error message to print.
    Message(i32, String),
    /// A signal terminated the applet. The status identifies the signal.
    Interrupted(i32),
    /// The reader closed the applet's output.
    Closed,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::Closed,
            _ => Failure::Message(1, strerror(&error)),
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure::Message(1, message)
    }
}

pub(crate) use crate::shell::strerror;

/// The result of an applet: an exit status or a failure.
pub(crate) type Status = Result<i32, Failure>;

/// The entry point of an applet.
pub(crate) type Applet = fn(&mut Context<'_>) -> Status;

/// All applets, sorted by name. `sh` is the shell itself.
static APPLETS: &[(&str, Applet)] = &[
    ("[", test::run),
    ("basename", names::basename),
    ("cat", text::cat),
    ("cp", files::cp),
    ("curl", curl::run),
    ("cut", cut::run),
    ("date", date::run),
    ("dirname", names::dirname),
    ("echo", echo::echo),
    ("egrep", grep::run),
    ("env", env::env),
    ("false", |_| Ok(1)),
    ("fgrep", grep::run),
    ("grep", grep::run),
    ("head", head::run),
    ("hostname", identity::hostname),
    ("id", user::id),
    ("kill", builtin),
    ("ls", listing::run),
    ("mkdir", files::mkdir),
    ("mv", files::mv),
    ("nc", nc::run),
    ("nslookup", net::nslookup),
    ("printenv", env::printenv),
    ("printf", echo::printf),
    ("pwd", builtin),
    ("rm", files::rm),
    ("rmdir", files::rmdir),
    ("sed", sed::run),
    ("seq", text::seq),
    ("sleep", sleep::run),
    ("sort", sort::sort),
    ("tail", tail::run),
    ("tee", text::tee),
    ("test", test::run),
    ("touch", files::touch),
    ("tr", tr::run),
    ("true", |_| Ok(0)),
    ("uname", identity::uname),
    ("uniq", sort::uniq),
    ("wc", text::wc),
    ("wget", wget::run),
    ("which", env::which),
    ("whoami", user::whoami),
];

/// Returns the applet with the given name.
pub(crate) fn find(name: &str) -> Option<Applet> {
    APPLETS.binary_search_by_key(&name, |(name, _)| name).ok().map(|index| APPLETS[index].1)
}

/// Returns the names of all applets.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    APPLETS.iter().map(|(name, _)| *name).chain(["sh"])
}

/// Exit status of a process that `SIGPIPE` killed for writing to a pipe without a reader.
pub(crate) const CLOSED: i32 = 141;

/// Runs an applet in the shell and returns its exit status.
pub(crate) fn run(applet: Applet, shell: &mut Shell, args: &[String]) -> i32 {
    let (input, output) = (shell.fds.stream(0), shell.fds.stream(1));
    let mut context = Context { args, input, output, shell };
    let outcome = applet(&mut context);
    let flushed = context.output.flush();
    match outcome {
        Ok(status) if flushed.is_ok() => status,
        Ok(status) => status.max(1),
        Err(Failure::Interrupted(status)) => status,
        Err(Failure::Closed) => CLOSED,
        Err(Failure::Message(status, message)) => {
            context.print_error(message);
            status
        }
    }
}

/// Runs a shell builtin that was invoked as a program.
fn builtin(context: &mut Context<'_>) -> Status {
    match context.shell.run_words(context.args, false) {
        Ok(status) => Ok(status),
        Err(_) => Err(Failure::Interrupted(context.shell.status)),
    }
}
