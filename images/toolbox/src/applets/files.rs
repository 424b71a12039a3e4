//! `touch`, `mkdir`, `rm`, `rmdir`, `unlink`, `mktemp`, `truncate`, `sync`.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use super::context::about;
use super::date::{self, Time};
use super::mode::Change;
use super::walk::{Follow, Walk};
use super::{Context, Status, fs};
use crate::cmdline::{self, FLAG, OPTIONAL};
use crate::permissions;

/// `touch [-cham] [-d DATE | -t DATE | -r FILE] FILE…`.
pub(super) fn touch(context: &mut Context<'_>) -> Status {
    let long = [("no-create", 'c'), ("date", 'd'), ("reference", 'r'), ("no-dereference", 'h')];
    let options = cmdline::parse(context.operands(), "chamfd:t:r:", &long)?;
    let mut times = match (options.value("d").or(options.value("t")), options.value("r")) {
        (Some(date), _) => [Some(date::parse(date, date::Zone::from_environment(context)?)?); 2],
        (None, Some(name)) => {
            let info = context.path(name).and_then(|path| fs::info(&path, true)).map_err(about(name))?;
            [Some(info.accessed), Some(info.modified)]
        }
        (None, None) => [Some(Time::now()); 2],
    };
    if options.has("a") != options.has("m") {
        times[usize::from(options.has("a"))] = None;
    }
    each(context, options.required()?, &|_, path| {
        if fs::info(path, !options.has("h")).is_err() {
            if options.has("c") {
                return Ok(());
            }
            OpenOptions::new().append(true).create(true).open(path)?;
        }
        fs::set_times(path, times, !options.has("h"))
    })
}

/// `mkdir [-pv] [-m MODE] DIR…`.
pub(super) fn mkdir(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "pvm:", &[("parents", 'p'), ("mode", 'm'), ("verbose", 'v')])?;
    let mode = options.value("m").map(Change::parse).transpose()?;
    each(context, options.required()?, &|name, path| {
        match options.has("p") {
            true if path.is_dir() => return Ok(()),
            true => std::fs::create_dir_all(path.components().as_path())?,
            false => std::fs::create_dir(path)?,
        }
        if let Some(mode) = &mode {
            permissions::set_mode(path, mode.apply(0o777, true, context.shell.umask))?;
        }
        if options.has("v") { context.print(&format!("created directory: '{name}'")) } else { Ok(()) }
    })
}

/// `rm [-rfiv] FILE…`.
pub(super) fn rm(context: &mut Context<'_>) -> Status {
    let long = [("recursive", 'r'), ("force", 'f'), ("verbose", 'v')];
    let options = cmdline::parse(context.operands(), "rRfiv", &long)?;
    let names = if options.has("f") { &options.operands } else { options.required()? };
    for name in names {
        // `rm -r link/` removes the symlink, and not the files behind it.
        let is_symlink = |name: &&str| context.path(name).is_ok_and(|path| path.is_symlink());
        let name = Some(name.trim_end_matches('/')).filter(is_symlink).unwrap_or(name);
        let error = match context.path(name).and_then(|path| fs::info(&path, false)) {
            Err(error) if options.has("f") && is_missing(&error) => continue,
            Err(error) => error,
            Ok(_) if matches!(fs::base_name(name), "." | ".." | "/") => {
                io::Error::other("can't remove '.', '..' or '/'")
            }
            Ok(info) if info.is_dir() && !options.has_any("rR") => io::ErrorKind::IsADirectory.into(),
            Ok(_) => {
                remove_tree(context, name, options.last_of("fi") == Some('i'), options.has("v"))?;
                continue;
            }
        };
        context.report(name, &error);
    }
    Ok(0)
}

fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Removes a file, or a directory and its contents, and reports the files that remain.
pub(super) fn remove_tree(context: &Context<'_>, name: &str, asks: bool, is_verbose: bool) -> io::Result<()> {
    let mut walk = Walk::new(name, Follow::Never);
    while let Some(entry) = walk.next(context) {
        if entry.info.is_dir() != entry.is_leaving || (asks && !context.confirm(&format!("remove '{}'", entry.name))) {
            continue;
        }
        let removed =
            if entry.is_leaving { std::fs::remove_dir(&entry.path) } else { std::fs::remove_file(&entry.path) };
        if context.check(&entry.name, removed).is_some() && is_verbose {
            context.print(&format!("removed {}'{}'", if entry.is_leaving { "directory: " } else { "" }, entry.name))?;
        }
    }
    Ok(())
}

