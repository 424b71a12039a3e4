//! A board's boot image: a kernel, the compiler and an initramfs that contains husk, as separate files and as the content of a slot.

use std::fs;
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use husk_card::{Archive, Files, Kit, Modules, System, SystemOptions, write_small_system};
use husk_slots::layout;
use husk_update::{RELEASE_FILE, Release, Slot, Version};

use super::husk::{Flavour, Program};
use super::kernel::Unpacked;
use super::strip::strip;
use super::{BUILD_TIME, Board, card, disk, kernel, kit, loader, own_modules, programs, roots};

/// Kernel modules that init needs on every board. ext4 requests its checksum module only at mount time. The USB host
/// is among them because pods and the network may depend on a USB adapter.
pub(super) const COMMON_MODULES: &[&str] = &["crc32c_generic", "ext4", "overlay", "i2c-dev", "xhci-pci"];
/// Kernel modules with which init mounts a slot.
const SLOT_MODULES: &[&str] = &["vfat", "nls_cp437", "nls_ascii"];
/// Kernel modules for USB drives.
const USB_MODULES: &[&str] =
    &["exfat", "nls_utf8", "crct10dif_generic", "crc64_rocksoft_generic", "sd_mod", "usb-storage", "uas"];

/// Kernel modules for the slot of every board: VLANs, USB modems and USB Ethernet.
const ON_DEMAND_MODULES: &str = "8021q cdc_ether cdc_ncm huawei_cdc_ncm rndis_host asix ax88179_178a r8152";

/// Size in bytes of a `virt` machine's disk, which consists only of the data partition.
const DISK_SIZE: u64 = 256 << 20;

/// A built image.
pub(super) struct Image {
    pub(super) kernel: PathBuf,
    pub(super) initramfs: PathBuf,
    /// Path of the same initramfs without the compiler, for the tests of a run-only board.
    pub(super) run_only_initramfs: PathBuf,
    /// Path of the data partition or SD card image, once it has been created.
    pub(super) disk: PathBuf,
    pub(super) flavour: Flavour,
    pub(super) release: Release,
    /// Path of the content of a slot, which update files carry.
    pub(super) slot: PathBuf,
    /// Path of the image of everything on a card before the data partition.
    pub(super) system: PathBuf,
    programs: Vec<PathBuf>,
}

/// Builds a board's image.
pub(super) fn build(board: &Board, flavour: Flavour, version: Version) -> Result<Image> {
    build_with_date(board, flavour, version, crate::source_date::get()?)
}

/// Builds an image for the tests, which must be able to tell its date from the current time.
pub(super) fn build_for_tests(board: &Board, flavour: Flavour) -> Result<Image> {
    build_with_date(board, flavour, super::update_file::default_version()?, crate::source_date::EARLIEST)
}

/// `date` becomes the time of `/init`, which is the earliest time that a board's clock can have.
fn build_with_date(board: &Board, flavour: Flavour, version: Version, date: u64) -> Result<Image> {
    let kernel = kernel::fetch(board)?;
    super::support::check(board, &kernel)?;

    let [boot, selector] = ["boot", "selector"].map(|name| board.output().join(name));
    for dir in [&boot, &selector] {
        let _ = fs::remove_dir_all(dir);
        fs::create_dir_all(dir).with_context(|| format!("{}", dir.display()))?;
    }
    if let Some(card) = &board.card {
        card::gather(board, card, &kernel, &boot)?;
    }
    loader::gather(board, &selector, &boot)?;
    kit::write_files(&boot.join("modules"), &on_demand_modules(board, &kernel)?)?;
    let mut archive = root_archive(board, &kernel)?;
    let modules = if board.uefi().is_some() { Archive::default() } else { boot_modules(board, &kernel)? };

    flavour.programs().iter().try_for_each(|program| program.build(board))?;
    let image = Image::new(board, flavour, version);
    fs::write(&image.kernel, kernel_image(board, &kernel)?).with_context(|| format!("{}", image.kernel.display()))?;
    let programs: Vec<_> = flavour.programs().iter().map(|program| program.for_sbom(board)).collect();
    super::contents::write_for_image(board, &image.release.version, &programs, &boot)?;

    // In a slot, husk and its configuration are not compressed, so that a small change makes a small delta.
    let mut own = archive.split_off("etc/husk/");
    own.file(RELEASE_FILE.trim_start_matches('/'), 0o644, image.release.to_json().into_bytes());
    own.file("init", 0o755, fs::read(Program::Husk.path(board))?);
    let base = archive.write(BUILD_TIME)?;
    let link = if flavour == Flavour::WithCompiler { add_compiler(board, &boot)? } else { Vec::new() };
    let (release, kernel) = (&image.release, &kernel);
    let parts = kit::Parts {
        release,
        date,
        kernel,
        selector: &selector,
        boot: &boot,
        base: &base,
        modules: &modules,
        own: &own,
    };
    kit::write(board, &parts)?;
    if board.uefi().is_some() {
        return Ok(image);
    }

    let system = System::build(&Kit::open(&kit::directory(board))?, &SystemOptions::default())?;
    fs::write(&image.slot, &system.image).with_context(|| format!("{}", image.slot.display()))?;
    write_small_system(&system, &image.system)?;

    // An emulator that starts the kernel directly may have little RAM, so everything is compressed for it.
    let run_only = [base, modules.write(BUILD_TIME)?, own.write(date)?].concat();
    for (path, content) in [(&image.initramfs, [&run_only[..], &link].concat()), (&image.run_only_initramfs, run_only)]
    {
        fs::write(path, content).with_context(|| format!("{}", path.display()))?;
    }
    Ok(image)
}

