//! The applets, which are the commands other than the shell. Each is a function of its arguments and three streams.

mod accounts;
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
mod dig;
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
mod getent;
mod grep;
mod gzip;
mod head;
mod identity;
mod lines;
mod links;
mod listing;
mod mode;
mod names;
mod nc;
mod net;
mod nmeter;
mod ownership;
mod sed;
mod seq;
mod sleep;
mod sort;
mod stat;
mod tail;
mod tar;
mod telnet;
mod test;
mod text;
mod timeout;
mod tr;
mod uniq;
mod user;
mod waiting;
mod walk;
mod wget;
mod xargs;

use std::io::{self, Write};

pub(crate) use context::Context;

use crate::shell::scheduler::boxed;
use crate::shell::{Applets, CLOSED, Shell, program_name};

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
    ("chgrp", ownership::chown),
    ("chmod", ownership::chmod),
    ("chown", ownership::chown),
    ("cmp", compare::cmp),
    ("cp", copy::cp),
    ("curl", curl::run),
    ("cut", cut::run),
    ("date", date::run),
    ("dd", dd::run),
    ("df", df::run),
    ("diff", compare::diff),
    ("dig", dig::run),
    ("dirname", names::dirname),
    ("dos2unix", lines::dos2unix),
    ("du", du::run),
    ("echo", echo::echo),
    ("egrep", grep::run),
    ("env", waiting::blocking),
    ("envsubst", envsubst::run),
    ("expr", expr::run),
    ("false", |_| Ok(1)),
    ("fgrep", grep::run),
    ("find", find::run),
    ("fold", lines::fold),
    ("getent", getent::run),
    ("grep", grep::run),
    ("gunzip", gzip::run),
    ("gzip", gzip::run),
    ("head", head::run),
    ("hexdump", dump::hexdump),
    ("hostname", identity::hostname),
    ("id", user::id),
    ("install", copy::install),
    ("kill", builtin),
    ("ln", links::ln),
    ("ls", listing::run),
    ("md5sum", checksum::run),
    ("mkdir", files::mkdir),
    ("mktemp", files::mktemp),
    ("mv", copy::mv),
    ("nc", waiting::blocking),
    ("nl", lines::nl),
    ("nmeter", waiting::blocking),
    ("nohup", waiting::blocking),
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
    ("sleep", waiting::blocking),
    ("sort", sort::run),
    ("stat", stat::run),
    ("sync", files::sync),
    ("tac", lines::tac),
    ("tail", waiting::blocking),
    ("tar", tar::run),
    ("tee", text::tee),
    ("test", test::run),
    ("timeout", waiting::blocking),
    ("touch", files::touch),
    ("tr", tr::run),
    ("true", |_| Ok(0)),
    ("truncate", files::truncate),
    ("uname", identity::uname),
    ("uniq", uniq::run),
    ("unlink", files::unlink),
    ("usleep", waiting::blocking),
    ("wc", text::wc),
    ("wget", wget::run),
    ("which", env::which),
    ("whoami", user::whoami),
    ("xargs", xargs::run),
    ("xxd", dump::xxd),
    ("yes", lines::yes),
    ("zcat", gzip::run),
];

/// The applets as the shell uses them.
pub(crate) const ALL: Applets = Applets {
    contains: |name| find(name).is_some(),
    run,
    start: |shell, args| boxed(move || waiting::run(shell, args)),
};

/// Returns the applet with the given name.
pub(crate) fn find(name: &str) -> Option<Applet> {
    APPLETS.binary_search_by_key(&name, |(name, _)| name).ok().map(|index| APPLETS[index].1)
}

/// Returns the names of all applets.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    APPLETS.iter().map(|(name, _)| *name).chain(["sh"])
}

/// Runs an applet in the shell and returns its exit status.
fn run(shell: &mut Shell, args: &[String]) -> i32 {
    let Some(applet) = find(program_name(&args[0])) else { return 127 };
    let mut context = Context::new(shell, args);
    let outcome = applet(&mut context);
    finish(context, outcome)
}

/// Flushes an applet's output, reports its failure and returns its exit status.
fn finish(mut context: Context<'_>, outcome: Status) -> i32 {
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
    Ok(context.shell.run_builtin(context.name(), context.args))
}
