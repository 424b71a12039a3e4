//! Writing of archives in the GNU format.

use std::io::{self, BufWriter, Read, Write};

use tar::{EntryType, Header};

use super::{Request, confine, within};
use crate::applets::context::{CHUNK, about};
use crate::applets::fs::{self, Kind};
use crate::applets::walk::{Entry, Follow, Walk};
use crate::applets::{Context, Failure, Status, gzip};
use crate::permissions::{self, Attributes};
use crate::shell::bytes;

/// Size of a header, and the unit that data is padded to.
const RECORD: u64 = 512;
/// Size of the fields for a name and for a link's target.
const NAME_FIELD: usize = 100;

pub(super) fn run(context: &Context<'_>, request: &Request<'_>) -> Status {
    let Request { options, archive, .. } = *request;
    if request.members.is_empty() {
        return Err("refusing to create an empty archive; name a file".into());
    }
    let is_named = |suffixes: &[&str]| options.has("a") && suffixes.iter().any(|suffix| archive.ends_with(suffix));
    if is_named(&["bz2", "xz", "lzma", "zst", ".Z"]) {
        return Err(format!("{archive}: only gzip compression is supported").into());
    }
    let mut output = BufWriter::with_capacity(CHUNK, context.create(archive).map_err(about(archive))?);
    if options.has("z") || is_named(&["gz"]) {
        let mut encoder = gzip::encoder(&mut output, 6);
        write_archive(context, request, &mut encoder)?;
        encoder.try_finish()?;
    } else {
        write_archive(context, request, &mut output)?;
    }
    output.flush()?;
    Ok(0)
}

fn write_archive(context: &Context<'_>, request: &Request<'_>, output: &mut dyn Write) -> Result<(), Failure> {
    let Request { options, archive, .. } = *request;
    let own_id = fs::info(&context.path(archive)?, true).ok().map(|info| info.id);
    // The files with several names, each with the name under which its data is stored.
    let mut linked: Vec<((u64, u64), String)> = Vec::new();
    if request.members.iter().any(|(_, member)| confine(member) != member) {
        context.print_error("removing leading '/' from member names");
    }
    for (directory, member) in &request.members {
        let root = within(directory, member);
        let mut walk = Walk::new(&root, if options.has("h") { Follow::Always } else { Follow::Never });
        while let Some(entry) = walk.next(context) {
            let full_name = &entry.name[root.len() - member.len()..];
            let name = confine(full_name).trim_end_matches('/');
            let is_excluded = request.excludes(full_name);
            if is_excluded || options.has("no-recursion") {
                walk.prune();
            }
            if entry.is_leaving || is_excluded || name.is_empty() {
                continue;
            }
            if Some(entry.info.id) == own_id {
                context.print_error(format_args!("{name}: file is the archive; skipping"));
                continue;
            }
            let name = if entry.info.is_dir() { format!("{name}/") } else { name.to_owned() };
            let first_name = linked.iter().find(|(id, _)| *id == entry.info.id).map(|(_, name)| name.clone());
            if write_entry(context, &entry, &name, first_name, output)? && entry.info.links > 1 {
                linked.push((entry.info.id, name.clone()));
            }
            match options.has("v") {
                true if archive == "-" => context.print_note(&name),
                true => context.print(&name)?,
                false => {}
            }
        }
    }
    Ok(output.write_all(&[0; 2 * RECORD as usize])?)
}

/// Writes one member and returns whether it has data. `first_name` is an earlier name of the same file.
fn write_entry(
    context: &Context<'_>,
    entry: &Entry,
    name: &str,
    first_name: Option<String>,
    output: &mut dyn Write,
) -> Result<bool, Failure> {
    let (kind, target) = match (entry.info.kind, first_name) {
        (Kind::File, None) => (EntryType::Regular, String::new()),
        (Kind::File, Some(first_name)) => (EntryType::Link, first_name),
        (Kind::Directory, _) => (EntryType::Directory, String::new()),
        (Kind::Symlink, _) => {
            let Some(target) = context.check(name, fs::link_target(&entry.path)) else { return Ok(false) };
            (EntryType::Symlink, target)
        }
        (Kind::Special(_), _) => {
            context.print_error(format_args!("{name}: special file ignored"));
            return Ok(false);
        }
    };
    let attributes = permissions::get(&entry.path, kind != EntryType::Symlink);
    let Some(attributes) = context.check(name, attributes) else { return Ok(false) };
    let [stored_name, target] = [name, &target].map(|text| bytes::encode(text.as_bytes()));

    let mut file = None;
    if kind == EntryType::Regular {
        let Some(opened) = context.check(name, std::fs::File::open(&entry.path)) else { return Ok(false) };
        file = Some(opened);
    }
    for (kind, text) in [(EntryType::GNULongLink, &target), (EntryType::GNULongName, &stored_name)] {
        if text.len() >= NAME_FIELD {
            let size = text.len() as u64 + 1;
            output.write_all(
                header(kind, Attributes { mode: 0, user: 0, group: 0 }, b"././@LongLink", b"", size, 0).as_bytes(),
            )?;
            write_data(context, &mut text.as_slice(), size, output)?;
        }
    }
    let size = if file.is_some() { entry.info.size } else { 0 };
    output.write_all(header(kind, attributes, &stored_name, &target, size, entry.info.modified.seconds).as_bytes())?;
    let Some(mut file) = file else { return Ok(false) };
    if write_data(context, &mut file, size, output)? > 0 {
        context.report(name, &io::Error::other("the file shrank while it was read; padded with zeros"));
    }
    Ok(true)
}

/// Writes `size` bytes and the padding to a whole record. Returns the number of bytes that the input lacked.
fn write_data(context: &Context<'_>, input: &mut dyn Read, size: u64, output: &mut dyn Write) -> Result<u64, Failure> {
    let mut data = input.take(size);
    context.copy(&mut data, output)?;
    context.copy(&mut io::repeat(0).take(data.limit() + size.next_multiple_of(RECORD) - size), output)?;
    Ok(data.limit())
}

/// Returns a header. The names are copied as they are, because `Header::set_path` would remove a leading `./`.
fn header(kind: EntryType, attributes: Attributes, name: &[u8], target: &[u8], size: u64, modified: i64) -> Header {
    let mut header = Header::new_gnu();
    let fields = header.as_old_mut();
    for (field, text) in [(&mut fields.name, name), (&mut fields.linkname, target)] {
        field.iter_mut().zip(text).for_each(|(slot, byte)| *slot = *byte);
    }
    header.set_entry_type(kind);
    header.set_mode(attributes.mode);
    header.set_uid(attributes.user.into());
    header.set_gid(attributes.group.into());
    header.set_size(size);
    header.set_mtime(modified.max(0) as u64);
    header.set_cksum();
    header
}
