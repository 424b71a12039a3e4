//! `df`.
//!
//! WASI has no `statvfs`. Instead, the node presents each mounted directory as a symlink `/proc/self/statfs/N`, whose
//! target is `SIZE USED AVAILABLE PATH`, in bytes.

use std::path::Path;

use super::format::human_size;
use super::{Context, Status, fs};
use crate::cmdline;

struct Volume {
    /// The size, the used space and the available space.
    bytes: [u64; 3],
    mount_point: String,
}

impl Volume {
    fn read(index: usize) -> Option<Volume> {
        let line = fs::link_target(Path::new(&format!("/proc/self/statfs/{index}"))).ok()?;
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
    let volumes: Vec<Volume> = (0..).map_while(Volume::read).collect();
    if volumes.is_empty() {
        return Err("the runtime does not report the size of file systems; use du".into());
    }
    let print = |Volume { bytes: [size, used, available], mount_point }: &Volume| {
        let percent = used.saturating_mul(100).div_ceil(used.saturating_add(*available).max(1));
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
        containing.max_by_key(|volume| volume.mount_point.len()).map(print).transpose()?;
    }
    Ok(0)
}
