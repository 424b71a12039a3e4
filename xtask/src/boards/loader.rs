//! The files that a board's boot loader needs: U-Boot scripts, EFI Boot Guard, or the firmware of a Raspberry Pi.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use husk_slots::{BootState, STARTER_FILE};
use husk_update::Slot;

use super::board::{Board, Firmware, UBoot, Uefi, boards_dir};
use super::{BUILD_TIME, machine};
use crate::debian::{self, Request};
use crate::run::output;
use crate::toolchain::rust_lld;

/// The Debian package of EFI Boot Guard, and the name of its loader.
const BOOT_GUARD: &str = "efibootguard";
/// The suite with its newest version. No update changes a card's loader, and the programs need no library.
const BOOT_GUARD_SUITE: &str = "sid";

/// Writes the files of the selector partition to `selector`, and the loader's part of a slot to `boot`.
pub(super) fn gather(board: &Board, selector: &Path, boot: &Path) -> Result<()> {
    match &board.card {
        Some(card) => match (&card.u_boot, &card.firmware, &card.uefi) {
            (Some(u_boot), None, None) => write_scripts(board, u_boot, selector, boot),
            (None, Some(firmware), None) => copy_firmware(board, firmware, selector, boot),
            (None, None, Some(uefi)) => copy_boot_guard(board, uefi, selector),
            _ => bail!("{}: board.toml must have one of card.u-boot, card.firmware and card.uefi", board.name),
        },
        None => {
            let console = board.machine.console.as_deref().context("board.toml needs machine.console or card")?;
            let u_boot = UBoot { options: machine::kernel_options(console), watchdog: None };
            write_scripts(board, &u_boot, selector, boot)
        }
    }
}

fn write_scripts(board: &Board, u_boot: &UBoot, selector: &Path, boot: &Path) -> Result<()> {
    let source = |name: &str| {
        let path = boards_dir().join("u-boot").join(name);
        fs::read_to_string(&path).with_context(|| format!("{}", path.display()))
    };
    // A 32-bit Arm kernel is a zImage.
    let command = if board.kernel.architecture == "armhf" { "bootz" } else { "booti" };
    let (options, watchdog) = (&u_boot.options, u_boot.watchdog.as_deref().unwrap_or_default());
    let settings =
        format!("setenv husk_options '{options}'\nsetenv husk_boot {command}\nsetenv husk_watchdog {watchdog}\n");
    write_script(&source("select.cmd")?, &selector.join("boot.scr"))?;
    write_script(&(settings + &source("slot.cmd")?), &boot.join("slot.scr"))
}

/// Writes a script with the header that U-Boot expects. U-Boot ignores the architecture in it.
fn write_script(text: &str, path: &Path) -> Result<()> {
    let source = path.with_extension("cmd");
    fs::write(&source, text).with_context(|| format!("{}", source.display()))?;
    let mut mkimage = debian::program("mkimage", "u-boot-tools")?;
    mkimage.args(["-A", "arm", "-T", "script", "-C", "none", "-d"]).arg(&source).arg(path);
    output(mkimage.env("SOURCE_DATE_EPOCH", BUILD_TIME.to_string()))?;
    Ok(fs::remove_file(source)?)
}

fn copy_firmware(board: &Board, firmware: &Firmware, selector: &Path, boot: &Path) -> Result<()> {
    let dir = debian::fetch_one(&firmware_request(board, firmware))?.files()?.join(&firmware.folder);
    for (names, to) in [(&firmware.selector, selector), (&firmware.slot, boot)] {
        for name in names {
            fs::copy(dir.join(name), to.join(name)).with_context(|| format!("{}", dir.join(name).display()))?;
        }
    }
    // A Pi 3 is reported to boot only if this file exists next to autoboot.txt.
    fs::write(selector.join("config.txt"), "")?;
    Ok(fs::write(selector.join("autoboot.txt"), BootState::autoboot(Slot::A))?)
}

fn copy_boot_guard(board: &Board, uefi: &Uefi, selector: &Path) -> Result<()> {
    let dir = selector.join("EFI/BOOT");
    fs::create_dir_all(&dir)?;
    let name = format!("BOOT{}.EFI", uefi.suffix.to_uppercase());
    fs::copy(boot_guard_file(board, BOOT_GUARD, uefi)?, dir.join(&name))?;
    build_starter(board, &selector.join(STARTER_FILE))?;

    // EDK2's shell runs this script if it precedes the disk in the boot order, or if the loader has failed.
    Ok(fs::write(selector.join("startup.nsh"), format!("%homefilesystem%\\EFI\\BOOT\\{name}\r\nreset\r\n"))?)
}

/// Compiles the program that checks a slot and starts it.
fn build_starter(board: &Board, path: &Path) -> Result<()> {
    let object = path.with_extension("o");
    let architecture = board.target.split('-').next().unwrap_or_default();

    // UEFI has the calling convention and the file format of Windows.
    let mut clang = debian::program("clang", "clang")?;
    clang.arg(format!("--target={architecture}-unknown-windows"));
    clang.args(["-ffreestanding", "-fno-stack-protector", "-mno-red-zone", "-mgeneral-regs-only", "-Os", "-c"]);
    output(clang.arg(boards_dir().join("uefi/start.c")).arg("-o").arg(&object))?;

    let mut linker = Command::new(rust_lld()?);
    linker.args(["-flavor", "link", "-subsystem:efi_application", "-entry:efi_main", "-nodefaultlib", "-timestamp:0"]);
    output(linker.arg(format!("-out:{}", path.display())).arg(&object))?;
    Ok(fs::remove_file(object)?)
}

/// Returns the path of one of EFI Boot Guard's programs.
pub(super) fn boot_guard_file(board: &Board, name: &str, uefi: &Uefi) -> Result<PathBuf> {
    let files = debian::fetch_one(&boot_guard_request(board))?.files()?;
    let architecture = board.target.split('-').next().unwrap_or_default();
    Ok(files.join(format!("usr/lib/{architecture}-linux-gnu/{BOOT_GUARD}/{name}{}.efi", uefi.suffix)))
}

fn boot_guard_request(board: &Board) -> Request {
    Request::package(BOOT_GUARD_SUITE, &board.kernel.architecture, BOOT_GUARD)
}

/// Returns the request for a board's boot firmware, if its card has any.
pub(super) fn request(board: &Board) -> Option<Request> {
    match board.uefi() {
        Some(_) => Some(boot_guard_request(board)),
        None => Some(firmware_request(board, board.card.as_ref()?.firmware.as_ref()?)),
    }
}

fn firmware_request(board: &Board, firmware: &Firmware) -> Request {
    Request::package(&firmware.suite, &board.kernel.architecture, &firmware.package)
}
