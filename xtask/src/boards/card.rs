//! Gathers the boot files and the device trees of a real board.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use husk_card::DeviceTree;

use super::board::{Board, Card, boards_dir};
use super::disk;
use super::kernel::Unpacked;
use crate::debian;
use crate::run::{output, run};

/// Copies the board's own boot files and its device trees into `boot`.
pub(super) fn gather(board: &Board, card: &Card, kernel: &Unpacked, boot: &Path) -> Result<()> {
    let mut files: Vec<_> =
        card.device_trees.iter().map(|(to, from)| (kernel.device_tree(from), boot.join(to))).collect();
    let own = boards_dir().join(&board.name).join("boot");
    if own.is_dir() {
        files.extend(disk::tree(&own)?.iter().map(|path| (own.join(path), boot.join(path))));
    }
    for (from, to) in files.iter().filter(|(from, _)| !from.is_dir()) {
        fs::create_dir_all(to.parent().unwrap_or(boot))?;
        fs::copy(from, to).with_context(|| format!("{}", from.display()))?;
    }

    for path in card.device_trees.keys().map(|tree| boot.join(tree)) {
        add_names(card, &path)?;
    }
    let Some(address) = card.ramoops else { return Ok(()) };
    card.device_trees.keys().try_for_each(|tree| add_ramoops(&boot.join(tree), address))
}

/// Adds the board's aliases and labels to a device tree. Those of nodes that this tree lacks are skipped.
fn add_names(card: &Card, path: &Path) -> Result<()> {
    let mut tree =
        DeviceTree::parse(&fs::read(path)?).with_context(|| format!("{}: not a device tree", path.display()))?;
    for (list, names) in [("aliases", &card.aliases), ("__symbols__", &card.labels)] {
        for (name, node) in names {
            tree.add_name(list, name, node);
        }
    }
    Ok(fs::write(path, tree.to_bytes())?)
}

/// Reserves 256 KiB for ramoops in a device tree, enough for four crash logs.
fn add_ramoops(tree: &Path, address: u32) -> Result<()> {
    let tool = |name| debian::program(name, "device-tree-compiler");
    let mut region = Vec::new();
    for (width, number) in [("#address-cells", address), ("#size-cells", 256 << 10)] {
        let cells: usize = output(tool("fdtget")?.arg(tree).args(["/reserved-memory", width]))?.parse()?;
        region.extend((1..cells).map(|_| 0).chain([number]).map(|cell| cell.to_string()));
    }
    let put = |name: &str, kind, values: &[String]| {
        let node = format!("/reserved-memory/ramoops@{address:x}");
        run(tool("fdtput")?.args(["--auto-path", "--type", kind]).arg(tree).args([&node, name]).args(values))
    };
    put("compatible", "s", &["ramoops".into()])?;
    put("record-size", "u", &[(64 << 10).to_string()])?;
    put("reg", "u", &region)
}
