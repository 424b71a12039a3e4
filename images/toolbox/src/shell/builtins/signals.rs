//! Builtins for signals and background jobs.

use std::rc::Rc;

use super::{Status, parse, print};
use crate::shell::expand::quoted;
use crate::shell::process::{self, CHLD, SIGNALS, TERM, signal_number};
use crate::shell::trap::{ERR, EXIT};
use crate::shell::{Shell, scheduler};

/// The signals that would stop a process: STOP, TSTP, TTIN and TTOU.
const STOP_SIGNALS: std::ops::RangeInclusive<i32> = 19..=22;

/// `trap [ACTION CONDITION…]`.
pub(super) fn trap(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+p")?;
    let (action, conditions) = match &options.operands[..] {
        operands if operands.is_empty() || options.has("p") => {
            let selected = shell.traps.iter().filter(|(number, _)| {
                operands.is_empty() || operands.iter().any(|name| condition(name) == Some(*number))
            });
            let lines = selected.map(|(number, action)| format!("trap -- {} {}\n", quoted(action), name(*number)));
            return print(shell, &lines.collect::<String>());
        }
        ["-", conditions @ ..] => (None, conditions),
        [action, conditions @ ..] if !conditions.is_empty() && action.parse::<u8>().is_err() => {
            (Some(*action), conditions)
        }
        conditions => (None, conditions),
    };
    let mut status = 0;
    for name in conditions {
        match condition(name) {
            Some(condition) => drop(shell.set_trap(condition, action.map(String::from))),
            None if matches!(*name, "DEBUG" | "RETURN") => {
                return Err(shell.fatal(&format!("trap: {name} is not supported")).into());
            }
            None => {
                shell.print_error(&format!("trap: {name}: invalid signal specification"));
                status = 1;
            }
        }
    }
    Ok(status)
}

fn condition(name: &str) -> Option<i32> {
    match name.to_ascii_uppercase().as_str() {
        "EXIT" => Some(EXIT),
        "ERR" => Some(ERR),
        _ => signal_number(name),
    }
}

fn name(condition: i32) -> &'static str {
    match condition {
        EXIT => "EXIT",
        ERR => "ERR",
        signal => SIGNALS[signal as usize - 1],
    }
}

/// `kill [-s SIGNAL | -SIGNAL] ID…`, or `kill -l [STATUS]`. The processes of other instances are unreachable.
pub(super) async fn kill(shell: &mut Shell, args: &[String]) -> Status {
    let args: Vec<&str> = args[1..].iter().map(String::as_str).collect();
    let failed = |shell: &Shell, message: String| {
        shell.print_error(&format!("kill: {message}"));
        1
    };
    let (signal, targets) = match &args[..] {
        ["-l"] => {
            return print(shell, &(1..ERR).map(|signal| format!("{signal:2}) {}\n", name(signal))).collect::<String>());
        }
        ["-l", text] => match (text.parse::<i32>(), signal_number(text)) {
            (Ok(status), _) if (0..ERR).contains(&(status % 128)) => {
                return print(shell, &format!("{}\n", name(status % 128)));
            }
            (_, Some(signal)) => return print(shell, &format!("{signal}\n")),
            _ => return Ok(failed(shell, format!("{text}: invalid signal specification"))),
        },
        ["-s" | "-n", signal, targets @ ..] => (Some(*signal), targets),
        [signal, targets @ ..] if signal.starts_with('-') && *signal != "--" => (Some(&signal[1..]), targets),
        targets => (None, targets),
    };
    let number = match signal.map_or(Some(TERM), signal_number) {
        Some(number) if !STOP_SIGNALS.contains(&number) => number,
        _ => return Ok(failed(shell, format!("{}: invalid or unsupported signal", signal.unwrap_or_default()))),
    };
    let targets = targets.strip_prefix(&["--"]).unwrap_or(targets);
    if targets.is_empty() {
        return Ok(failed(shell, "usage: kill [-s SIGNAL | -SIGNAL] ID…".to_owned()));
    }
    // A job that has just been started gets the chance to set its traps.
    scheduler::yield_now().await;
    let mut status = 0;
    for target in targets {
        let job = shell.jobs.find(target).map(|index| shell.jobs.all[index].process.id);
        let mut processes = process::running();
        processes.retain(|process| match target.parse::<i64>() {
            // All processes are in one group.
            Ok(0) => true,
            Ok(-1) => process.id != 1 && process.id != shell.process.id,
            Ok(id) => process.id == id.unsigned_abs(),
            Err(_) => Some(process.id) == job,
        });
        if processes.is_empty() {
            status = failed(shell, format!("({target}): No such process"));
        }
        processes.iter().filter(|_| number != 0).for_each(|process| process.send(number));
    }
    scheduler::yield_now().await;
    Ok(status)
}

/// `wait [-n] [ID…]`. A trapped signal interrupts it.
pub(super) async fn wait(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+n")?;
    let own = shell.jobs.first_own..shell.jobs.all.len();
    let mut selected: Vec<usize> = own.clone().filter(|index| shell.jobs.all[*index].number > 0).collect();
    let mut is_last_unknown = false;
    if !options.operands.is_empty() {
        selected.clear();
        for operand in &options.operands {
            if !operand.starts_with('%') {
                super::number::<u64>(operand)?;
            }
            let index = shell.jobs.find(operand).filter(|index| own.contains(index));
            is_last_unknown = index.is_none();
            selected.extend(index);
        }
    }
    let (jobs, process) = (&shell.jobs.all, Rc::clone(&shell.process));
    let has_ended = |index: &usize| !jobs[*index].process.is_running();
    let pending = || Some(process.pending.get() & !(1 << CHLD)).filter(|set| *set != 0 && !process.is_in_trap.get());
    let is_done = || selected.iter().all(has_ended) || options.has("n") && selected.iter().any(has_ended);
    if !is_done() {
        if let Err(status) = shell.wait_until(&mut || is_done() || pending().is_some()).await {
            return Ok(status);
        }
        if let Some(set) = pending() {
            return Ok(128 + set.trailing_zeros() as i32);
        }
    }
    if options.has("n") {
        selected = selected.iter().copied().find(has_ended).into_iter().collect();
    }
    let status = selected.last().and_then(|index| jobs[*index].process.status.get()).filter(|_| !is_last_unknown);
    selected.iter().for_each(|index| shell.jobs.all[*index].number = 0);
    Ok(if options.operands.is_empty() && !options.has("n") { 0 } else { status.unwrap_or(127) })
}

/// `jobs [-lpr]`. It lists the running jobs, without their commands.
pub(super) fn jobs(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+lpr")?;
    if !options.operands.is_empty() {
        return Err("takes no operands".into());
    }
    let running = shell.jobs.all.iter().filter(|job| job.number > 0 && job.process.is_running());
    let lines = running.map(|job| match options.has("p") {
        true => format!("{}\n", job.process.id),
        false => format!("[{}] {} Running\n", job.number, job.process.id),
    });
    print(shell, &lines.collect::<String>())
}

/// `disown [-a] [ID…]`.
pub(super) fn disown(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+a")?;
    if options.has("a") {
        shell.jobs.all.iter_mut().for_each(|job| job.number = 0);
        return Ok(0);
    }
    for operand in if options.operands.is_empty() { &["%%"] } else { &options.operands[..] } {
        let index = shell.jobs.find(operand).ok_or_else(|| format!("{operand}: no such job"))?;
        shell.jobs.all[index].number = 0;
    }
    Ok(0)
}
