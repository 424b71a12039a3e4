//! `basename` and `dirname`.

use std::io::Write;

use super::{Context, Status, fs};
use crate::cmdline;

/// `basename PATH [SUFFIX]`, `basename {-a | -s SUFFIX} PATH…`.
pub(super) fn basename(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "+as:", &[])?;
    let (paths, suffix) = match options.required()? {
        paths if options.has_any("as") => (paths, options.value("s").unwrap_or_default()),
        paths @ ([_] | [_, _]) => (&paths[..1], paths.get(1).copied().unwrap_or_default()),
        _ => return Err("usage: basename PATH [SUFFIX]".into()),
    };
    for name in paths.iter().map(|path| fs::base_name(path)) {
        context.print(name.strip_suffix(suffix).filter(|short| !short.is_empty()).unwrap_or(name))?;
    }
    Ok(0)
}

/// `dirname PATH`.
pub(super) fn dirname(context: &mut Context<'_>) -> Status {
    let path = cmdline::parse(context.operands(), "+", &[])?.at_most(1)?.required()?[0];
    let trimmed = path.trim_end_matches('/');
    let dir = match trimmed.rsplit_once('/') {
        None if trimmed.is_empty() && !path.is_empty() => "/",
        None => ".",
        Some((dir, _)) if dir.trim_end_matches('/').is_empty() => "/",
        Some((dir, _)) => dir.trim_end_matches('/'),
    };
    writeln!(context.output, "{dir}")?;
    Ok(0)
}
