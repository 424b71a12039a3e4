//! `cp`, `mv` and `install`.

use std::io;
use std::path::Path;

use super::context::about;
use super::fs::{self, Kind};
use super::mode::Change;
use super::ownership::Owner;
use super::walk::{Entry, Follow, Walk};
use super::{Context, Failure, Status, files};
use crate::cmdline::{self, FLAG, OPTIONAL, Parsed, VALUE};
use crate::permissions;
use crate::shell::stream::Stream;

/// The long options that the three applets share.
const LONG: [(&str, char); 11] = [
    ("archive", 'a'),
    ("dereference", 'L'),
    ("force", 'f'),
    ("interactive", 'i'),
    ("no-clobber", 'n'),
    ("no-dereference", 'P'),
    ("no-target-directory", 'T'),
    ("recursive", 'r'),
    ("target-directory", 't'),
    ("update", 'u'),
    ("verbose", 'v'),
];

/// The attributes that a copy gets from its original.
#[derive(Clone, Copy, Default)]
struct Preserved {
    times: bool,
    mode: bool,
    owner: bool,
}

/// The way in which files are copied.
struct Copier<'a> {
    /// The command line, for the flags that decide about existing files.
    options: &'a Parsed<'a>,
    follow: Follow,
    recurses: bool,
    preserved: Preserved,
    is_verbose: bool,
    /// Whether each copy is flushed to storage, because its original is about to be removed.
    syncs: bool,
}

/// `cp [-arRPLHdpfinlsTuv] [-t DIR] SOURCE… DEST`.
pub(super) fn cp(context: &mut Context<'_>) -> Status {
    let own = [("preserve", OPTIONAL), ("no-preserve", VALUE), ("parents", FLAG), ("remove-destination", FLAG)];
    let long = [&LONG[..], &own].concat();
    let options = cmdline::parse(context.operands(), "arRPLHdpfinlsTuvt:", &long)?;
    let recurses = options.has_any("arR");
    let follow =
        Follow::from_flags(&options, if recurses || options.has("d") { Follow::Never } else { Follow::Always });
    let preserved = preserved(&options)?;
    let is_verbose = options.has("v");
    let copier = Copier { options: &options, follow, recurses, preserved, is_verbose, syncs: false };
    for (source, target) in pairs(context, &options, &options.operands, true)? {
        if options.has("parents") {
            create_parent(context, &target)?;
        }
        copier.copy_tree(context, source, &target);
    }
    Ok(0)
}

/// Returns the attributes that `cp` preserves.
fn preserved(options: &Parsed<'_>) -> Result<Preserved, String> {
    let mut preserved = Preserved::default();
    for (option, list) in &options.items {
        if !matches!(option.as_str(), "a" | "p" | "preserve" | "no-preserve") {
            continue;
        }
        let preserves = option != "no-preserve";
        for attribute in list.unwrap_or("all").split(',') {
            match attribute {
                "all" => preserved = Preserved { times: preserves, mode: preserves, owner: preserves },
                "timestamps" => preserved.times = preserves,
                "mode" => preserved.mode = preserves,
                "ownership" => preserved.owner = preserves,
                _ => return Err(format!("--{option}={attribute}: use mode, ownership, timestamps or all")),
            }
        }
    }
    Ok(preserved)
}

/// `mv [-finTuv] [-t DIR] SOURCE… DEST`.
pub(super) fn mv(context: &mut Context<'_>) -> Status {
    let long: Vec<_> = LONG.into_iter().filter(|(_, letter)| "finTtuv".contains(*letter)).collect();
    let options = cmdline::parse(context.operands(), "finTuvt:", &long)?;
    for (source, target) in pairs(context, &options, &options.operands, true)? {
        context.check(&format!("can't move '{source}' to '{target}'"), move_file(context, &options, source, &target));
    }
    Ok(0)
}

