//! `cmp` and `diff`. Both exit with 1 if the files differ and with 2 after an error.

use std::io::Write;
use std::ops::Range;

use similar::algorithms::{Capture, Replace, myers};
use similar::{DiffOp, DiffTag};

use super::context::{CHUNK, about, read_up_to};
use super::{Context, Failure, Status, fs};
use crate::cmdline::{self, Parsed};

/// `cmp [-ls] [-n LENGTH] FILE1 [FILE2]`.
pub(super) fn cmp(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "lsn:", &[("silent", 's'), ("quiet", 's')]);
    let options = options.and_then(|options| options.at_most(2)).map_err(|message| Failure::Message(2, message))?;
    match compare_bytes(context, &options) {
        Err(Failure::Message(..)) if options.has("s") => Ok(2),
        status => status.map_err(|failure| failure.with_status(2)),
    }
}

fn compare_bytes(context: &Context<'_>, options: &Parsed<'_>) -> Status {
    let (first, second) = (options.required()?[0], *options.operands.get(1).unwrap_or(&"-"));
    let (mut left, mut right) =
        (context.open(first).map_err(about(first))?, context.open(second).map_err(about(second))?);
    let limit = options.value("n").map_or(Ok(u64::MAX), cmdline::size)?;
    let (mut position, mut line, mut status) = (0, 1_u64, 0);
    loop {
        let count = (limit - position).min(CHUNK as u64);
        let (a, b) = (read_up_to(&mut left, count)?, read_up_to(&mut right, count)?);
        for (a, b) in a.iter().zip(&b) {
            position += 1;
            if a != b {
                status = 1;
                match options.last_of("ls") {
                    Some('l') => context.print(&format!("{position} {a:3o} {b:3o}"))?,
                    Some(_) => return Ok(1),
                    None => {
                        return Ok(context
                            .print(&format!("{first} {second} differ: char {position}, line {line}"))
                            .map(|()| 1)?);
                    }
                }
            }
            line += u64::from(*a == b'\n');
        }
        if a.len() != b.len() {
            if !options.has("s") {
                context.print_error(format_args!("EOF on {}", if a.len() < b.len() { first } else { second }));
            }
            return Ok(1);
        } else if a.is_empty() {
            return Ok(status);
        }
    }
}

/// `diff [-abiNqrsuw] [-U LINES] FILE1 FILE2`. As in busybox, the output is always a unified diff.
pub(super) fn diff(context: &mut Context<'_>) -> Status {
    let run = || {
        let long = [("brief", 'q'), ("recursive", 'r'), ("new-file", 'N')];
        let options = cmdline::parse(context.operands(), "abiNqrsuwU:", &long)?;
        let &[old, new] = &options.operands[..] else { return Err("usage: diff [OPTIONS] FILE1 FILE2".into()) };
        match (is_dir(context, old), is_dir(context, new)) {
            (true, true) => diff_directories(context, &options, old, new),
            (true, false) => diff_files(context, &options, &fs::join(old, fs::base_name(new)), new),
            (false, true) => diff_files(context, &options, old, &fs::join(new, fs::base_name(old))),
            (false, false) => diff_files(context, &options, old, new),
        }
    };
    run().map_err(|failure| failure.with_status(2))
}

fn is_dir(context: &Context<'_>, name: &str) -> bool {
    context.path(name).is_ok_and(|path| path.is_dir())
}

fn diff_directories(context: &Context<'_>, options: &Parsed<'_>, old: &str, new: &str) -> Status {
    let list = |name| {
        if is_dir(context, name) { fs::list(&context.shell.path(name)).map_err(about(name)) } else { Ok(Vec::new()) }
    };
    let (old_names, new_names) = (list(old)?, list(new)?);
    let mut names = [&old_names[..], &new_names].concat();
    names.sort();
    names.dedup();
    let mut status = 0;
    for name in &names {
        let (a, b) = (fs::join(old, name), fs::join(new, name));
        let (is_in_old, is_in_new) = (old_names.binary_search(name).is_ok(), new_names.binary_search(name).is_ok());
        if is_in_old != is_in_new && !options.has("N") {
            context.print(&format!("Only in {}: {name}", if is_in_old { old } else { new }))?;
            status = 1;
        } else if (is_in_old && !is_dir(context, &a)) || (is_in_new && !is_dir(context, &b)) {
            status |= diff_files(context, options, &a, &b)?;
        } else if options.has("r") {
            status |= diff_directories(context, options, &a, &b)?;
        } else {
            context.print(&format!("Common subdirectories: {a} and {b}"))?;
        }
    }
    Ok(status)
}

fn diff_files(context: &Context<'_>, options: &Parsed<'_>, old_name: &str, new_name: &str) -> Status {
    let read = |name| match context.read(name) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && options.has("N") => Ok(Vec::new()),
        text => text.map_err(about(name)),
    };
    let (old_text, new_text) = (read(old_name)?, read(new_name)?);
    let [old, new] = [&old_text, &new_text].map(|text| text.split_inclusive(|byte| *byte == b'\n').collect::<Vec<_>>());
    let [old_keys, new_keys] =
        [&old, &new].map(|lines| lines.iter().map(|line| key(options, line)).collect::<Vec<_>>());
    if old_keys == new_keys {
        if options.has("s") {
            context.print(&format!("Files {old_name} and {new_name} are identical"))?;
        }
        return Ok(0);
    }
    if options.has("q") || (!options.has("a") && (old_text.contains(&0) || new_text.contains(&0))) {
        context.print(&format!("Files {old_name} and {new_name} differ"))?;
        return Ok(1);
    }
    let mut hook = Replace::new(Capture::new());
    let Ok(()) = myers::diff(&mut hook, &old_keys, 0..old.len(), &new_keys, 0..new.len());
    let mut text = format!("--- {old_name}\n+++ {new_name}\n").into_bytes();
    for hunk in similar::group_diff_ops(hook.into_inner().into_ops(), options.number("U")?.unwrap_or(3).min(1 << 30)) {
        let span = |range: fn(&DiffOp) -> Range<usize>| match (
            range(&hunk[0]).start,
            hunk.iter().map(|op| range(op).len()).sum(),
        ) {
            (start, 0) => format!("{start},0"),
            (start, 1) => (start + 1).to_string(),
            (start, count) => format!("{},{count}", start + 1_usize),
        };
        writeln!(text, "@@ -{} +{} @@", span(DiffOp::old_range), span(DiffOp::new_range))?;
        for (tag, removed, added) in hunk.iter().map(DiffOp::as_tag_tuple) {
            let (mark, added) = if tag == DiffTag::Equal { (b' ', 0..0) } else { (b'-', added) };
            for (mark, line) in
                old[removed].iter().map(|line| (mark, line)).chain(new[added].iter().map(|line| (b'+', line)))
            {
                text.push(mark);
                text.extend(*line);
                if !line.ends_with(b"\n") {
                    text.extend(b"\n\\ No newline at end of file\n");
                }
            }
        }
    }
    context.output.clone().write_all(&text)?;
    Ok(1)
}

/// Returns the form of a line that is compared.
fn key(options: &Parsed<'_>, line: &[u8]) -> Vec<u8> {
    let mut key = if options.has("i") { line.to_ascii_lowercase() } else { line.to_vec() };
    if options.has("w") {
        key.retain(|byte| !byte.is_ascii_whitespace());
    } else if options.has("b") {
        key = key.trim_ascii_end().iter().map(|byte| if byte.is_ascii_whitespace() { b' ' } else { *byte }).collect();
        key.dedup_by(|a, b| (*a, *b) == (b' ', b' '));
    }
    key
}
