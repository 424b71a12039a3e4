//! A certificate manager that runs in the background, and helpers for the control plane.

use std::time::Duration;

use husk_cluster::{Bootstrap, CertificateManager, Client, Identity, JoinCommand, JoinConfig, JoinProgress};
use husk_control_plane::{ControlPlane, Options, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub(crate) const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

#[track_caller]
pub(crate) fn control_plane() -> Option<ControlPlane> {
    ControlPlane::try_start(Options { scheduler: false, ..Options::default() })
}

/// Returns a join command with a new token.
pub(crate) fn command(plane: &ControlPlane, server: &str) -> Bootstrap {
    Bootstrap::Command(JoinCommand::new(server, &plane.create_token(), &[plane.ca_hash()], false).expect("valid"))
}

/// Returns all CertificateSigningRequests.
pub(crate) fn requests(plane: &ControlPlane) -> Vec<Value> {
    plane.get(REQUESTS)["items"].as_array().expect("a list").clone()
}

/// Deletes all CertificateSigningRequests, so that the next part of a test can count its own.
pub(crate) fn forget_requests(plane: &ControlPlane) {
    plane.delete(REQUESTS);
}

/// Sets the condition `Approved` or `Denied`.
pub(crate) fn decide(plane: &ControlPlane, request: &Value, decision: &str) {
    let name = request["metadata"]["name"].as_str().expect("a name");
    let status = json!({"conditions": [{"type": decision, "status": "True", "message": "by the test"}]});
    plane.patch(&format!("{REQUESTS}/{name}/approval"), &json!({"status": status}));
}

pub(crate) struct Node {
    running: Option<(Runtime, Client)>,
    pub(crate) config: JoinConfig,
    pub(crate) dir: TempDir,
}

impl Node {
    pub(crate) fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { running: None, config: JoinConfig::new(name, dir.path()), dir }
    }

    /// Starts the manager, after stopping an earlier one wherever it is.
    pub(crate) fn start(&mut self) {
        self.running = None;
        let (runtime, manager) = (Runtime::new().expect("a runtime"), CertificateManager::new(self.config.clone()));
        let client = manager.client().with_timeout(Duration::from_secs(60));
        runtime.spawn(manager.run());
        self.running = Some((runtime, client));
    }

    pub(crate) fn running(&self) -> &(Runtime, Client) {
        self.running.as_ref().expect("started")
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.running().1.credentials().borrow().as_ref()?.identity.clone()
    }

    /// Sends a request, and returns the user that the API server takes the node for.
    pub(crate) fn user(&self) -> Result<Value, husk_cluster::Error> {
        let ((runtime, client), review) = (self.running(), json!({}));
        let reviewed = runtime.block_on(client.create("/apis/authentication.k8s.io/v1/selfsubjectreviews", &review));
        reviewed.map(|review| review["status"]["userInfo"]["username"].clone())
    }

    #[track_caller]
    pub(crate) fn wait_until_accepted(&self) {
        let expected = format!("system:node:{}", self.config.node_name);
        assert_eq!(wait_for("the node to be accepted", || self.user().ok()), expected.as_str());
    }

    #[track_caller]
    pub(crate) fn wait_for_failure(&self) -> String {
        wait_for("the join to fail", || match self.config.join_progress() {
            JoinProgress::Failed(message) => Some(message),
            _ => None,
        })
    }
}
