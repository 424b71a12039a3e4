//! `husk init`: runs this program as PID 1 on a Linux board, where it sets up the system and supervises the agent.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

/// Arguments of `husk init`.
#[derive(Args)]
pub(crate) struct Init {
    /// Description of the board
    #[arg(long, value_name = "FILE", default_value = husk_init::BOARD)]
    board: PathBuf,
}

impl Init {
    /// Returns the defaults, which apply when the kernel starts this program without arguments.
    pub(crate) fn without_arguments() -> Self {
        Self { board: husk_init::BOARD.into() }
    }

    /// Runs until the board powers off or reboots.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match husk_init::run(&self.board)? {}
    }
}
