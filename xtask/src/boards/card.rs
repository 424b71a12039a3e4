//! The part of an SD card before the data partition: the partition table, the boot state, the selector and the slots.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use husk_card::internal::{DeviceTree, read_tree};
use husk_slots::internal::checksums;
use husk_slots::layout::{DATA_START, PartitionTable, SELECTOR, SLOT_SIZE, slot_range};
use husk_slots::{BootState, Disk as _};
use husk_update::Slot;

use super::board::{Board, Card, boards_dir};
use super::husk::Program;
use super::kernel::Unpacked;
use super::{disk, fat};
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

/// Creates the image of a slot from the `boot` directory and an initramfs. It ends after its last file.
pub(super) fn make_slot(slot: &Path, boot: &Path, initramfs: &[u8]) -> Result<()> {
    let tree = read_tree(boot)?;
    let mut listed: Vec<_> = tree.iter().map(|(path, content)| (path.as_str(), content.as_slice())).collect();
    listed.push(("initramfs.img", initramfs));
    fs::write(boot.join(checksums::FILE), checksums::list(&listed))?;

    let (mut files, last) = (contents(boot)?, slot.with_file_name("initramfs.img"));
    fs::write(&last, initramfs).with_context(|| format!("{}", last.display()))?;
    // The programs change most often. As the last files, they do not move the others.
    files.sort_by_key(|(_, path)| path.as_os_str() == Program::Compiler.name());
    files.push((last.clone(), "initramfs.img".into()));
    fat::make(slot, SLOT_SIZE, "HUSK-SLOT", &files)?;
    let file = File::options().read(true).write(true).open(slot)?;
    file.set_len(husk_slots::fat::used_size(&file).with_context(|| format!("{}", slot.display()))?)?;
    Ok(fs::remove_file(last)?)
}

/// Creates the image of everything before the data partition, with `slot` committed in slot A.
pub(super) fn make_system(system: &Path, selector: &Path, slot: &Path) -> Result<()> {
    let partition = selector.with_extension("img");
    fat::make(&partition, SELECTOR.end - SELECTOR.start, "HUSK", &contents(selector)?)?;
    let file = File::options().read(true).write(true).create(true).truncate(true).open(system);
    let file = file.with_context(|| format!("{}", system.display()))?;
    file.set_len(DATA_START)?;
    file.write_sector(0, PartitionTable::with_slots().as_sector())?;
    file.write_all_at(&fs::read(&partition)?, SELECTOR.start)?;
    BootState::locate(&file)?.commit(&file, Slot::A)?;
    file.write_all_at(&fs::read(slot)?, slot_range(Slot::A).start)?;
    Ok(fs::remove_file(partition)?)
}

/// Returns the absolute and the relative path of everything in a directory.
fn contents(dir: &Path) -> Result<Vec<(PathBuf, PathBuf)>> {
    Ok(disk::tree(dir)?.into_iter().map(|path| (dir.join(&path), path)).collect())
}