/// Copies the compiler among the files of the slot. Returns an initramfs archive with the symlink by which husk finds it.
fn add_compiler(board: &Board, boot: &Path) -> Result<Vec<u8>> {
    let name = Program::Compiler.name();
    fs::copy(Program::Compiler.path(board), boot.join(name))?;

    let mut archive = Archive::default();
    archive.symlink(name, &format!("/boot/{name}"));
    Ok(archive.write(BUILD_TIME)?)
}

/// Returns the kernel. The firmware of a Raspberry Pi decompresses it, which leaves room in a slot of 64 MiB.
fn kernel_image(board: &Board, kernel: &Unpacked) -> Result<Vec<u8>> {
    let image = fs::read(kernel.image()?)?;
    if board.card.as_ref().is_none_or(|card| card.firmware.is_none()) {
        return Ok(image);
    }

    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&image)?;
    Ok(encoder.finish()?)
}

/// Returns the modules that init loads from the slot when their devices appear.
fn on_demand_modules(board: &Board, kernel: &Unpacked) -> Result<Files> {
    let dir = kernel.indexed_modules()?;
    // Secure Boot needs the modules' signatures.
    if board.uefi().is_some() {
        return Ok(Modules::read_for_gateways(&dir)?.0);
    }

    let mut files = Modules::read(&dir, &format!("{ON_DEMAND_MODULES} {}", board.kernel.on_demand.join(" ")))?.0;
    for (_, content) in files.iter_mut().filter(|(path, _)| path.ends_with(".ko")) {
        *content = strip(board, content)?;
    }
    Ok(files)
}

/// Returns the initramfs contents, except for the husk binary and the modules that every boot loads.
pub(super) fn root_archive(board: &Board, kernel: &Unpacked) -> Result<Archive> {
    let mut archive = Archive::default();
    for dir in ["proc", "sys", "dev", "run", "tmp", "data"] {
        archive.directory(dir);
    }
    // The kernel opens the console before anything is mounted.
    archive.device("dev/console", 0o600, 5, 1);
    // Under this name, husk loads the module that the kernel requests.
    archive.symlink("sbin/request-module", "/init");
    roots::add(&mut archive, board)?;
    if board.with_wifi {
        super::wifi::add(&mut archive, board, kernel)?;
    }
    programs::add_e2fsck(&mut archive, board)?;
    for dir in board.rootfs() {
        archive.tree(&dir, "")?;
    }
    if let Some(devices) = &board.devices {
        // The file ends inside its `husk` section, so this key is added to that section.
        archive.append("etc/husk/config.yaml", &format!("  devices: {devices}\n"));
    }
    Ok(archive)
}

/// Returns the modules that init loads from the initramfs, with their order files.
pub(super) fn boot_modules(board: &Board, kernel: &Unpacked) -> Result<Archive> {
    let mut archive = Archive::default();
    let names: Vec<&str> = board
        .kernel
        .modules
        .iter()
        .map(String::as_str)
        .chain(COMMON_MODULES.iter().chain(SLOT_MODULES).copied())
        .collect();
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
    /// Returns the description of an image whose files are yet to be written.
    pub(super) fn new(board: &Board, flavour: Flavour, version: Version) -> Self {
        let boot = board.output().join("boot");
        Self {
            kernel: boot.join("kernel"),
            initramfs: boot.join("initramfs.cpio.gz"),
            run_only_initramfs: board.output().join("run-only.cpio.gz"),
            disk: board.output().join(if board.card.is_some() { "card.img" } else { "data.ext4" }),
            programs: flavour.programs().iter().map(|program| program.path(board)).collect(),
            flavour,
            release: Release::new(&board.name, version, flavour == Flavour::WithCompiler),
            slot: board.output().join("slot.img"),
            system: board.output().join("system.img"),
        }
    }

    /// Recreates the disk image, with the contents of a directory on the data partition.
    pub(super) fn make_disk(&self, board: &Board, content: Option<&Path>) -> Result<()> {
        if board.card.is_some() {
            self.make_card(&self.disk, content)
        } else {
            make(&self.disk, &[], 0..DISK_SIZE, content)
        }
    }

    /// Creates the image of a whole card at `path`, with the contents of a directory on the data partition.
    fn make_card(&self, path: &Path, content: Option<&Path>) -> Result<()> {
        let system = fs::read(&self.system).with_context(|| format!("{}", self.system.display()))?;
        // Slot B is empty, and stays a hole in the file.
        make(path, &system[..usize::try_from(layout::slot_range(Slot::B).start)?], layout::DATA, content)
    }

    /// Returns a listing of the built files and their sizes.
    pub(super) fn describe(&self) -> Result<String> {
        let line =
            |path: &PathBuf| Ok(format!("{:>8.2} MB  {}", fs::metadata(path)?.len() as f64 / 1e6, path.display()));
        let lines: Result<Vec<_>> = self
            .programs
            .iter()
            .chain([&self.initramfs, &self.kernel, &self.slot, &self.system, &self.disk])
            .map(line)
            .collect();
        Ok(lines?.join("\n"))
    }
}

/// Creates a disk image that starts with `start`, and has a data partition in the byte range `data`.
fn make(path: &Path, start: &[u8], data: Range<u64>, content: Option<&Path>) -> Result<()> {
    let new = path.with_extension("new");
    // The image may contain the node's private key.
    let file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&new);
    let file = file.with_context(|| format!("{}", new.display()))?;
    file.set_len(data.end)?;
    disk::make(&new, data, content)?;
    file.write_all_at(start, 0)?;
    Ok(fs::rename(&new, path)?)
}
