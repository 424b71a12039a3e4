//! The applets that spend their time waiting. They are futures, so any number of them can run at once.

use super::{Context, Status, awk, env, nc, nmeter, sleep, tail, text, timeout};
use crate::shell::Shell;
use crate::shell::scheduler::block_on;
use crate::stream::Stream;

/// Returns whether a command should be started with [`run`].
pub(crate) fn can_wait(shell: &Shell, name: &str, args: &[String]) -> bool {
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

/// Returns whether an applet can be started with [`run`] to read a pipe.
///
/// awk can be suspended between records, but not in `getline`, which a program file may also contain.
pub(crate) fn can_wait_for_records(name: &str, args: &[String]) -> bool {
    name == "awk" && !args.iter().any(|arg| arg.contains("getline") || arg.starts_with("-f"))
}

/// Runs one of these applets and returns its exit status.
pub(crate) async fn run(shell: &mut Shell, args: &[String]) -> i32 {
    let mut context = Context::new(shell, args);
    let outcome = start(&mut context).await;
    super::finish(context, outcome)
}

/// The entry point in the table of applets, for a caller that cannot be suspended.
pub(super) fn blocking(context: &mut Context<'_>) -> Status {
    block_on(start(context))
}

async fn start(context: &mut Context<'_>) -> Status {
    match context.name() {
        "awk" => awk::interpret(context, true).await,
        "cat" => text::cat_into_pipe(context).await,
        "env" => env::env(context).await,
        "nc" => nc::run(context).await,
        "nmeter" => nmeter::run(context).await,
        "nohup" => timeout::nohup(context).await,
        "sleep" => sleep::run(context).await,
        "timeout" => timeout::timeout(context).await,
        "usleep" => sleep::usleep(context).await,
        _ => tail::run(context).await,
    }
}
