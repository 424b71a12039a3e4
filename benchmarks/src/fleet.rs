//! Benchmarks nodes of a real control plane. The measurements are in `tests/control-plane/src/bench`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use pico_args::Arguments;
use xtask::run::{build, root, run};
use xtask::setup;

/// The extent of the two parts. Zero skips a part.
pub(super) struct Settings {
    pub(super) minutes: u16,
    agents: u16,
}

impl Settings {
    pub(super) fn parse(arguments: &mut Arguments) -> Result<Self> {
        Ok(Self {
            minutes: arguments.opt_value_from_str("--minutes").context("--minutes: expected a number")?.unwrap_or(15),
            agents: arguments.opt_value_from_str("--agents").context("--agents: expected a number")?.unwrap_or(200),
        })
    }

    pub(super) fn measure(&self, husk: &Path) -> Result<()> {
        let husk = husk.canonicalize().with_context(|| format!("could not find {}", husk.display()))?;
        setup::control_plane()?;
        let bench = build("fleet-bench")?;
        for (part, extent) in [("traffic", self.minutes), ("scale", self.agents)] {
            if extent > 0 {
                run(Command::new(&bench).arg(part).arg(&husk).arg(root().join("deploy")).arg(extent.to_string()))?;
            }
        }
        Ok(())
    }
}
