//! The table of builtins.

mod control;
mod declare;
mod directory;
mod getopts;
mod lookup;
mod read;
mod settings;
mod signals;

use super::scheduler::Boxed;
use super::{Flow, Outcome, Shell};

/// The reason that a builtin did not return a status.
pub(super) enum Error {
    /// A message to print after the builtin's name.
    Message(String),
    Flow(Flow),
}

impl From<String> for Error {
    fn from(message: String) -> Error {
        Error::Message(message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Error {
        Error::Message(message.to_owned())
    }
}

impl From<Flow> for Error {
    fn from(flow: Flow) -> Error {
        Error::Flow(flow)
    }
}

type Status = Result<i32, Error>;

/// The implementation of a builtin, which receives its name and its operands.
#[derive(Clone, Copy)]
pub(super) enum Builtin {
    Plain(fn(&mut Shell, &[String]) -> Status),
    /// A builtin that can wait.
    Async(for<'a> fn(&'a mut Shell, &'a [String]) -> Boxed<'a, Status>),
}

use Builtin::{Async, Plain};

static BUILTINS: &[(&str, Builtin)] = &[
    (".", Async(|shell, args| Box::pin(control::source(shell, args)))),
    (":", Plain(|_, _| Ok(0))),
    ("alias", Plain(lookup::alias)),
    ("break", Plain(|shell, args| control::leave_loops(shell, args, Flow::Break))),
    ("builtin", Async(|shell, args| Box::pin(lookup::command(shell, args)))),
    ("cd", Plain(directory::cd)),
    ("command", Async(|shell, args| Box::pin(lookup::command(shell, args)))),
    ("continue", Plain(|shell, args| control::leave_loops(shell, args, Flow::Continue))),
    ("declare", Plain(declare::declare)),
    ("disown", Plain(signals::disown)),
    ("eval", Async(|shell, args| Box::pin(control::eval(shell, args)))),
    ("exec", Async(|shell, args| Box::pin(control::exec(shell, args)))),
    ("exit", Plain(control::exit)),
    ("export", Plain(declare::declare)),
    ("getopts", Plain(getopts::getopts)),
    ("hash", Plain(lookup::hash)),
    ("jobs", Plain(signals::jobs)),
    ("kill", Async(|shell, args| Box::pin(signals::kill(shell, args)))),
    ("let", Plain(settings::let_)),
    ("local", Plain(declare::declare)),
    ("mapfile", Async(|shell, args| Box::pin(read::mapfile(shell, args)))),
    ("popd", Plain(directory::popd)),
    ("pushd", Plain(directory::pushd)),
    ("pwd", Plain(directory::pwd)),
    ("read", Async(|shell, args| Box::pin(read::read(shell, args)))),
    ("readarray", Async(|shell, args| Box::pin(read::mapfile(shell, args)))),
    ("readonly", Plain(declare::declare)),
    ("return", Plain(control::exit)),
    ("set", Plain(settings::set)),
    ("shift", Plain(settings::shift)),
    ("shopt", Plain(settings::shopt)),
    ("source", Async(|shell, args| Box::pin(control::source(shell, args)))),
    ("time", Async(|shell, args| Box::pin(control::time(shell, args)))),
    ("trap", Plain(signals::trap)),
    ("type", Plain(lookup::type_)),
    ("typeset", Plain(declare::declare)),
    ("umask", Plain(settings::umask)),
    ("unalias", Plain(lookup::unalias)),
    ("unset", Plain(declare::unset)),
    ("wait", Async(|shell, args| Box::pin(signals::wait(shell, args)))),
];

pub(super) fn find(name: &str) -> Option<Builtin> {
    BUILTINS.binary_search_by_key(&name, |(name, _)| name).ok().map(|index| BUILTINS[index].1)
}

/// Returns whether this is a POSIX special builtin, whose errors are fatal and whose preceding assignments persist.
pub(super) fn is_special(name: &str) -> bool {
    const NAMES: [&str; 16] = [
        ".", ":", "break", "continue", "eval", "exec", "exit", "export", "local", "readonly", "return", "set", "shift",
        "source", "trap", "unset",
    ];
    NAMES.contains(&name)
}

impl Builtin {
    pub(super) async fn run(self, shell: &mut Shell, args: &[String]) -> Outcome {
        let status = match self {
            Plain(run) => run(shell, args),
            Async(run) => run(shell, args).await,
        };
        status.or_else(|error| match error {
            Error::Flow(flow) => Err(flow),
            Error::Message(message) => {
                shell.print_error(&format!("{}: {message}", args[0]));
                let status = shell.error_status();
                // In bash only these are fatal here, so that a script does not continue without the options it needs.
                let lacks_option = match args[0].as_str() {
                    "declare" | "local" | "typeset" => message.starts_with("unrecognized option"),
                    name => name == "set",
                };
                let is_fatal = if shell.is_bash { lacks_option } else { is_special(&args[0]) };
                if is_fatal { Err(shell.abort(status)) } else { Ok(status) }
            }
        })
    }
}

/// Parses the options of a builtin, which end at the first operand.
fn parse<'a>(args: &'a [String], options: &str) -> Result<crate::cmdline::Parsed<'a>, String> {
    crate::cmdline::parse(&args[1..], options, &[])
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("illegal number: {text}"))
}

fn print(shell: &Shell, text: &str) -> Status {
    Ok(shell.write_output(text.as_bytes())?)
}
