//! Passes a join file from the data partition or a USB drive to the agent.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;

use crate::logging::log;
use crate::{DATA, child};

/// Name of the file, which holds a join command or a bootstrap kubeconfig.
pub(crate) const FILE: &str = "join.txt";

/// The join files that are accepted from USB drives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum UsbJoin {
    /// None.
    Never,
    /// Any file until the board has joined a cluster, and afterwards only those for the same CA.
    #[default]
    FirstCluster,
    /// Any file.
    Always,
}

/// Submits the file on the data partition, and removes it once the agent has its own copy.
///
/// It must run before init starts to reap children, because it needs the exit status.
pub(crate) fn from_data_partition(config: &Path) {
    let file = Path::new(DATA).join(FILE);
    if !file.exists() {
        return;
    }
    let status = child::start(&mut command(&file, config)).and_then(|mut child| child.wait().ok());
    if status.is_some_and(|status| status.success()) {
        // A file that cannot be removed only causes another certificate request at the next boot.
        let _ = fs::remove_file(file);
    }
}

/// Submits a file on a USB drive, if the policy allows it.
pub(crate) fn from_usb(file: &Path, config: &Path, policy: UsbJoin) {
    match policy {
        UsbJoin::Never => log(format_args!("{}: ignored, because board.yaml has `usbJoin: Never`", file.display())),
        UsbJoin::FirstCluster => child::run(command(file, config).arg("--keep-cluster")),
        UsbJoin::Always => child::run(&mut command(file, config)),
    }
}

/// The network may not be up yet, so the agent does the discovery.
fn command(file: &Path, config: &Path) -> Command {
    let mut command = child::husk_with_config(&["join", "--no-wait"], config);
    command.arg("--file").arg(file);
    command
}
