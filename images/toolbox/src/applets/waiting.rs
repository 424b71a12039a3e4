//! The applets that spend their time waiting. They are futures, so any number of them can run at once.

use super::{Context, Status, awk, env, nc, nmeter, sleep, tail, text, timeout};
use crate::shell::Shell;
use crate::shell::scheduler::block_on;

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
