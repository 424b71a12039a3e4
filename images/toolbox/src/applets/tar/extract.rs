//! Listing and extraction of archives.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tar::{Archive, EntryType, Header};

use super::{Request, confine, covers};
use crate::applets::context::{about, read_up_to};
use crate::applets::date::{Time, Zone};
use crate::applets::{Context, Failure, Status, fs, gzip, mode};
use crate::permissions::{self, Attributes};
use crate::shell::bytes;

/// The work that waits for the end of the archive.
#[derive(Default)]
struct Deferred {
    /// The targets and paths of symlinks. Creating them last keeps other members from being written through them.
    symlinks: Vec<(String, PathBuf)>,
    /// The directories. Each new entry would change their times, and their modes may forbid new entries.
    directories: Vec<(PathBuf, Attributes, Time)>,
}

/// The header of a member.
struct Member {
    name: String,
    target: String,
    kind: EntryType,
    size: u64,
    modified: Time,
    attributes: Attributes,
}

pub(super) fn run(context: &Context<'_>, request: &Request<'_>) -> Status {
    let mut input = context.open(request.archive).map_err(about(request.archive))?;
    let magic = read_up_to(&mut input, 6)?;
    let mut input = magic.as_slice().chain(input);
    match magic[..] {
        [0x1f, 0x8b, ..] => read_archive(context, request, &mut gzip::decoder(&mut input)),
        [b'B', b'Z', b'h', _, b'1', b'A'] | [0xfd, b'7', b'z', ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            Err(format!("{}: only gzip compression is supported", request.archive).into())
        }
        [] => Err("short read: the archive is empty".into()),
        _ if request.options.has("z") => Err(format!("{}: not in gzip format", request.archive).into()),
        _ => read_archive(context, request, &mut input),
    }
}

fn read_archive(context: &Context<'_>, request: &Request<'_>, input: &mut dyn Read) -> Status {
    let options = request.options;
    let stripped = options.number("strip-components")?.unwrap_or(0);
    let (mut archive, mut deferred) = (Archive::new(input), Deferred::default());
    let mut unmatched: Vec<&str> = request.members.iter().map(|(_, pattern)| pattern.as_str()).collect();
    // The crate's messages quote the header, which can be any binary data.
    let damaged = |_| "the archive is damaged, truncated or not in tar format";
    for entry in archive.entries()? {
        let mut entry = entry.map_err(damaged)?;
        let member = Member {
            name: confine(&bytes::decode(&entry.path_bytes())).to_owned(),
            target: bytes::decode(&entry.link_name_bytes().unwrap_or_default()),
            kind: entry.header().entry_type(),
            size: entry.size(),
            modified: Time::from_seconds(entry.header().mtime().unwrap_or(0) as i64),
            attributes: attributes(entry.header()),
        };
        let is_named = |pattern: &str| covers(confine(pattern), &member.name);
        let is_selected = (request.members.is_empty() && !options.has("T"))
            || request.members.iter().any(|(_, pattern)| is_named(pattern));
        unmatched.retain(|pattern| !is_named(pattern));
        if !is_selected || request.excludes(&member.name) || member.kind == EntryType::XGlobalHeader {
            continue;
        }
        let line = match options.count("v") + options.count("t") {
            0 => None,
            1 => Some(member.name.clone()),
            _ => Some(long_line(context, entry.header(), &member)?),
        };
        match line {
            Some(line) if options.has("O") => context.print_note(&line),
            Some(line) => context.print(&line)?,
            None => {}
        }
        if options.has("x") && options.has("O") {
            context.copy(&mut entry, &mut context.output.clone())?;
        } else if options.has("x") {
            extract(context, request, &member, &mut entry, stripped, &mut deferred)
                .map_err(|failure| failure.about(&member.name))?;
        }
    }
    // Reading to the end verifies gzip's checksum, and lets the writer of a pipe finish.
    context.copy(archive.into_inner(), &mut io::sink())?;
    for (target, path) in deferred.symlinks {
        let created = fs::remove_if_present(&path).and_then(|()| fs::symlink(Path::new(&target), &path));
        context.check(&path.to_string_lossy(), created);
    }
    for (path, attributes, time) in deferred.directories.into_iter().rev() {
        // A symlink that was there before leads to a directory that is not in the archive.
        if !path.is_symlink() {
            restore(context, request, &path, attributes, time);
        }
    }
    for pattern in unmatched {
        context.report(pattern, &io::Error::other("not found in archive"));
    }
    Ok(0)
}

