//! `husk bundle switch` and `rollback`: choose which of a bundle's releases runs.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use husk_images::Order;

use super::host::HostArgs;
use super::wait::WaitArgs;
use crate::out::{out, printable};

/// Arguments of both subcommands.
#[derive(Args)]
pub(crate) struct Switch {
    /// Name of the bundle
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    host: HostArgs,
}

impl Switch {
    /// Records the command, which the agent carries out now or at its next start.
    pub(crate) fn run(self, order: Order) -> Result<ExitCode> {
        self.host.run(&|host| {
            let release = host.request(&self.name, order)?;
            let action = if order == Order::RollBack { "rolling back" } else { "switching to" };

            out(printable(&format!("{action} release {} of the bundle {}", release.label(), release.name)));
            self.wait.follow(host, [(release.name, release.digest)].into(), order)
        })
    }
}
