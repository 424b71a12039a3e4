//! Builtins that run commands or change the control flow.

use std::time::Instant;

use super::{Status, number};
use crate::shell::{Flow, Shell};

/// `. FILE [ARG…]`.
pub(super) async fn source(shell: &mut Shell, args: &[String]) -> Status {
    let [_, file, operands @ ..] = args else { return Err("needs a file".into()) };
    let text = shell.read_script(file).await?;
    let outer_args = (!operands.is_empty()).then(|| std::mem::replace(&mut shell.args, operands.to_vec()));
    shell.special.sources.insert(0, file.clone());
    shell.call_depth += 1;
    let outcome = shell.evaluate(&text, 1).await;
    if let Err(flow @ Flow::Exit(_)) = outcome {
        return Err(flow.into());
    }
    shell.call_depth -= 1;
    shell.special.sources.remove(0);
    if let Some(args) = outer_args {
        shell.args = args;
    }
    match outcome {
        Err(Flow::Return(status)) => Ok(status),
        outcome => Ok(outcome?),
    }
}

/// `eval [TEXT…]`.
pub(super) async fn eval(shell: &mut Shell, args: &[String]) -> Status {
    Ok(shell.evaluate(&args[1..].join(" "), shell.line).await?)
}

/// `exec [PROGRAM [ARG…]]`. The caller has made the redirections permanent.
pub(super) async fn exec(shell: &mut Shell, args: &[String]) -> Status {
    let words = match &args[1..] {
        [first, rest @ ..] if first == "--" => rest,
        [first, ..] if first.starts_with('-') => return Err(format!("unrecognized option: {first}").into()),
        words => words,
    };
    if words.is_empty() {
        return Ok(0);
    }
    shell.traps.clear();
    shell.process.trapped.set(0);
    shell.process.is_in_trap.set(false);
    Err(Flow::Exit(shell.exec_program(words).await?).into())
}

/// `time [-p] COMMAND…`. It prints only the real time, because a guest cannot measure its CPU time.
pub(super) async fn time(shell: &mut Shell, args: &[String]) -> Status {
    let words = &args[1 + usize::from(args.get(1).is_some_and(|arg| arg == "-p"))..];
    let started = Instant::now();
    let text: Vec<String> = words.iter().map(|word| crate::shell::expand::quoted(word)).collect();
    let status = shell.evaluate(&text.join(" "), shell.line).await?;
    let elapsed = started.elapsed();
    shell.write_error(&format!("real {}.{:02}\n", elapsed.as_secs(), elapsed.subsec_millis() / 10));
    Ok(status)
}

/// `break [COUNT]` and `continue [COUNT]`.
pub(super) fn leave_loops(shell: &mut Shell, args: &[String], flow: fn(u32) -> Flow) -> Status {
    let count = args.get(1).map_or(Ok(std::num::NonZeroU32::MIN), |count| number(count))?;
    match count.get().min(shell.loop_depth) {
        0 => Ok(0),
        loops => Err(flow(loops).into()),
    }
}

/// `exit [STATUS]` and `return [STATUS]`.
pub(super) fn exit(shell: &mut Shell, args: &[String]) -> Status {
    let returns = args[0] == "return" && shell.call_depth > 0;
    let status = match args.get(1).map(|status| number::<i64>(status)) {
        None => shell.status_before_trap.filter(|_| !returns).unwrap_or(shell.status),
        Some(Ok(status)) => i32::from(status as u8),
        Some(Err(message)) => {
            shell.print_error(&format!("{}: {message}", args[0]));
            return Err(shell.abort(2).into());
        }
    };
    Err(if returns { Flow::Return(status) } else { Flow::Exit(status) }.into())
}
