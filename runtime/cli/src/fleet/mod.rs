//! `husk fleet`: a client of a cluster's API that shows, updates and administers its Husk nodes.
//!
//! It keeps no state of its own. A rollout is recorded in the cluster's objects, so the same command resumes it.

mod configure;
mod daemon_set;
mod node;
mod pod;
mod readers;
mod report;
mod rollout;
mod sign;
mod status;
mod update;
mod workloads;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::cluster_admin::{ClusterArgs, proxy_path};
use crate::out::{out, printable};

pub(crate) const HELP: &str = "\
The commands use the cluster of --kubeconfig, $KUBECONFIG or ~/.kube/config. `husk timeline`, `husk diagnose`, `husk logs` and
`husk update status` reach a node in the same way with --node.

Exit code of a rollout: 0 complete, 1 stopped by failures or incomplete, 2 bad input or a refused request.
Run the same command again to resume one.

Examples:
  husk fleet status
  husk fleet rollout -f fleet.yaml --canaries 2 --wave 10
  husk fleet update --version 1.4.0 --url 'https://updates.example.com/{board}-1.4.0.huskup'
  husk fleet sign settings.yaml --key release.pem -o settings.json
  husk fleet configure settings.json -l site=north
  husk fleet log pump-3
  husk fleet reboot pump-3";

/// Arguments of `husk fleet`.
#[derive(Args)]
pub(crate) struct Fleet {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Subcommand)]
enum Verb {
    /// List the nodes with their versions, workloads, settings, keys and problems
    Status(status::Status),
    /// Roll out a DaemonSet with its ConfigMaps and Secrets: canaries first, then waves
    #[command(after_help = daemon_set::HELP)]
    Rollout(daemon_set::RollOut),
    /// Install a system update on boards: canaries first, then waves
    Update(update::Update),
    /// Sign a document that changes the configuration and the trusted keys of nodes
    #[command(after_help = sign::HELP)]
    Sign(sign::Sign),
    /// Apply a signed document: canaries first, then waves
    Configure(configure::Configure),
    /// Print the end of a node's own log
    Log {
        /// Name of the node
        node: String,
        /// Print the persistent log of a board, which includes earlier boots
        #[arg(long)]
        system: bool,
    },
    /// Restart the agent of a node; its pods stop gracefully and resume
    Restart {
        /// Name of the node
        node: String,
    },
    /// Reboot a board
    Reboot {
        /// Name of the node
        node: String,
    },
}

impl Fleet {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.context("cannot start the async runtime")?.block_on(self.dispatch())
    }

    async fn dispatch(self) -> Result<ExitCode> {
        let client = || self.cluster.client();
        let restart = async |node: &str, action: &str| {
            let requested = client()?.create(&proxy_path(node, action), &json!({})).await;
            requested.with_context(|| format!("cannot {action} node {node}"))?;
            out(format_args!("node {node} will {action} now"));
            Ok(ExitCode::SUCCESS)
        };

        match self.verb {
            Verb::Status(status) => status.run(&client()?).await,
            Verb::Rollout(rollout) => rollout.run(&client()?).await,
            Verb::Update(update) => update.run(&client()?).await,
            Verb::Sign(sign) => sign.run(),
            Verb::Configure(configure) => configure.run(&client()?).await,
            Verb::Restart { node } => restart(&node, "restart").await,
            Verb::Reboot { node } => restart(&node, "reboot").await,
            Verb::Log { node, system } => {
                let path = proxy_path(&node, if system { "logs/system" } else { "logs/agent" });
                let log = husk_cluster::get_bytes(&client()?, &path).await;
                let log = log.with_context(|| format!("cannot read the log of node {node}"))?;
                let text: String = String::from_utf8_lossy(&log).lines().map(|line| printable(line) + "\n").collect();
                // A reader such as `head` may have had enough.
                let _ = std::io::stdout().write_all(text.as_bytes());
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}
