//! An in-process API server that each test starts for itself, and builders for test pods.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use husk_apiserver::{Api, Listener, Memory, NodeInfo, NodeReport, Objects, Storage, controllers, serve_connections};
use husk_test_support::async_wait::{until, within};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::it::client::Client;
use crate::it::processes::Processes;

pub(crate) const NODE: &str = "device";

/// A running test server.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) api: Api,
    pub(crate) dir: TempDir,
    serving: JoinHandle<()>,
    running: JoinHandle<()>,
}

impl Server {
    /// Starts a server with in-memory storage whose pods run as local processes.
    pub(crate) async fn start() -> Self {
        Self::with(Memory::default()).await
    }

    pub(crate) async fn with(storage: impl Storage + 'static) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let objects = Objects::new(Arc::new(storage)).with("events", Arc::new(Memory::default()));
        let processes = Arc::new(Processes::new(objects.clone()));
        let node_info = NodeInfo { node_name: NODE.into(), agent_version: "0.1.0".into(), ..NodeInfo::default() };
        let api = Api::new(objects.clone(), processes.clone(), node_info);
        api.registry().expect_garbage_collector();
        let tcp = Listener::tcp("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
        let unix = Listener::unix(&dir.path().join("api.sock")).expect("a socket");
        let address = tcp.address().expect("an address");
        let report = NodeReport {
            name: NODE.into(),
            address: Some("10.0.0.7".into()),
            capacity: [
                ("cpu".to_owned(), "2".to_owned()),
                ("memory".into(), "512Mi".into()),
                ("pods".into(), "110".into()),
            ]
            .into(),
            allocatable: [("cpu".to_owned(), "2".to_owned()), ("memory".into(), "256Mi".into())].into(),
            info: [("kubeletVersion".to_owned(), "v1.36.0+husk".to_owned())].into(),
            ..NodeReport::default()
        };
        objects.report_node(&report).await.expect("the write succeeds");
        let serving = {
            let api = api.clone();
            tokio::spawn(async move {
                api.registry().create_default_namespaces().await.expect("created");
                tokio::select! {
                                    () = controllers::run(api.registry().clone()) => {}
                                    () = serve_connections(api.clone(), vec![tcp, unix]) => {}
                }
            })
        };
        let running = tokio::spawn(processes.run());
        let server = Self { address, api, dir, serving, running };
        // Wait until the server has created the system namespaces.
        let client = server.client();
        until("there are namespaces", async || {
            (client.get("/api/v1/namespaces/kube-system").await.code == 200).then_some(())
        })
        .await;
        // The slice is the last object that the controllers write at startup.
        let slice = husk_apiserver::ENDPOINT_SLICES.key("default", "kubernetes");
        until("the controllers are idle", async || objects.get(&slice).await.expect("readable")).await;
        server
    }

    pub(crate) fn client(&self) -> Client {
        Client::tcp(self.address)
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("api.sock")
    }

    /// Shuts the server down and waits for it.
    pub(crate) async fn shut_down(self) {
        let Self { api, serving, running, dir, .. } = self;
        api.end();
        within("the server ends", serving).await.expect("it ends");
        running.abort();
        drop(dir);
    }
}

/// Returns a pod that sleeps.
pub(crate) fn pod(name: &str) -> Value {
    shell_pod(name, "trap 'exit 0' TERM; while :; do sleep 0.05; done")
}

/// Returns a pod that runs a shell script.
pub(crate) fn shell_pod(name: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "terminationGracePeriodSeconds": 5,
            "containers": [{"name": "main", "image": "shell", "command": ["sh", "-c", script]}],
        },
    })
}
