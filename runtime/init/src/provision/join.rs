//! Passes a join file from the data partition or a USB drive to the agent.

use std::fs;
use std::path::Path;
use std::process::Command;

use husk_agent::Configuration;
use husk_images::bundle::pods_dir;
use husk_util::is_disk_fault;
use serde_json::Value;

use crate::journal::log;
use crate::paths::{DATA, agent_data_dir};
use crate::provision::hostname;
use crate::settings::UsbJoin;
use crate::system::child;
use crate::update;

/// Name of the file, which holds a join command or a bootstrap kubeconfig.
pub(crate) const FILE: &str = "join.txt";
/// The credentials of a node that has joined, relative to the agent's data directory.
const CREDENTIALS: &str = "cluster/kubeconfig";
/// The agent's store, relative to its data directory.
const STORE: &str = "state.redb";

/// Submits the file on the data partition, and removes it once the agent has its own copy.
///
/// It must run before init starts to reap children, because it needs the exit status.
pub(crate) fn from_data_partition(config: &Path) {
    let file = Path::new(DATA).join(FILE);
    if !file.exists() {
        return;
    }
    let status = child::start(&mut prepare(&file, config)).and_then(|mut child| child.wait().ok());
    if status.is_some_and(|status| status.success()) {
        // A file that cannot be removed only causes another certificate request at the next boot.
        let _ = fs::remove_file(file);
        rustix::fs::sync();
    }
}

/// Names the board before its agent has started, and returns the command that submits a file.
pub(crate) fn prepare(file: &Path, config: &Path) -> Command {
    name_board(config);
    command(file, config)
}

/// Returns whether a board is in service without a cluster: it has manifests, bundled pods or API credentials.
///
/// Its owner relies on USB drives needing a signature, which a join file does not have.
fn is_standalone(config: &Path, data_dir: &Path) -> bool {
    let Ok(config) = Configuration::read(config) else { return true };
    // An unreadable directory may have files.
    let has_files = |dir: &Path| match fs::read_dir(dir) {
        Ok(mut entries) => {
            entries.any(|entry| !entry.is_ok_and(|entry| entry.file_name().to_string_lossy().starts_with('.')))
        }
        Err(error) => is_disk_fault(&error),
    };
    let credentials = config.husk.credentials_path.unwrap_or_else(|| data_dir.join("credentials"));
    let is_in_service = has_files(&pods_dir(data_dir))
        || has_files(&credentials)
        || config.static_pod_path.is_some_and(|dir| has_files(&dir));
    is_in_service && !has_joined(data_dir)
}

/// Gives a board that is about to join its first cluster a unique host name. Returns whether the name has changed.
///
/// A board in service keeps its name, because the names and uids of its static pods depend on it.
fn name_board(config: &Path) -> bool {
    let data_dir = Path::new(DATA).join("husk");
    let may_exist = |name: &str| data_dir.join(name).try_exists().unwrap_or(true);
    if !hostname::is_default() || may_exist(CREDENTIALS) {
        return false;
    }
    if may_exist(STORE) && is_standalone(config, &data_dir) {
        log("the board has the default host name; set `hostname` in board.yaml, because each node needs its own name");
        return false;
    }
    hostname::generate()
}

/// Returns whether the agent with this data directory has credentials for a cluster.
fn has_joined(data_dir: &Path) -> bool {
    data_dir.join(CREDENTIALS).exists()
}

/// Returns the agent's `/ui/status`, or null on a board without a cluster, whose agent then stays idle.
pub(crate) fn agent_status() -> Value {
    if !has_joined(&agent_data_dir()) {
        return Value::Null;
    }
    update::agent_json(&update::agent_socket(), "/ui/status")
}

/// Submits a file on a USB drive, if the policy allows it. `restart_agent` makes the agent use a new host name.
pub(crate) fn from_usb(file: &Path, config: &Path, policy: Option<UsbJoin>, restart_agent: &dyn Fn()) {
    if let Some(cause) = refusal(policy, config, &Path::new(DATA).join("husk")) {
        return log(format_args!(
            "{}: ignored, because {cause}; put the file on the partition HUSK-SETUP, or set `usbJoin: FirstCluster` in \
             board.yaml",
            file.display()
        ));
    }

    if name_board(config) {
        restart_agent();
    }
    child::run(command(file, config).args((policy != Some(UsbJoin::Always)).then_some("--keep-cluster")));
}

/// Returns the reason why the board accepts no join file from a USB drive.
fn refusal(policy: Option<UsbJoin>, config: &Path, data_dir: &Path) -> Option<&'static str> {
    match policy {
        None if !has_joined(data_dir) => Some("an unsigned file must not choose the board's cluster"),
        Some(UsbJoin::Never) => Some("board.yaml has `usbJoin: Never`"),
        Some(UsbJoin::Unused) if is_standalone(config, data_dir) => {
            Some("the board has pods or API credentials of its own")
        }
        None | Some(UsbJoin::Unused | UsbJoin::FirstCluster | UsbJoin::Always) => None,
    }
}

/// Returns the command that submits a file. The network may not be up yet, so the agent does the discovery.
fn command(file: &Path, config: &Path) -> Command {
    let mut command = child::husk_with_config(&["join", "--no-wait"], config);
    command.arg("--file").arg(file);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_cluster_by_usb_needs_a_setting() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = dir.path().join("config.yaml");
        fs::write(&config, "maxPods: 9").expect("written");
        let policies = [None, Some(UsbJoin::Never), Some(UsbJoin::Unused), Some(UsbJoin::FirstCluster)];
        let accepted = || policies.map(|policy| refusal(policy, &config, dir.path()).is_none());
        assert_eq!(accepted(), [false, false, true, true]);

        fs::create_dir(dir.path().join("cluster")).expect("created");
        fs::write(dir.path().join(CREDENTIALS), "").expect("written");
        assert_eq!(accepted(), [true, false, true, true]);
    }

    #[test]
    fn board_in_service_is_standalone_until_it_joins() {
        for (file, expected) in [
            ("pods/pump.yaml", true),
            ("credentials/tokens", true),
            ("bundle-pods/edge.yaml", true),
            ("bundle-pods/.turn", false),
            ("trust.d/release.pem", false),
            ("images/index.json", false),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            let write = |name: &str, text: &str| {
                let path = dir.path().join(name);
                fs::create_dir_all(path.parent().expect("a parent")).and_then(|()| fs::write(path, text)).expect(name);
            };
            let config = dir.path().join("config.yaml");
            write("config.yaml", &format!("staticPodPath: {}/pods", dir.path().display()));
            write(file, "");
            assert_eq!(is_standalone(&config, dir.path()), expected, "{file}");
            write(CREDENTIALS, "");
            assert!(!is_standalone(&config, dir.path()), "{file}");
        }
    }
}
