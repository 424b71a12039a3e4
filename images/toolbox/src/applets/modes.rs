//! `chmod`, `chown` and `chgrp`.
//!
//! WASI has neither modes nor owners, and every container of a pod can use all files of its volumes. Scripts call these
//! commands to grant that access, so the commands validate their arguments, check that the files exist and succeed. The
//! commands that would report a mode or an owner, such as `stat -c %a`, fail.

use super::regex::{Regex, Syntax};
use super::{Context, Status, fs};
use crate::cmdline::{self, Parsed};

const LONG: [(&str, char); 5] =
    [("changes", 'c'), ("verbose", 'v'), ("recursive", 'R'), ("silent", 'f'), ("quiet", 'f')];

/// `chmod [-Rfcv] MODE FILE…`.
pub(super) fn chmod(context: &mut Context<'_>) -> Status {
    // A mode such as `-x` looks like an option.
    let is_mode = |arg: &str| arg.starts_with('-') && arg != "--" && arg != "-" && validate(arg).is_ok();
    let args: Vec<String> =
        context.operands().iter().map(|arg| if is_mode(arg) { format!("a{arg}") } else { arg.clone() }).collect();
    let options = cmdline::parse(&args, "Rfcv", &LONG)?;
    validate(options.required()?[0])?;
    check_files(context, &options)
}

/// `chown [-RhHLPfcv] USER[:GROUP] FILE…`, `chgrp [-RhHLPfcv] GROUP FILE…`.
pub(super) fn chown(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "RhHLPfcv", &LONG)?;
    let owner = options.required()?[0];
    if !is_match("^[-[:alnum:]_.$]*(:[-[:alnum:]_.$]*)?$", owner)? {
        return Err(format!("invalid owner '{owner}'").into());
    }
    check_files(context, &options)
}

/// Fails unless the text is an octal or a symbolic mode.
pub(super) fn validate(mode: &str) -> Result<(), String> {
    const CLAUSE: &str = "[ugoa]*([-+=]([rwxXst]*|[ugo]))+";
    let is_valid = is_match(&format!("^(0*[0-7]{{1,4}}|{CLAUSE}(,{CLAUSE})*)$"), mode)?;
    if is_valid { Ok(()) } else { Err(format!("invalid mode '{mode}'")) }
}

fn is_match(pattern: &str, text: &str) -> Result<bool, String> {
    Ok(Regex::new(pattern.as_bytes(), Syntax::Extended)?.is_match(text.as_bytes()))
}

fn check_files(context: &Context<'_>, options: &Parsed<'_>) -> Status {
    let names = options.operands.get(1..).filter(|names| !names.is_empty()).ok_or("missing operand")?;
    let mut status = 0;
    for name in names {
        match context.path(name).and_then(|path| fs::info(&path, !options.has_any("Rh"))) {
            Ok(_) if options.has("v") => context.print(&format!("'{name}' retained: WASI has no modes or owners"))?,
            Ok(_) => {}
            Err(_) if options.has("f") => status = 1,
            Err(error) => context.report(name, &error),
        }
    }
    Ok(status)
}
