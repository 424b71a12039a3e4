//! `timeout` and `nohup`, which run a command with a changed signal state.

use std::time::Instant;

use super::{Context, Status, sleep};
use crate::cmdline;
use crate::shell::process::{HUP, KILL, signal_number};

/// `timeout [-s SIGNAL] [-k TIME] TIME COMMAND…`. As in busybox, the status is that of the command, so it is 143 after
/// SIGTERM. A time of 0 disables the timeout.
pub(super) async fn timeout(context: &mut Context<'_>) -> Status {
    let long =
        [("signal", 's'), ("kill-after", 'k'), ("foreground", cmdline::FLAG), ("preserve-status", cmdline::FLAG)];
    let options = cmdline::parse(context.operands(), "+s:k:", &long)?;
    let [time, _, ..] = options.operands[..] else {
        return Err("usage: timeout [-s SIGNAL] [-k TIME] TIME COMMAND…".into());
    };
    let name = options.value("s").unwrap_or("TERM");
    let signal = signal_number(name).filter(|signal| *signal > 0).ok_or_else(|| format!("unknown signal '{name}'"))?;
    let (child, mut due) = (context.shell.subshell(), Some(Instant::now()));
    for (time, signal) in [(time, signal), (options.value("k").unwrap_or("0"), KILL)] {
        let delay = sleep::duration(&[time])?.filter(|delay| !delay.is_zero());
        due = due.zip(delay).and_then(|(start, delay)| start.checked_add(delay));
        due.inspect(|due| child.set_alarm(*due, signal));
    }
    Ok(child.run_as_child(&context.args[context.args.len() + 1 - options.operands.len()..]).await)
}

/// `nohup COMMAND…`.
pub(super) async fn nohup(context: &mut Context<'_>) -> Status {
    let count = cmdline::parse(context.operands(), "+", &[])?.required()?.len();
    let mut child = context.shell.subshell();
    child.set_trap(HUP, Some(String::new()));
    Ok(child.run_as_child(&context.args[context.args.len() - count..]).await)
}
