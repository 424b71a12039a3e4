//! `cargo xtask cluster`: runs a Kubernetes control plane and a few agents on this machine.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result};
use pico_args::Arguments;

use crate::run::{build, root, target_dir};
use crate::toolchain::{WASIP1, WASIP2};
use crate::{Task, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "cluster",
    summary: "Run a Kubernetes control plane with a few agents on loopback",
    help: "\
Usage: cargo xtask cluster [--agents COUNT]

Starts etcd, kube-apiserver, kube-controller-manager and kube-scheduler, applies deploy/,
and joins COUNT agents (default: 3). The programs come from the PATH, or else micromamba,
mamba or conda installs them into ~/.cache/husk. The state is in target/cluster, and is
discarded at the next start.

`. target/cluster/env` sets up kubectl and husk in another terminal. This one reads commands
that cut an agent's link or kill it. Ctrl-C stops everything. See docs/tutorials/fleet.md.",
    run: cluster,
};

fn cluster(mut arguments: Arguments) -> Result<()> {
    let agents: u16 = arguments.opt_value_from_str("--agents").context("--agents: expected a number")?.unwrap_or(3);
    reject_extra_args(arguments)?;
    setup::targets(&[WASIP2, WASIP1])?;
    setup::control_plane()?;
    eprintln!("cluster: building husk (10 to 20 minutes on two cores the first time, because it includes a compiler)");
    let (husk, mut cluster) = (build("husk")?, Command::new(build("local-cluster")?));
    cluster.arg(target_dir().join("cluster")).arg(husk).arg(root().join("deploy")).arg(agents.to_string());
    // The cluster replaces this process, so that a signal to it stops everything.
    Err(cluster.exec()).context("could not start the cluster")
}
