//! Complete readings of `modbus` and of pymodbus on serial lines that lose frames.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use husk_prerequisites::pymodbus;

/// Runs the benchmark, and returns its table.
pub(super) fn run(husk: &Path) -> Result<String> {
    let python = pymodbus::installed().context("pymodbus is not installed; run `cargo xtask setup`")?;
    let script = include_str!("frame_loss.py");
    let output = Command::new(python).args(["-c", script]).arg(husk).stderr(Stdio::inherit()).output()?;

    ensure!(output.status.success(), "frame_loss.py ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
