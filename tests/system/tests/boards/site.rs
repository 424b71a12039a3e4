//! A control plane on the [local network](crate::boards::lan) of a board.

use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::boards::api::PODS;
use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::lan::{self, Peer, ROUTER, TAP};
use crate::boards::workstation::{Workstation, stdout_of};

pub(crate) const ADDRESS: &str = "10.0.2.15";

/// A cluster and the DHCP server of its network.
pub(crate) struct Site {
    pub(crate) plane: ControlPlane,
    _dnsmasq: Peer,
    _dir: TempDir,
}

impl Site {
    /// Starts the site in the network's namespace. Returns `None` in the process that only starts the current test there.
    pub(crate) fn enter() -> Option<Self> {
        if !husk_prerequisites::CONTROL_PLANE.check(husk_control_plane::is_installed()) || !lan::enter() {
            return None;
        }
        let plane = ControlPlane::start(Options { address: Some(ROUTER.into()), ..Options::default() });
        let classes = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
        stdout_of(plane.kubectl().args(["create", "--validate=false", "-f", classes]));
        let dir = tempfile::tempdir().expect("a directory");
        Some(Self { plane, _dnsmasq: Peer::dnsmasq(dir.path(), ADDRESS, ROUTER, "plant.test"), _dir: dir })
    }

    /// Returns the line that `kubeadm token create --print-join-command` prints.
    pub(crate) fn join_command(&self) -> String {
        let (port, token, hash) = (self.plane.port(), self.plane.create_token(), self.plane.ca_hash());
        format!("kubeadm join {ROUTER}:{port} --token {token} --discovery-token-ca-cert-hash {hash} \n")
    }

    /// Waits until the cluster has the board's Node, and it is ready.
    pub(crate) fn wait_for_node(&self) -> Value {
        until("a ready node", || {
            let nodes = self.plane.get("/api/v1/nodes")["items"].take();
            assert!(nodes[1].is_null(), "the board has joined under two names: {nodes}");
            Some(nodes[0].clone()).filter(is_ready)
        })
    }

    /// Waits until the cluster has a pod whose name has this prefix, and that satisfies the predicate.
    pub(crate) fn wait_for_pod(&self, prefix: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        let has_name = |pod: &&Value| pod["metadata"]["name"].as_str().is_some_and(|name| name.starts_with(prefix));
        until(prefix, || {
            self.plane.get(PODS)["items"].as_array()?.iter().filter(has_name).find(|pod| predicate(pod)).cloned()
        })
    }

    /// Waits until `kubectl logs` through the cluster prints the text, and returns the log.
    pub(crate) fn wait_for_log(&self, pod: &Value, container: &str, wanted: &str) -> String {
        let name = pod["metadata"]["name"].as_str().expect("a name");
        until(wanted, || {
            let output = self.plane.kubectl().args(["logs", name, "-c", container]).output().expect("kubectl starts");
            String::from_utf8(output.stdout).ok().filter(|log| log.contains(wanted))
        })
    }

    /// Creates a pod that the scheduler places on the board.
    pub(crate) fn create(&self, mut pod: Value) {
        pod["spec"]["runtimeClassName"] = json!("husk");
        self.plane.create(PODS, &pod);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let described = self.plane.kubectl().args(["describe", "nodes,pods"]).output();
            eprintln!("{}", String::from_utf8_lossy(&described.map(|output| output.stdout).unwrap_or_default()));
        }
    }
}

/// Returns whether a Node or a pod has the condition `Ready`.
pub(crate) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Returns a board on the site's network that is powered off, and has no host name of its own.
pub(crate) fn board(workstation: Workstation) -> Board {
    workstation.write("data/board.yaml", "watchdog: {timeoutSeconds: 45}");
    let mut board = Board::new(workstation);
    board.tap = Some(TAP);
    board.address = Some(format!("{ADDRESS}:6443").parse().expect("an address"));
    board
}

impl Workstation {
    /// Builds a bundle without pods from these arguments, with native code for the board, and signs it with a key.
    pub(crate) fn image_bundle(&self, file: &str, key: &str, args: &[&str]) {
        std::fs::create_dir_all(self.path(file).parent().expect("a parent")).expect("made");
        self.husk(&[&["bundle", "build", "--target", &BOARD_SPEC.code, "-o", file], args].concat());
        self.husk(&["bundle", "sign", file, "--key", key]);
    }
}
