//! Runs a board under QEMU.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use husk_card::user_network;
use serde_json::{Value, json};

use super::husk::Flavour;
use super::image::Image;
use super::{Board, data, kit, uefi};
use crate::debian;
use crate::run::{build, run as run_command};

/// Host address that is forwarded to the API.
pub(super) const API: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 16443);

/// The way in which a `virt` machine starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The emulator loads the kernel, and the disk is only a data partition. A second one holds the compiler. This is the
    /// faster way.
    Direct,
    /// The same without the compiler.
    DirectRunOnly,
    /// U-Boot boots a slot of a whole card, so the machine can be updated.
    UBoot,
}

/// Returns the kernel command line of a `virt` machine.
pub(super) fn kernel_options(console: &str) -> String {
    // CMA (for displays and cameras) and tracing tables use much of a small machine's memory, and a tmpfs root may use
    // only half of the rest.
    format!(
        "console={console} panic=-1 quiet rootfstype=ramfs cma=0 cryptomgr.notests \
         initcall_blacklist=tracer_init_tracefs spidev.bufsiz=65536"
    )
}

/// Returns the emulator's command line, without memory and network options. `DISK` stands for the disk image.
pub(super) fn command(board: &Board, image: &Image, start: Start) -> Vec<String> {
    let mut args = board.machine.command.clone();
    args.push("-nographic".into());
    let Some(console) = &board.machine.console else { return args };
    match start {
        Start::Direct | Start::DirectRunOnly => args.extend([
            "-kernel".into(),
            image.kernel.display().to_string(),
            "-initrd".into(),
            if start == Start::Direct { &image.initramfs } else { &image.run_only_initramfs }.display().to_string(),
            "-append".into(),
            kernel_options(console),
        ]),
        Start::UBoot => args.extend_from_slice(&board.machine.u_boot),
    }
    if start == Start::Direct && image.flavour == Flavour::WithCompiler {
        let drive = format!("file={},format=raw,if=none,id=slot,readonly=on", image.slot.display());
        args.extend(["-drive".into(), drive, "-device".into(), "virtio-blk-device,drive=slot".into()]);
    }
    args
}

/// Installs the emulator if it is missing.
pub(super) fn install(board: &Board) -> Result<()> {
    debian::install(&board.machine.packages.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Starts the board's kernel, or the boot loader of a board that QEMU does not emulate, with the console on this terminal.
pub(super) fn run_direct(board: &Board, image: &Image, memory: Option<&str>) -> Result<()> {
    install(board)?;
    let disk = format!("file={}", image.disk.display());
    let mut args = command(board, image, Start::Direct).into_iter().map(|arg| arg.replace("file=DISK", &disk));

    let mut emulator = Command::new(args.next().context("machine.command is empty")?);
    emulator.args(args).args(["-m", memory.unwrap_or(&board.machine.memory)]).current_dir(board.output());
    match board.machine.network_device {
        Some(device) => emulator.args(["-netdev", &user_network(API), "-device", &format!("{device},netdev=net")]),
        // Some machines have a default interface, through which pods would reach the workstation's network.
        None => emulator.args(["-nic", "none"]),
    };
    run_command(&mut emulator)
}

/// Boots a whole card with `husk card run`. `firmware` is one of the machine's lists of arguments.
///
/// Without `settings`, a `virt` machine continues with the card of its last run.
pub(super) fn run_card(
    board: &Board,
    firmware: &[String],
    settings: Option<&Path>,
    memory: Option<&str>,
) -> Result<()> {
    install(board)?;
    let card = board.output().join("card.img");
    let dir = board.output().join("run");
    if settings.is_some() || board.uefi().is_some() || !card.is_file() || !dir.is_dir() {
        uefi::make_card(board, settings, &data::keys_built_on_demand()?.0, &[])?;
        let _ = fs::remove_dir_all(&dir);
    }

    let firmware = uefi::expand(board, firmware)?.pop().context("the machine has no such firmware")?;
    let mut husk = Command::new(build("husk")?);
    husk.args(["card", "run"]).arg(card).arg("--dir").arg(dir);
    husk.args(["--firmware", &firmware, "--port", &API.port().to_string(), "--timeout", "0"]);
    husk.args(memory.iter().flat_map(|size| ["--memory", size]));

    // Ctrl-C would end this process while the board shuts down.
    Err(husk.exec()).context("cannot start husk")
}

/// Installs the programs that the board's tests need, and writes the description from which they start it.
pub(super) fn prepare(board: &Board, image: &Image) -> Result<()> {
    install(board)?;
    debian::program("mke2fs", "e2fsprogs")?;
    debian::program("mformat", "mtools")?;
    let path = super::tier::description(&board.name);
    let description = if board.uefi().is_some() { uefi::describe(board, image)? } else { describe(board, image)? };
    fs::write(&path, format!("{description:#}")).with_context(|| format!("{}", path.display()))
}

fn describe(board: &Board, image: &Image) -> Result<Value> {
    Ok(json!({
        "command": command(board, image, Start::Direct),
        "run_only_command": command(board, image, Start::DirectRunOnly),
        "u_boot": {
            "command": command(board, image, Start::UBoot),
            "memory": board.machine.card_memory,
            "system": image.system,
            "released_system": super::released::system_image(board)?,
            "slot": image.slot,
            "release": image.release,
        },
        "memory": board.machine.memory,
        "code": board.code,
        "modules": ([&board.kernel.modules[..], &board.kernel.own].concat()),
        "has_simulated_radios": super::wifi::is_simulated(board),
        "budget": board.budget.running,
        "executable": super::husk::Program::Husk.path(board),
        "network_device": board.machine.network_device,
        "kit": kit::directory(board),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::boards::update_file::default_version;

    fn command_line(name: &str, start: Start) -> String {
        let board = Board::find(name).expect("a board");
        let image = Image::new(&board, Flavour::WithCompiler, default_version().expect("a version"));
        command(&board, &image, start).join(" ")
    }

    #[test]
    fn every_board_has_one_disk_and_its_memory() {
        for board in Board::all().expect("the boards") {
            assert_eq!(command_line(&board.name, Start::Direct).matches("file=DISK").count(), 1, "{}", board.name);
            assert!(!board.machine.memory.is_empty() && !board.machine.packages.is_empty(), "{}", board.name);
            assert_eq!(board.machine.network_device.is_some(), board.is_testable(), "{}", board.name);
        }
    }

    #[test]
    fn firmware_is_installed_or_unpacked() {
        let u_boot = "-kernel /usr/lib/u-boot/qemu-riscv64_smode/u-boot.bin";
        assert!(command_line("virt-riscv64", Start::UBoot).contains(u_boot));
        assert!(!command_line("virt-riscv64", Start::Direct).contains(u_boot));
        assert!(command_line("visionfive2", Start::Direct).contains(u_boot));

        let machine = Board::find("uefi-aarch64").expect("a board").machine;
        assert_eq!(machine.edk2, ["-bios", "{qemu-efi-aarch64}/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"]);
        assert_eq!(machine.u_boot[3], "{u-boot-qemu}/usr/lib/u-boot/qemu_arm64/u-boot.bin");
    }
}
