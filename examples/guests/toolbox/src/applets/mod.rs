//! The applets, which are the commands other than the shell. Each is a function of its arguments and three streams.

mod awk;
mod base64;
mod checksum;
mod compare;
mod context;
mod copy;
mod curl;
mod cut;
mod date;
mod dd;
#[cfg(target_family = "wasm")]
mod declaration;
mod df;
mod du;
mod dump;
mod echo;
mod env;
mod envsubst;
mod expr;
mod files;
mod find;
mod format;
mod fs;
mod grep;
mod gzip;
mod head;
mod identity;
mod lines;
mod links;
mod listing;
mod modes;
mod names;
mod nc;
mod net;
pub(crate) mod regex;
mod sed;
mod seq;
pub(crate) mod sleep;
mod sort;
mod stat;
mod tail;
mod tar;
mod test;
mod text;
mod tr;
mod uniq;
mod user;
mod walk;
mod wget;
mod xargs;

use std::io::{self, Write};

pub(crate) use context::Context;

use crate::shell::Shell;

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

impl Failure {
    /// Replaces the exit status of an error message.
    fn with_status(self, status: i32) -> Failure {
        if let Failure::Message(_, message) = self { Failure::Message(status, message) } else { self }
    }

    /// Prefixes an error message with the name of a file.
    fn about(self, name: &str) -> Failure {
        if let Failure::Message(status, message) = self {
            Failure::Message(status, format!("{name}: {message}"))
        } else {
            self
        }
    }
}

impl From<&str> for Failure {
    fn from(message: &str) -> Failure {
        Failure::Message(1, message.to_owned())
    }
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
    ("arch", identity::arch),
    ("awk", awk::run),
    ("base64", base64::run),
    ("basename", names::basename),
    ("cat", text::cat),
    ("chgrp", modes::chown),
    ("chmod", modes::chmod),
    ("chown", modes::chown),
    ("cmp", compare::cmp),
    ("cp", copy::cp),
    ("curl", curl::run),
    ("cut", cut::run),
    ("date", date::run),
    ("dd", dd::run),
    ("df", df::run),
    ("diff", compare::diff),
    ("dirname", names::dirname),
    ("dos2unix", lines::dos2unix),
    ("du", du::run),
    ("echo", echo::echo),
    ("egrep", grep::run),
    ("env", env::env),
    ("envsubst", envsubst::run),
    ("expr", expr::run),
    ("false", |_| Ok(1)),
    ("fgrep", grep::run),
    ("find", find::run),
    ("fold", lines::fold),
    ("grep", grep::run),
    ("gunzip", gzip::run),
    ("gzip", gzip::run),
    ("head", head::run),
    ("hexdump", dump::hexdump),
    ("hostname", identity::hostname),
    ("id", identity::id),
    ("install", copy::install),
    ("id", user::id),
    ("kill", builtin),
    ("ln", links::ln),
    ("ls", listing::run),
    ("md5sum", checksum::run),
    ("mkdir", files::mkdir),
    ("mktemp", files::mktemp),
    ("mv", copy::mv),
    ("nc", nc::run),
    ("nl", lines::nl),
    ("nproc", identity::nproc),
    ("nslookup", net::nslookup),
    ("od", dump::od),
    ("paste", lines::paste),
    ("printenv", env::printenv),
    ("printf", echo::printf),
    ("pwd", builtin),
    ("readlink", links::readlink),
    ("realpath", links::realpath),
    ("rev", lines::rev),
    ("rm", files::rm),
    ("rmdir", files::rmdir),
    ("sed", sed::run),
    ("seq", seq::run),
    ("sha1sum", checksum::run),
    ("sha256sum", checksum::run),
    ("sha512sum", checksum::run),
    ("shuf", lines::shuf),
    ("sleep", sleep::run),
    ("sort", sort::run),
    ("stat", stat::run),
    ("sync", files::sync),
    ("tac", lines::tac),
    ("tail", tail::run),
    ("tar", tar::run),
    ("tee", text::tee),
    ("test", test::run),
    ("touch", files::touch),
    ("tr", tr::run),
    ("true", |_| Ok(0)),
    ("truncate", files::truncate),
    ("uname", identity::uname),
    ("uniq", uniq::run),
    ("unlink", files::unlink),
    ("usleep", sleep::usleep),
    ("wc", text::wc),
    ("wget", wget::run),
    ("which", env::which),
    ("whoami", identity::whoami),
    ("xargs", xargs::run),
    ("xxd", dump::xxd),
    ("yes", lines::yes),
    ("zcat", gzip::run),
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
    let mut context = Context { args, input, output, shell, has_failed: false.into() };
    let outcome = applet(&mut context);
    let flushed = context.output.flush();
    match outcome {
        Ok(status) if flushed.is_ok() && !context.has_failed.get() => status,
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
