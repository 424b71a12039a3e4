//! The Linux board of the default tier: an emulated machine of this computer's architecture, whose process 1 is the
//! `husk` that the other tests start. Nothing is compiled for it.

use std::env::consts::ARCH;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use husk_card::Archive;
use husk_update::RELEASE_FILE;

use super::board::Optimization;
use super::husk::Flavour;
use super::image::{self, Image};
use super::strip::strip;
use super::{Board, kernel, machine, update_file};
use crate::run::{self, output};
use crate::source_date::EARLIEST;

pub(super) const NAME: &str = "host";

const MODULES: [&str; 5] = ["virtio_pci", "virtio_blk", "virtio_net", "virtio_rng", "softdog"];

/// The kernel holds the unoptimised binary twice while it unpacks the initramfs.
const MEMORY: &str = "768M";

/// Returns the board, if a UEFI board has this computer's architecture. It has that board's kernel and emulator, and
/// starts without firmware.
pub(super) fn board() -> Result<Option<Board>> {
    let Some(model) = Board::all()?.into_iter().find(|board| board.uefi().is_some() && board.code == ARCH) else {
        return Ok(None);
    };

    let mut board = Board { name: NAME.into(), card: None, wifi: None, ..model };
    board.kernel.modules = MODULES.map(String::from).into();
    // An SMBus adapter for tests, which Debian builds only for PCs. It loads only if it is given an address.
    board.kernel.modules.extend((ARCH == "x86_64").then(|| "i2c-stub".into()));
    board.machine.memory = MEMORY.into();
    board.set_optimization(Optimization::Quick);

    // Paths are absolute, because each test starts the emulator in its own directory.
    let image = paths(&board)?;
    let console = if ARCH == "x86_64" { "ttyS0" } else { "ttyAMA0" };
    board.machine.command.extend([
        "-kernel".into(),
        image.kernel.display().to_string(),
        "-initrd".into(),
        image.initramfs.display().to_string(),
        "-append".into(),
        // On a busy computer, an x86 kernel can miss its first timer interrupts, and would then panic.
        format!("{} no_timer_check", machine::kernel_options(console)),
    ]);
    Ok(Some(board))
}

/// Writes the kernel and the initramfs.
pub(super) fn build(board: &Board) -> Result<Image> {
    let image = paths(board)?;
    let kernel = kernel::fetch(board)?;
    fs::create_dir_all(board.output().join("boot"))?;
    fs::copy(kernel.image()?, &image.kernel).with_context(|| format!("{}", image.kernel.display()))?;

    let husk = run::build("husk")?;
    let mut root = image::root_archive(board, &kernel)?;
    root.file(RELEASE_FILE.trim_start_matches('/'), 0o644, image.release.to_json().into_bytes());
    root.file("init", 0o755, strip(board, &fs::read(&husk)?)?);
    add_libraries(&mut root, &husk)?;

    // Decompressing the binary would take an emulator longer than the rest of the boot.
    let mut initramfs = root.write_uncompressed(EARLIEST)?;
    initramfs.extend(image::boot_modules(board, &kernel)?.write_uncompressed(EARLIEST)?);
    fs::write(&image.initramfs, initramfs).with_context(|| format!("{}", image.initramfs.display()))?;
    Ok(image)
}

fn paths(board: &Board) -> Result<Image> {
    let mut image = Image::new(board, Flavour::WithCompiler, update_file::default_version()?);
    image.initramfs.set_file_name("initramfs.cpio");
    Ok(image)
}

/// Adds the dynamic linker and the shared libraries of a program, at the paths that they have on this computer.
fn add_libraries(archive: &mut Archive, program: &Path) -> Result<()> {
    let listing = output(Command::new("ldd").arg(program).env_remove("LD_LIBRARY_PATH").env_remove("LD_PRELOAD"))?;
    for path in listing.split_whitespace().filter(|word| word.starts_with('/')) {
        archive.file(&path[1..], 0o755, fs::read(path).with_context(|| format!("cannot read {path}"))?);
    }
    Ok(())
}
