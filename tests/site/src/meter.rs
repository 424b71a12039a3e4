//! The simulated energy meter.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use husk_control_plane::Process;
use husk_test_support::ports;

use crate::example;
use crate::wait::wait_for_log;

/// Starts the meter. Returns it with the port on loopback that carries the bytes of its serial line.
pub fn start(dir: &Path) -> Result<(Process, u16)> {
    let python = husk_prerequisites::pymodbus::installed();
    let mut command = Command::new(python.context("pymodbus is not installed; run `cargo xtask setup`")?);
    let port = ports::reserve();
    command.arg(example("meter.py")).arg(port.to_string());

    let log = dir.join("meter.log");
    let meter = Process::spawn(command, &log);
    wait_for_log(&log, "listening")?;
    Ok((meter, port))
}
