//! `env`, `printenv`, `which`.

use std::io::Write;

use super::{Context, Status};
use crate::cmdline;

/// `env [-i0] [-u NAME]… [-] [NAME=VALUE…] [COMMAND…]`.
pub(super) async fn env(context: &mut Context<'_>) -> Status {
    let long = [("ignore-environment", 'i'), ("null", '0'), ("unset", 'u')];
    let options = cmdline::parse(context.operands(), "+i0u:", &long)?;
    let mut words = &context.args[context.args.len() - options.operands.len()..];
    let mut inner = context.shell.subshell();
    let has_dash = options.operands.first() == Some(&"-");
    if has_dash || options.has("i") {
        inner.vars.clear();
        words = &words[usize::from(has_dash)..];
    }
    for name in options.values("u") {
        inner.vars.unset(name)?;
    }
    while let Some((name, value)) = words.first().and_then(|word| word.split_once('=')) {
        inner.vars.set(name, value.to_owned())?;
        inner.vars.export(name);
        words = &words[1..];
    }
    if words.is_empty() {
        for (name, value) in inner.vars.exported() {
            write!(context.output, "{name}={value}{}", if options.has("0") { '\0' } else { '\n' })?;
        }
        return Ok(0);
    }
    Ok(inner.run_as_child(words).await)
}

/// `printenv [NAME…]`.
pub(super) fn printenv(context: &mut Context<'_>) -> Status {
    let names = context.operands();
    let mut status = 0;
    for (name, value) in context.shell.vars.exported().filter(|_| names.is_empty()) {
        writeln!(context.output, "{name}={value}")?;
    }
    for name in names {
        match context.shell.vars.exported().find(|(known, _)| known == name) {
            Some((_, value)) => writeln!(context.output, "{value}")?,
            None => status = 1,
        }
    }
    Ok(status)
}

/// `which NAME…`.
pub(super) fn which(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "a", &[])?;
    let mut status = 0;
    for name in options.operands {
        if let Some(path) = context.shell.locate(name) {
            writeln!(context.output, "{path}")?;
        } else {
            status = 1;
        }
    }
    Ok(status)
}
