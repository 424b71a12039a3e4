//! `cargo xtask boards bench`: counts the CPU instructions that guests execute under each kind of metering.

use std::fs;
use std::process::Command;

use anyhow::Result;

use super::Mcu;
use crate::boards::peers;
use crate::run::{run, run_quietly, target_dir, workspace};
use crate::{debian, guests};

/// Feature of the firmware that accepts unmetered code and never preempts a guest.
pub(super) const FEATURE: &str = "husk-mcu/unmetered-benchmark";

/// Builds the firmware, the guests and the example that runs them, and prints the results. Skips a real chip.
pub(super) fn measure(board: &Mcu) -> Result<()> {
    let Some(emulator) = &board.emulator else {
        eprintln!("boards: skipping {}, which QEMU does not emulate", board.name);
        return Ok(());
    };
    let qemu = debian::program(&emulator.command[0], &emulator.package)?;
    // This firmware is kept out of the board's output directory, so that it is not flashed by mistake.
    let directory = target_dir().join("bench").join(&board.name);
    let unmetered = directory.join("unmetered-benchmark.bin");
    fs::create_dir_all(&directory)?;
    fs::write(&unmetered, board.flash_image(&board.link(&[FEATURE])?)?)?;
    // The regular firmware is built last, so that it is the one that stays in Cargo's output directory.
    board.build()?;
    guests::build_for_mcu()?;
    // With `--workspace`, wasmtime has the same features as in the tests and is compiled only once.
    run_quietly(workspace("build").args(["--example", "metering"]))?;
    run(Command::new(target_dir().join("debug/examples/metering"))
        .arg(&board.board)
        .args([board.output().join("firmware.bin"), unmetered, guests::dir()])
        .arg(qemu.get_program())
        .args(&emulator.command[1..])
        .current_dir(&directory))?;

    let [interpreted, translated] = serde_json::from_slice(&fs::read(directory.join("counts.json"))?)?;
    peers::compare(&board.target, &directory, interpreted, translated)
}
