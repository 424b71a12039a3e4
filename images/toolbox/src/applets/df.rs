//! `df`.
//!
//! WASI has no `statvfs`. Instead, the node presents each mounted directory as a symlink `/proc/self/statfs/N`, whose
//! target is `SIZE USED AVAILABLE PATH`, in bytes.

use std::io;
use std::path::Path;

use super::context::about;
use super::format::human_size;
use super::{Context, Status, fs};
use crate::cmdline;

struct Volume {
    /// The size, the used space and the available space.
    bytes: [u64; 3],
    mount_point: String,
}

impl Volume {
    /// Returns the volume with an index, or `None` after the last one.
    fn read(index: usize) -> io::Result<Option<Volume>> {
        let line = match fs::link_target(Path::new(&format!("/proc/self/statfs/{index}"))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            line => line?,
        };
        Volume::parse(&line).map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    fn parse(line: &str) -> Option<Volume> {
        let mut words = line.splitn(4, ' ');
        let mut number = || words.next()?.parse().ok();
        Some(Volume { bytes: [number()?, number()?, number()?], mount_point: words.next()?.to_owned() })
    }
}

/// `df [-Pkmh] [-B SIZE] [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "PkmhB:", &[("human-readable", 'h'), ("portability", 'P')])?;
    let (heading, unit) = match (options.last_of("kmhB"), options.value("B")) {
        (Some('h'), _) => ("     Size".to_owned(), None),
        (Some('m'), _) => ("1M-blocks".to_owned(), Some(1 << 20)),
        (Some('B'), Some(size)) => (format!("{size}-blocks"), Some(cmdline::size(size)?)),
        _ if options.has("P") => ("1024-blocks".to_owned(), Some(1024)),
        _ => ("1K-blocks".to_owned(), Some(1024)),
    };
    if unit == Some(0) {
        return Err("-B: the block size must be positive".into());
    }
    // Skipping a volume that cannot be measured would report the figures of the root for its files.
    let mut volumes = Vec::new();
    while let Some(volume) = Volume::read(volumes.len()).map_err(about("can't measure a volume"))? {
        volumes.push(volume);
    }
    if volumes.is_empty() {
        return Err("the runtime does not report the size of file systems; use du".into());
    }
    let print = |Volume { bytes: [size, used, available], mount_point }: &Volume| {
        // Busybox rounds to the nearest percent.
        let total = used.saturating_add(*available).max(1);
        let percent = used.saturating_mul(100).saturating_add(total / 2) / total;
        let [size, used, available] = [size, used, available]
            .map(|bytes| unit.map_or(human_size(*bytes), |unit| bytes.div_ceil(unit).to_string()));
        context.print(&format!("{:20} {size:>9} {used:>9} {available:>9} {percent:3}% {mount_point}", "husk"))
    };
    let share = if options.has("P") { "Capacity" } else { "Use%" };
    context.print(&format!("Filesystem           {heading:15}Used Available {share} Mounted on"))?;
    if options.operands.is_empty() {
        volumes.iter().try_for_each(print)?;
    }
    for name in &options.operands {
        let path = context.path(name).and_then(|path| fs::info(&path, true).and_then(|_| fs::resolve(&path)));
        let Some(path) = context.check(name, path) else { continue };
        let containing = volumes.iter().filter(|volume| path.starts_with(&volume.mount_point));
        match containing.max_by_key(|volume| volume.mount_point.len()) {
            Some(volume) => print(volume)?,
            None => context.report(name, &io::Error::other("can't find mount point")),
        }
    }
    Ok(0)
}