fn extract(
    context: &Context<'_>,
    request: &Request<'_>,
    member: &Member,
    data: &mut dyn Read,
    stripped: usize,
    deferred: &mut Deferred,
) -> Result<(), Failure> {
    let locate = |name: &str| {
        let name =
            name.splitn(stripped.saturating_add(1), '/').nth(stripped).map(confine).filter(|name| !name.is_empty())?;
        Some(context.shell.path(Path::new(&request.directory).join(name).components().collect::<PathBuf>()))
    };
    let Some(path) = locate(&member.name) else { return Ok(()) };
    let is_dir = member.kind.is_dir() || member.name.ends_with('/');
    if let Some(directory) = if is_dir { Some(&*path) } else { path.parent() }.filter(|directory| !directory.is_dir()) {
        std::fs::create_dir_all(directory)?;
    }
    if is_dir {
        deferred.directories.push((path, member.attributes, member.modified));
        return Ok(());
    }
    if request.options.has("k") && fs::info(&path, false).is_ok() {
        return Err(io::Error::from_raw_os_error(libc::EEXIST).into());
    }
    match member.kind {
        EntryType::Symlink => deferred.symlinks.push((member.target.clone(), path)),
        EntryType::Link => {
            let original = locate(confine(&member.target)).ok_or("the target of the link is not extracted")?;
            if original != path {
                fs::remove_if_present(&path)?;
                std::fs::hard_link(original, path)?;
            }
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            // A file that cannot be removed, such as a mounted one, may still be writable.
            if let Err(error) = fs::remove_if_present(&path)
                && path.is_symlink()
            {
                return Err(error.into());
            }
            let mut data = data.take(member.size);
            context.copy(&mut data, &mut File::create(&path)?)?;
            if data.limit() > 0 {
                return Err("short read: the archive is truncated".into());
            }
            restore(context, request, &path, member.attributes, member.modified);
        }
        _ => context.report(&member.name, &io::Error::other("WASI cannot create special files")),
    }
    Ok(())
}

fn attributes(header: &Header) -> Attributes {
    let [user, group] = [header.uid(), header.gid()].map(|id| id.ok().and_then(|id| id.try_into().ok()).unwrap_or(0));
    Attributes { mode: header.mode().unwrap_or(0) & mode::ALL, user, group }
}

/// Sets a file's times, mode and owner. As in busybox, a file whose attributes cannot be set still counts as extracted.
fn restore(context: &Context<'_>, request: &Request<'_>, path: &Path, attributes: Attributes, time: Time) {
    let options = request.options;
    if !options.has("m") {
        let _ = fs::set_times(path, [Some(time); 2], true);
    }

    let umask = if options.has("no-same-permissions") { context.shell.umask } else { 0 };
    let _ = permissions::set_mode(path, attributes.mode & !umask);
    let _ = match (options.has("o"), options.has("same-owner")) {
        (true, _) => Ok(()),
        (false, true) => permissions::set_owner(path, true, Some(attributes.user), Some(attributes.group)),
        (false, false) => permissions::preserve_owner(path, true, attributes),
    };
}

/// Returns the line of `tar -tv`.
fn long_line(context: &Context<'_>, header: &Header, member: &Member) -> Result<String, Failure> {
    let mut line = String::from(match member.kind {
        EntryType::Directory => 'd',
        EntryType::Symlink => 'l',
        EntryType::Char => 'c',
        EntryType::Block => 'b',
        EntryType::Fifo => 'p',
        _ => '-',
    });
    line += &mode::letters(member.attributes.mode);
    let owner = |name: Option<&[u8]>, id: io::Result<u64>| match name {
        None | Some([]) => id.unwrap_or(0).to_string(),
        Some(name) => String::from_utf8_lossy(name).into_owned(),
    };
    let (user, group) = (owner(header.username_bytes(), header.uid()), owner(header.groupname_bytes(), header.gid()));
    let date = Zone::from_environment(context).unwrap_or(&Zone::default()).format("%F %T", member.modified)?;
    let arrow = if member.target.is_empty() { "" } else { " -> " };
    Ok(format!("{line} {user}/{group} {:9} {date} {}{arrow}{}", member.size, member.name, member.target))
}