fn move_file(context: &Context<'_>, options: &Parsed<'_>, source: &str, target: &str) -> io::Result<()> {
    let (from, to) = (context.path(source)?, context.path(target)?);
    let info = fs::info(&from, false)?;
    if !may_replace(context, options, &info, target) {
        return Ok(());
    }
    match std::fs::rename(&from, &to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            if matches!(fs::base_name(source), "." | "..") {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            if info.is_dir() && fs::list(&to).is_ok_and(|names| !names.is_empty()) {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            // One volume can be mounted twice, and removing the target would then remove the source.
            if fs::info(&to, false).is_ok_and(|existing| existing.id == info.id) {
                return Err(io::Error::other("they are the same file"));
            }
            if !info.is_dir() {
                fs::remove_if_present(&to)?;
            }
            let options = &Parsed { items: Vec::new(), operands: Vec::new() };
            let copier = Copier {
                options,
                follow: Follow::Never,
                recurses: true,
                preserved: Preserved { times: true, mode: true, owner: true },
                is_verbose: false,
                syncs: true,
            };
            // The source is removed only after a complete copy.
            if !copier.copy_tree(context, source, target) {
                return Ok(());
            }
            files::remove_tree(context, source, false, false)?;
        }
        renamed => renamed?,
    }
    if options.has("v") { context.print(&format!("'{source}' -> '{target}'")) } else { Ok(()) }
}

/// `install [-cDpv] [-m MODE] [-o USER] [-g GROUP] [-t DIR] SOURCE… DEST`, `install -d DIR…`.
pub(super) fn install(context: &mut Context<'_>) -> Status {
    let long = [("directory", 'd'), ("mode", 'm'), ("owner", 'o'), ("group", 'g'), ("target-directory", 't')];
    let options = cmdline::parse(context.operands(), "cdDpvTm:o:g:t:", &long)?;
    let mode = Change::parse(options.value("m").unwrap_or("755"))?;
    let owner = Owner::new(context, options.value("o"), options.value("g"))?;
    let finish = |path: &Path| {
        permissions::set_mode(path, mode.apply(0, options.has("d"), 0))?;
        owner.apply(context, path, true)
    };

    if options.has("d") {
        return files::each(context, options.required()?, &|_, path| {
            std::fs::create_dir_all(path).and_then(|()| finish(path))
        });
    }
    if let Some(directory) = options.value("t").filter(|_| options.has("D")) {
        context.path(directory).and_then(std::fs::create_dir_all).map_err(about(directory))?;
    }
    let copier = Copier {
        options: &options,
        follow: Follow::Always,
        recurses: false,
        preserved: Preserved { times: options.has("p"), ..Preserved::default() },
        is_verbose: options.has("v"),
        syncs: false,
    };
    for (source, target) in pairs(context, &options, &options.operands, true)? {
        if options.has("D") {
            create_parent(context, &target)?;
        }
        if copier.copy_tree(context, source, &target) {
            context.check(&target, finish(&context.path(&target)?));
        }
    }
    Ok(0)
}

fn create_parent(context: &Context<'_>, name: &str) -> Result<(), Failure> {
    context.path(name)?.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(about(name))
}

/// Returns each source with its destination. If `follows` is set, the last operand can be a symlink to a directory.
pub(super) fn pairs<'a>(
    context: &Context<'_>,
    options: &Parsed<'a>,
    operands: &[&'a str],
    follows: bool,
) -> Result<Vec<(&'a str, String)>, Failure> {
    let (sources, target) = match (options.value("t"), operands) {
        (Some(directory), [_, ..]) => (operands, directory),
        (None, [sources @ .., target]) if !sources.is_empty() => (sources, *target),
        _ => return Err("missing operand".into()),
    };
    let is_directory = context.path(target).and_then(|path| fs::info(&path, follows)).is_ok_and(|info| info.is_dir());
    if is_directory && !options.has("T") {
        let name =
            |source| if options.has("parents") { str::trim_start_matches(source, '/') } else { fs::base_name(source) };
        // The contents of `..` are copied like those of `.`, and not to the parent of the destination.
        let name = |source| Some(name(source)).filter(|name| !matches!(*name, ".." | "/")).unwrap_or(".");
        Ok(sources.iter().map(|source| (*source, fs::join(target, name(source)))).collect())
    } else if sources.len() > 1 || options.has("t") || options.has("parents") {
        Err(format!("{target}: Not a directory").into())
    } else {
        Ok(vec![(sources[0], target.to_owned())])
    }
}

/// Returns whether the flags `-n`, `-i` and `-u` allow writing the target.
fn may_replace(context: &Context<'_>, options: &Parsed<'_>, source: &fs::Info, target: &str) -> bool {
    let Ok(existing) = context.path(target).and_then(|path| fs::info(&path, false)) else { return true };
    match options.last_of("fin") {
        _ if options.has("u") && existing.modified >= source.modified => false,
        Some('n') => false,
        Some('i') => context.confirm(&format!("overwrite '{target}'")),
        _ => true,
    }
}

/// Gives a new file the mode of its original, without the bits of the umask. A directory stays open to its owner.
pub(super) fn inherit_mode(context: &Context<'_>, original: &Path, copy: &Path) {
    let (Ok(original), Ok(current)) = (permissions::get(original, true), permissions::get(copy, true)) else { return };
    let kept = if copy.is_dir() { current.mode & 0o2700 } else { 0 };
    let mode = original.mode & 0o777 & !context.shell.umask | kept;
    if mode != current.mode {
        // Some file systems, such as FAT, have no modes.
        let _ = permissions::set_mode(copy, mode);
    }
}

impl Copier<'_> {
    /// Copies a file or a tree, and returns whether no error was reported.
    fn copy_tree(&self, context: &Context<'_>, source: &str, target: &str) -> bool {
        let had_failed = context.has_failed.replace(false);
        if (source == "/dev/null" || context.shell.fds.named(source).is_some()) && !self.recurses {
            context.check(target, self.copy_data(context, source, target));
        } else {
            self.walk(context, source, target);
        }
        let has_failed = context.has_failed.get();
        context.has_failed.set(had_failed || has_failed);
        !has_failed
    }

    fn walk(&self, context: &Context<'_>, source: &str, target: &str) {
        let mut walk = Walk::new(source, self.follow);
        let (mut root, mut is_skipped) = (None, false);
        while let Some(entry) = walk.next(context) {
            let name = match entry.depth {
                0 => target.to_owned(),
                _ => fs::join(target, entry.name[source.len()..].trim_start_matches('/')),
            };
            if entry.is_leaving && std::mem::take(&mut is_skipped) {
                continue;
            }
            let copied = match entry.info.is_dir() && !entry.is_leaving {
                true if !self.recurses => Err(io::Error::other("omitting directory; use -r")),
                true if root == Some(entry.info.id) => Err(io::Error::other("can't copy a directory into itself")),
                _ => self.copy_entry(context, &entry, &name),
            };
            if context.check(&format!("can't copy '{}' to '{name}'", entry.name), copied).is_none() {
                walk.prune();
                is_skipped = entry.info.is_dir() && !entry.is_leaving;
            } else if entry.depth == 0 {
                root = fs::info(&context.shell.path(target), true).ok().map(|info| info.id);
            }
        }
    }

    fn copy_entry(&self, context: &Context<'_>, entry: &Entry, name: &str) -> io::Result<()> {
        let to = context.path(name)?;
        if !entry.is_leaving {
            let id = |path, follows| fs::info(path, follows).ok().map(|info| info.id);
            let existing = id(&to, entry.info.kind != Kind::Symlink);
            if existing.is_some() && (existing == Some(entry.info.id) || existing == id(&entry.path, true)) {
                return Err(io::Error::other("they are the same file"));
            }
            if !entry.info.is_dir() && !may_replace(context, self.options, &entry.info, name) {
                return Ok(());
            }
            self.create(context, entry, name, &to)?;
            if existing.is_none() && (entry.info.is_dir() || self.copies_data(entry)) {
                inherit_mode(context, &entry.path, &to);
            }
            if self.is_verbose {
                context.print(&format!("'{}' -> '{name}'", entry.name))?;
            }
        }
        if entry.is_leaving || self.copies_data(entry) || entry.info.kind == Kind::Symlink {
            self.preserve_permissions(context, entry, name, &to);
        }
        if self.preserved.times && (entry.is_leaving || entry.info.kind == Kind::File) {
            // As in busybox, a file whose times cannot be set still counts as copied.
            if let Err(error) = fs::set_times(&to, [Some(entry.info.accessed), Some(entry.info.modified)], true) {
                context.print_error(format_args!("can't preserve times of '{name}': {}", super::strerror(&error)));
            }
        }
        Ok(())
    }

    fn copies_data(&self, entry: &Entry) -> bool {
        entry.info.kind == Kind::File && !self.options.has_any("ls")
    }

    /// Copies the mode and the owner as requested. A file whose attributes cannot be set still counts as copied.
    fn preserve_permissions(&self, context: &Context<'_>, entry: &Entry, name: &str, to: &Path) {
        let follows = entry.info.kind != Kind::Symlink;
        let is_needed = self.preserved.mode || self.preserved.owner;
        let Some(Ok(original)) = is_needed.then(|| permissions::get(&entry.path, follows)) else { return };

        if self.preserved.mode
            && follows
            && let Err(error) = permissions::set_mode(to, original.mode)
        {
            context.print_error(format_args!("can't preserve permissions of '{name}': {}", super::strerror(&error)));
        }
        if self.preserved.owner {
            // Only root can give a file away, and POSIX requires no message.
            let _ = permissions::preserve_owner(to, follows, original);
        }
    }

    fn create(&self, context: &Context<'_>, entry: &Entry, name: &str, to: &Path) -> io::Result<()> {
        let link = self.options.last_of("ls");
        if entry.info.is_dir() {
            return if to.is_dir() { Ok(()) } else { std::fs::create_dir(to) };
        }
        let replaces = entry.info.kind == Kind::Symlink || self.options.has("remove-destination");
        if replaces || (link.is_some() && self.options.has("f")) || (self.recurses && to.is_symlink()) {
            fs::remove_if_present(to)?;
        }
        match (link, entry.info.kind) {
            (Some('s'), _) => fs::symlink(Path::new(&entry.name), to),
            (Some(_), _) => std::fs::hard_link(&entry.path, to),
            (None, Kind::Symlink) if self.follow == Follow::Always => Err(io::ErrorKind::NotFound.into()),
            (None, Kind::Symlink) => fs::symlink(&std::fs::read_link(&entry.path)?, to),
            (None, Kind::Special(_)) if self.recurses => Err(io::Error::other("WASI cannot create special files")),
            (None, _) => self.copy_data(context, &entry.name, name),
        }
    }

    fn copy_data(&self, context: &Context<'_>, source: &str, target: &str) -> io::Result<()> {
        let as_file = |name| if name == "-" { "./-" } else { name };
        let (mut input, target) = (context.open(as_file(source))?, as_file(target));
        let mut output = match context.create(target) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && self.options.has("f") => {
                fs::remove_if_present(&context.path(target)?)?;
                context.create(target)?
            }
            output => output?,
        };
        io::copy(&mut input, &mut output)?;
        match output {
            Stream::Output(file) if self.syncs => file.sync_data(),
            _ => Ok(()),
        }
    }
}
