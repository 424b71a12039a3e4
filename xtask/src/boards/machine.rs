//! Runs a board under QEMU.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::husk::Flavour;
use super::image::Image;
use super::{Board, host, kit, uefi};
use crate::debian;
use crate::run::run as run_command;

/// Host address that is forwarded to the API of a `virt` machine.
pub(super) const API: &str = "127.0.0.1:16443";
/// The emulator's model of the network interface of a `virt` machine.
const NETWORK_DEVICE: &str = "virtio-net-device";
/// RAM of a machine that starts U-Boot, which loads the initramfs at up to 195 MiB.
const U_BOOT_MEMORY: &str = "256M";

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
        "console={console} panic=-1 quiet rootfstype=ramfs cma=0 cryptomgr.notests initcall_blacklist=tracer_init_tracefs"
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
    let devices = [
        ["-drive", "file=DISK,format=raw,if=none,id=data"],
        ["-device", "virtio-blk-device,drive=data"],
        ["-device", "virtio-rng-device"],
    ];
    args.extend(devices.into_iter().flatten().map(String::from));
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

/// Runs the board with its console on this terminal.
pub(super) fn run(board: &Board, image: &Image, start: Start, disk: &Path, memory: Option<&str>) -> Result<()> {
    install(board)?;
    let disk = format!("file={}", disk.display());
    let (args, default_memory, device) = match (board.uefi(), start) {
        (Some(_), Start::UBoot) => {
            (uefi::command(board, &board.machine.u_boot)?, &*board.machine.memory, uefi::NETWORK_DEVICE)
        }
        (Some(_), _) => (uefi::command(board, &board.machine.edk2)?, &*board.machine.memory, uefi::NETWORK_DEVICE),
        (None, Start::UBoot) => (command(board, image, start), U_BOOT_MEMORY, NETWORK_DEVICE),
        (None, _) => (command(board, image, start), &*board.machine.memory, NETWORK_DEVICE),
    };
    let mut args = args.into_iter().map(|arg| arg.replace("file=DISK", &disk));
    let mut emulator = Command::new(args.next().context("machine.command is empty")?);
    emulator.args(args).args(["-m", memory.unwrap_or(default_memory)]).current_dir(board.output());
    if board.is_testable() {
        // An isolated network with one forwarded port.
        emulator.args(["-netdev", &format!("user,id=net,restrict=on,hostfwd=tcp:{API}-:6443")]);
        emulator.args(["-device", &format!("{device},netdev=net")]);
    } else {
        // Some machines have a default interface, through which pods would reach the workstation's network.
        emulator.args(["-nic", "none"]);
    }
    run_command(&mut emulator)
}

/// Installs the programs that the board's tests need, and writes the description from which they start it.
pub(super) fn prepare(board: &Board, image: &Image) -> Result<()> {
    install(board)?;
    debian::program("mke2fs", "e2fsprogs")?;
    debian::program("mformat", "mtools")?;
    let path = super::tier::description(&board.name);
    let description = if board.uefi().is_some() { uefi::describe(board, image)? } else { describe(board, image)? };
    std::fs::write(&path, format!("{description:#}")).with_context(|| format!("{}", path.display()))
}

fn describe(board: &Board, image: &Image) -> Result<Value> {
    Ok(json!({
        "command": command(board, image, Start::Direct),
        "run_only_command": command(board, image, Start::DirectRunOnly),
        "u_boot": {
            "command": command(board, image, Start::UBoot),
            "memory": U_BOOT_MEMORY,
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
        "network_device": if board.name == host::NAME { uefi::NETWORK_DEVICE } else { NETWORK_DEVICE },
        "kit": kit::directory(board),
    }))
}
