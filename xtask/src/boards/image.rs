//! A board's boot image: a kernel and an initramfs that contains husk.

use std::fs;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::cpio::Archive;
use super::husk::Flavour;
use super::kernel::Unpacked;
use super::strip::strip;
use super::{BUILD_TIME, Board, card, disk, husk, kernel, own_modules, roots};

/// Kernel modules that init needs on every board. ext4 requests its checksum module only at mount time.
const COMMON_MODULES: &[&str] = &["crc32c_generic", "ext4", "overlay", "i2c-dev"];
/// Kernel modules for USB drives.
const USB_MODULES: &[&str] = &[
    "vfat",
    "exfat",
    "nls_cp437",
    "nls_ascii",
    "nls_utf8",
    "crct10dif_generic",
    "crc64_rocksoft_generic",
    "sd_mod",
    "usb-storage",
    "uas",
    "xhci-pci",
];

/// Size in bytes of a `virt` machine's disk, which consists only of the data partition.
const DISK_SIZE: u64 = 256 << 20;

/// A built image.
pub(super) struct Image {
    pub(super) kernel: PathBuf,
    pub(super) initramfs: PathBuf,
    /// Path of the data partition or SD card image, once it has been created.
    pub(super) disk: PathBuf,
    pub(super) flavour: Flavour,
    /// Directory with all boot files.
    boot: PathBuf,
    program: PathBuf,
}

/// Builds a board's image.
pub(super) fn build(board: &Board, flavour: Flavour) -> Result<Image> {
    let kernel = kernel::fetch(board)?;
    let boot = board.output().join("boot");
    let _ = fs::remove_dir_all(&boot);
    fs::create_dir_all(&boot).with_context(|| format!("{}", boot.display()))?;
    if let Some(card) = &board.card {
        card::gather(board, card, &kernel, &boot)?;
    }
    let mut archive = root_archive(board, &kernel)?;
    let image = Image {
        kernel: boot.join("kernel"),
        initramfs: boot.join("initramfs.cpio.gz"),
        disk: board.output().join(if board.card.is_some() { "card.img" } else { "data.ext4" }),
        program: husk::build(board, flavour)?,
        flavour,
        boot,
    };
    archive.file("init", 0o755, fs::read(&image.program)?);
    fs::write(&image.initramfs, archive.write(BUILD_TIME)?)
        .with_context(|| format!("{}", image.initramfs.display()))?;
    fs::copy(kernel.image()?, &image.kernel).with_context(|| format!("{}", image.kernel.display()))?;
    Ok(image)
}

/// Returns the initramfs contents, except for the husk binary.
fn root_archive(board: &Board, kernel: &Unpacked) -> Result<Archive> {
    let mut archive = Archive::default();
    for dir in ["proc", "sys", "dev", "run", "tmp", "data"] {
        archive.directory(dir);
    }
    // The kernel opens the console before anything is mounted.
    archive.device("dev/console", 0o600, 5, 1);
    roots::add(&mut archive)?;
    for dir in board.rootfs() {
        archive.tree(&dir, "")?;
    }
    if let Some(devices) = &board.devices {
        // The file ends inside its `husk` section, so this key is added to that section.
        archive.append("etc/husk/config.yaml", &format!("  devices: {devices}\n"));
    }
    let names: Vec<&str> =
        board.kernel.modules.iter().map(String::as_str).chain(COMMON_MODULES.iter().copied()).collect();
    let (mut boot_modules, mut usb_modules) = (kernel.modules(&names)?, kernel.modules(USB_MODULES)?);
    boot_modules.extend(own_modules::build(board, kernel)?);
    usb_modules.retain(|module| !boot_modules.contains(module));
    for (order_file, modules) in [("lib/modules/order", boot_modules), ("lib/modules/order.sticks", usb_modules)] {
        for (name, content) in modules {
            archive.append(order_file, &format!("{name}\n"));
            archive.file(&format!("lib/modules/{name}"), 0o644, strip(board, &content)?);
        }
    }
    Ok(archive)
}

impl Image {
    /// Recreates the disk image, with the contents of a directory on the data partition.
    pub(super) fn make_disk(&self, board: &Board, content: Option<&Path>) -> Result<()> {
        let (new, data) =
            (self.disk.with_extension("new"), if board.card.is_some() { card::DATA } else { 0..DISK_SIZE });
        // The image may contain the node's private key.
        fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&new)
            .and_then(|file| file.set_len(data.end))
            .with_context(|| format!("{}", new.display()))?;
        disk::make(&new, data, content)?;
        if board.card.is_some() {
            card::make(&new, &self.boot)?;
        }
        Ok(fs::rename(&new, &self.disk)?)
    }

    /// Returns a listing of the built files and their sizes.
    pub(super) fn describe(&self) -> Result<String> {
        let line =
            |path: &PathBuf| Ok(format!("{:>8.2} MB  {}", fs::metadata(path)?.len() as f64 / 1e6, path.display()));
        let lines: Result<Vec<_>> =
            [&self.program, &self.initramfs, &self.kernel, &self.disk].into_iter().map(line).collect();
        Ok(lines?.join("\n"))
    }
}
