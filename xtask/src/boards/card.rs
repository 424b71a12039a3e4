//! The SD card image of a real board: a FAT boot partition and the data partition.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context, Result};

use super::board::{Board, Card, Firmware, boards_dir};
use super::kernel::Unpacked;
use super::{BUILD_TIME, disk};
use crate::debian;
use crate::run::{cache_dir, output, run};

/// Byte ranges of the partitions. Each starts at an erase block boundary.
const BOOT: Range<u64> = 4 << 20..132 << 20;
pub(super) const DATA: Range<u64> = BOOT.end..1 << 30;
const SECTOR: u64 = 512;

/// Copies the files that the firmware needs, other than the kernel and the initramfs, into `boot`.
pub(super) fn gather(board: &Board, card: &Card, kernel: &Unpacked, boot: &Path) -> Result<()> {
    let mut dirs = vec![boards_dir().join(&board.name).join("boot")];
    if let Some(Firmware { package, component, folder }) = &card.firmware {
        let cached = cache_dir()?.join(package);
        if !cached.is_dir() {
            eprintln!("boards: fetching {package} ({component}; unpacked into the cache)");
            debian::unpack(package, Some(&board.kernel.suite), component, &cached)?;
        }
        dirs.push(cached.join(folder));
    }
    let mut files: Vec<_> =
        card.device_trees.iter().map(|(to, from)| (kernel.device_tree(from), boot.join(to))).collect();
    for from in dirs {
        files.extend(disk::tree(&from)?.iter().map(|path| (from.join(path), boot.join(path))));
    }
    for (from, to) in files.iter().filter(|(from, _)| !from.is_dir()) {
        fs::create_dir_all(to.parent().unwrap_or(boot))?;
        fs::copy(from, to).with_context(|| format!("{}", from.display()))?;
    }
    let Some(address) = card.ramoops else { return Ok(()) };
    card.device_trees.keys().try_for_each(|tree| add_ramoops(&boot.join(tree), address))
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

/// Writes the partition table to an image, and creates the boot partition from the `boot` directory.
pub(super) fn make(image: &Path, boot: &Path) -> Result<()> {
    // The partition table starts at byte 446 of the master boot record.
    File::options().write(true).open(image)?.write_all_at(&partitions(), 446)?;
    let tool = |name: &str| -> Result<_> {
        let mut tool = debian::program(name, "mtools")?;
        tool.arg("-i").arg(format!("{}@@{}", image.display(), BOOT.start));
        tool.env("SOURCE_DATE_EPOCH", BUILD_TIME.to_string()).env("TZ", "UTC");
        Ok(tool)
    };
    let sectors = ((BOOT.end - BOOT.start) / SECTOR).to_string();
    run(tool("mformat")?.args(["-F", "-T", &sectors, "-h", "64", "-s", "32", "-N", "6875736b", "-v", "HUSK", "::"]))?;
    disk::tree(boot)?.iter().try_for_each(|path| {
        let (from, to) = (boot.join(path), format!("::{}", path.display()));
        if from.is_dir() { run(tool("mmd")?.arg(to)) } else { run(tool("mcopy")?.arg(from).arg(to)) }
    })
}

/// Returns the end of a master boot record: four partition entries and the boot signature. Every firmware can read an
/// MBR.
fn partitions() -> Vec<u8> {
    const LBA_ONLY_CHS: [u8; 3] = [0xfe, 0xff, 0xff];
    let sectors = |bytes: u64| ((bytes / SECTOR) as u32).to_le_bytes();
    let entry = |flags: u8, kind: u8, region: Range<u64>| {
        [
            &[flags][..],
            &LBA_ONLY_CHS,
            &[kind],
            &LBA_ONLY_CHS,
            &sectors(region.start),
            &sectors(region.end - region.start),
        ]
        .concat()
    };
    let (bootable, fat32, linux) = (0x80, 0x0c, 0x83);
    [entry(bootable, fat32, BOOT), entry(0, linux, DATA), vec![0; 32], vec![0x55, 0xaa]].concat()
}
