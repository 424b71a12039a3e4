//! `ln`, `readlink` and `realpath`.

use std::io::{self, Write};
use std::path::Path;

use super::{Context, Status, copy, files, fs};
use crate::cmdline::{self, Parsed};
use crate::shell::bytes;

/// `ln [-sfnbTv] [-S SUFFIX] TARGET… [LINK | DIR]`.
pub(super) fn ln(context: &mut Context<'_>) -> Status {
    let long = [("symbolic", 's'), ("force", 'f'), ("no-dereference", 'n'), ("verbose", 'v')];
    let options = cmdline::parse(context.operands(), "sfnbTvS:", &long)?;
    let mut operands = options.operands.clone();
    if operands.len() == 1 {
        operands.push(".");
    }
    for (target, name) in copy::pairs(context, &options, &operands, !options.has("n"))? {
        if context.check(&name, link(context, &options, target, &name)).is_some() && options.has("v") {
            context.print(&format!("'{name}' -> '{target}'"))?;
        }
    }
    Ok(0)
}

fn link(context: &Context<'_>, options: &Parsed<'_>, target: &str, name: &str) -> io::Result<()> {
    let (original, path) = (context.path(target)?, context.path(name)?);
    if !options.has("s") {
        fs::info(&original, false)?;
    }
    if options.has("b") && fs::info(&path, false).is_ok() {
        std::fs::rename(&path, context.path(&format!("{name}{}", options.value("S").unwrap_or("~")))?)?;
    } else if options.has("f") && fs::info(&path, false).is_ok() {
        if !options.has("s") && fs::resolve(&original)? == fs::resolve(&path)? && !path.is_symlink() {
            return Err(io::Error::other("the target and the link are the same file"));
        }
        // The old file stays if the link cannot be created.
        let temporary = path.with_file_name(format!(".ln{:x}", fs::random()));
        create(options, target, &original, &temporary)?;
        let renamed = std::fs::rename(&temporary, &path);
        return fs::remove_if_present(&temporary).and(renamed);
    }
    create(options, target, &original, &path)
}

fn create(options: &Parsed<'_>, target: &str, original: &Path, link: &Path) -> io::Result<()> {
    if options.has("s") { fs::symlink(Path::new(target), link) } else { std::fs::hard_link(original, link) }
}

/// `readlink [-fenvqs] FILE…`.
pub(super) fn readlink(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "fenvqs", &[("canonicalize", 'f')])?;
    let mut status = 0;
    for name in options.required()? {
        let target = context.path(name).and_then(|path| match options.last_of("fe") {
            Some('e') => fs::info(&path, true).and_then(|_| fs::resolve(&path)),
            Some(_) => fs::resolve(&path),
            None => std::fs::read_link(path),
        });
        match target {
            Ok(target) if options.has("n") => {
                context.output.write_all(&bytes::encode(target.as_os_str().as_encoded_bytes()))?
            }
            Ok(target) => context.print(&bytes::from_path(target))?,
            Err(error) if options.has("v") => context.report(name, &error),
            Err(_) => status = 1,
        }
    }
    Ok(status)
}

/// `realpath [-e] FILE…`.
pub(super) fn realpath(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "e", &[])?;
    files::each(context, options.required()?, &|_, path| {
        if options.has("e") {
            fs::info(path, true)?;
        }
        context.print(&bytes::from_path(fs::resolve(path)?))
    })
}
