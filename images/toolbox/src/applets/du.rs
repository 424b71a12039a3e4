//! `du`.

use super::format::human_size;
use super::walk::{Follow, Walk};
use super::{Context, Status};
use crate::cmdline;

/// `du [-aHLbclshkm] [-d DEPTH] [FILE…]`. Without `-b`, each file counts as a whole number of 4 KiB blocks.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("max-depth", 'd'), ("summarize", 's'), ("human-readable", 'h'), ("bytes", 'b'), ("total", 'c')];
    let options = cmdline::parse(context.operands(), "aHLbclshkmd:", &long)?;
    let max_depth = if options.has("s") { 0 } else { options.number("d")?.unwrap_or(usize::MAX) };
    let print = |bytes: u64, name: &str| {
        let size = match options.last_of("hkm") {
            Some('h') => human_size(bytes),
            Some('m') => bytes.div_ceil(1 << 20).to_string(),
            None if options.has("b") => bytes.to_string(),
            _ => bytes.div_ceil(1024).to_string(),
        };
        context.print(&format!("{size}\t{name}"))
    };
    let (mut total, mut starts, mut linked) = (0, Vec::new(), Vec::new());
    for name in if options.operands.is_empty() { &["."] } else { &options.operands[..] } {
        let mut walk = Walk::new(name, Follow::from_flags(&options, Follow::Never));
        while let Some(entry) = walk.next(context) {
            if !entry.info.is_dir() && entry.info.links > 1 && !options.has("l") {
                match linked.binary_search(&entry.info.id) {
                    Ok(_) => continue,
                    Err(index) => linked.insert(index, entry.info.id),
                }
            }
            if !entry.is_leaving {
                starts.push(total);
                total += if options.has("b") { entry.info.size } else { entry.info.usage() };
            }
            if entry.info.is_dir() == entry.is_leaving {
                let size = total - starts.pop().unwrap_or(0);
                if entry.depth <= max_depth && (entry.is_leaving || entry.depth == 0 || options.has("a")) {
                    print(size, &entry.name)?;
                }
            }
        }
    }
    if options.has("c") {
        print(total, "total")?;
    }
    Ok(0)
}
