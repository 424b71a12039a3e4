//! `husk bundle import`: selects between this machine's data directory and a remote node.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

/// Arguments of `husk bundle import`.
#[derive(Args)]
pub(crate) struct Import {
    /// Bundles: tar archives or directories
    #[arg(required = true, value_name = "BUNDLE")]
    pub(super) bundles: Vec<PathBuf>,
    /// Accept only bundles signed by a trusted key, regardless of the configuration
    #[arg(long)]
    pub(super) signed_only: bool,
    /// Accept a bundle that is older than the last imported one of its name
    #[arg(long)]
    pub(super) allow_downgrade: bool,
    /// Upload to a remote agent instead of a data directory, with a file from `husk kubeconfig`
    #[arg(long, value_name = "FILE")]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    #[cfg(target_os = "linux")]
    pub(super) device: super::node::NodeArgs,
}

impl Import {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        #[cfg(all(feature = "cluster", feature = "tools"))]
        if let Some(kubeconfig) = &self.kubeconfig {
            let import = crate::client::bundle_import::RemoteImport {
                kubeconfig,
                bundles: &self.bundles,
                signed_only: self.signed_only,
                allow_downgrade: self.allow_downgrade,
            };
            return Ok(import.run()?);
        }

        self.run_locally()
    }

    #[cfg(not(target_os = "linux"))]
    fn run_locally(self) -> Result<ExitCode> {
        anyhow::bail!("only a Linux machine can be a node; select a remote one with --kubeconfig")
    }
}
