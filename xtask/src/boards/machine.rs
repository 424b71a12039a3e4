//! Runs a board under QEMU.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use super::Board;
use super::husk::Flavour;
use super::image::Image;
use crate::debian;
use crate::run::run as run_command;

/// Host address that is forwarded to the API of a `virt` machine.
pub(super) const API: &str = "127.0.0.1:16443";

/// Returns the emulator's command line, without memory and network options. `DISK` stands for the disk image.
fn command(board: &Board, image: &Image) -> Vec<String> {
    let mut args = board.machine.command.clone();
    args.push("-nographic".into());
    if let Some(console) = &board.machine.console {
        let options = [
            ["-kernel", &image.kernel.display().to_string()],
            ["-initrd", &image.initramfs.display().to_string()],
            // CMA (for displays and cameras) and tracing tables use much of a small machine's memory, and a tmpfs root
            // may use only half of the rest.
            [
                "-append",
                &format!(
                    "console={console} panic=-1 quiet rootfstype=ramfs cma=0 cryptomgr.notests initcall_blacklist=tracer_init_tracefs"
                ),
            ],
            ["-drive", "file=DISK,format=raw,if=none,id=data"],
            ["-device", "virtio-blk-device,drive=data"],
            ["-device", "virtio-rng-device"],
        ];
        args.extend(options.as_flattened().iter().map(|arg| arg.to_string()));
    }
    args
}

/// Installs the emulator if it is missing.
pub(super) fn install(board: &Board) -> Result<()> {
    debian::install(&board.machine.packages.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Runs the board with its console on this terminal.
pub(super) fn run(board: &Board, image: &Image, memory: Option<&str>) -> Result<()> {
    install(board)?;
    let disk = format!("file={}", image.disk.display());
    let mut args = command(board, image).into_iter().map(|arg| arg.replace("file=DISK", &disk));
    let mut emulator = Command::new(args.next().context("machine.command is empty")?);
    emulator.args(args).args(["-m", memory.unwrap_or(&board.machine.memory)]).current_dir(board.output());
    if board.machine.console.is_some() {
        // An isolated network with one forwarded port.
        emulator.args(["-netdev", &format!("user,id=net,restrict=on,hostfwd=tcp:{API}-:6443")]);
        emulator.args(["-device", "virtio-net-device,netdev=net"]);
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
    let description = json!({
        "command": command(board, image),
        "memory": board.machine.memory,
        "code": board.code,
        "modules": ([&board.kernel.modules[..], &board.kernel.own].concat()),
        "has_compiler": image.flavour == Flavour::WithCompiler,
        "budget": board.budget.running,
    });
    std::fs::write(&path, format!("{description:#}")).with_context(|| format!("{}", path.display()))
}