/// `rmdir [-p] [--ignore-fail-on-non-empty] DIR…`.
pub(super) fn rmdir(context: &mut Context<'_>) -> Status {
    const TOLERANT: &str = "ignore-fail-on-non-empty";
    let options = cmdline::parse(context.operands(), "p", &[("parents", 'p'), (TOLERANT, FLAG)])?;
    each(context, options.required()?, &|name, path| {
        let count = if options.has("p") {
            Path::new(name).iter().filter(|part| *part != "/" && *part != ".").count()
        } else {
            1
        };
        match path.ancestors().take(count.max(1)).try_for_each(std::fs::remove_dir) {
            Err(error) if error.raw_os_error() == Some(libc::ENOTEMPTY) && options.has(TOLERANT) => Ok(()),
            removed => removed,
        }
    })
}

/// `unlink FILE`.
pub(super) fn unlink(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?.at_most(1)?;
    each(context, options.required()?, &|_, path| std::fs::remove_file(path))
}

/// `mktemp [-dqtu] [-p DIR] [TEMPLATE]`.
pub(super) fn mktemp(context: &mut Context<'_>) -> Status {
    const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    let long = [("directory", 'd'), ("quiet", 'q'), ("dry-run", 'u'), ("tmpdir", OPTIONAL)];
    let options = cmdline::parse(context.operands(), "dqtup:", &long)?.at_most(1)?;
    let template = options.operands.first().unwrap_or(&"tmp.XXXXXX");
    let stem = template.strip_suffix("XXXXXX").ok_or_else(|| format!("{template}: a template must end with XXXXXX"))?;
    let mut name = stem.to_owned();
    if options.operands.is_empty() || options.has_any("tp") || options.has("tmpdir") {
        let directory = options.value("p").or(options.value("tmpdir")).or(context.shell.vars.value("TMPDIR"));
        name = fs::join(directory.filter(|directory| !directory.is_empty()).unwrap_or("/tmp"), stem);
    }
    name.extend((0..6).map(|_| char::from(LETTERS[(fs::random() % LETTERS.len() as u64) as usize])));
    let path = context.path(&name)?;
    permissions::set_umask(context.shell.umask | 0o077);
    let created = match (options.has("u"), options.has("d")) {
        (true, _) => Ok(()),
        (false, true) => std::fs::create_dir(path),
        (false, false) => File::create_new(path).map(drop),
    };
    if created.is_err() && options.has("q") {
        return Ok(1);
    }
    created.map_err(about(&name))?;
    context.print(&name)?;
    Ok(0)
}

/// `truncate [-c] -s SIZE FILE…`.
pub(super) fn truncate(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "cs:", &[("size", 's'), ("no-create", 'c')])?;
    let size = cmdline::size(options.value("s").ok_or("usage: truncate [-c] -s SIZE FILE…")?)?;
    each(context, options.required()?, &|_, path| match OpenOptions::new()
        .write(true)
        .create(!options.has("c"))
        .truncate(false)
        .open(path)
    {
        Err(error) if options.has("c") && is_missing(&error) => Ok(()),
        file => file?.set_len(size),
    })
}

/// `sync [-d] [FILE…]`. WASI cannot flush a file system, so without operands each file of the container is flushed.
pub(super) fn sync(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "d", &[])?;
    if cfg!(target_os = "wasi") && options.operands.is_empty() {
        let mut walk = Walk::new("/", Follow::Never);
        while let Some(entry) = walk.next(context) {
            if matches!(entry.name.as_str(), "/dev" | "/proc" | "/sys") {
                walk.prune();
            } else if entry.info.kind == fs::Kind::File || entry.is_leaving {
                // Like sync(2), this reports no errors. A read-only file has nothing to flush.
                let _ = File::open(&entry.path).and_then(|file| file.sync_all());
            }
        }
    }
    each(context, &options.operands, &|_, path| File::open(path)?.sync_all())
}

/// Applies `act` to the name and the path of each operand, and reports those that fail.
pub(super) fn each(context: &Context<'_>, names: &[&str], act: &dyn Fn(&str, &Path) -> io::Result<()>) -> Status {
    for name in names {
        context.check(name, context.path(name).and_then(|path| act(name, &path)));
    }
    Ok(0)
}
