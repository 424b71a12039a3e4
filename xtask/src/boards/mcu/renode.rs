//! Renode, which emulates the chips that QEMU does not. A board's script is `renode/board.resc` in its crate.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use husk_prerequisites::find_program;
use serde::Serialize;

use crate::missing::Missing;
use crate::setup;

/// The file in Renode's working directory that links to the board's serial port.
pub(super) const SERIAL_PORT: &str = "line";

/// The command that starts a board. It is run in the directory of `flash.bin`, and ends with its standard input.
#[derive(Serialize)]
pub(super) struct Renode {
    program: PathBuf,
    arguments: Vec<String>,
    environment: BTreeMap<&'static str, PathBuf>,
}

/// Installs Renode unless it is available, and returns its path or [`Missing`].
pub(super) fn install() -> Result<PathBuf> {
    let installed = setup::renode().and_then(|()| find_program("renode").context("put it on the PATH"));
    installed.map_err(|cause| Missing::tool("Renode", &cause))
}

impl Renode {
    /// Installs Renode, and returns the command for a script.
    pub(super) fn new(script: &Path) -> Result<Self> {
        let program = install()?;

        // The launcher of the conda package depends on variables that only an activated environment has.
        let prefix = program.ancestors().nth(2).filter(|prefix| prefix.join("conda-meta").is_dir());
        let variables =
            prefix.map(|prefix| [("CONDA_PREFIX", prefix.into()), ("DOTNET_ROOT", prefix.join("lib/dotnet"))]);
        let environment = variables.into_iter().flatten().collect();

        // Without `--console`, Renode would offer its monitor on a port of every interface.
        let options = ["--disable-gui", "--console", "--plain"].map(String::from);
        let arguments = options.into_iter().chain([script.display().to_string()]).collect();
        Ok(Self { program, arguments, environment })
    }

    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).envs(&self.environment);
        command
    }
}
