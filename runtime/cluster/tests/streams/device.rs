//! A device whose pods are local processes, and a relay.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use husk_apiserver::{Api, Backend, Memory, NAMESPACES, NodeInfo, Objects, PODS};
use husk_cluster::{Client, Identity, KubeletApiConfig, KubeletEndpoint, Relay, RelayConfig, serve_kubelet_api};
use husk_test_support::ports;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::streams::processes::Processes;
use crate::streams::{until, within};

/// A running device. Dropping it closes its port or its tunnel.
pub(crate) struct Device {
    pub(crate) name: String,
    objects: Objects,
    endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    _tasks: JoinSet<()>,
    _dir: TempDir,
}

impl Device {
    /// Starts a device that listens on loopback.
    pub(crate) async fn direct(name: &str, client: Client) -> Self {
        Self::start(name, client, None, listen_on_loopback).await
    }

    pub(crate) async fn behind(relay: SocketAddr, name: &str, client: Client) -> Self {
        Self::start(name, client, None, |config| config.relay = Some(relay.to_string())).await
    }

    /// Starts a device. Pods with the label `local` are hidden from the cluster.
    pub(crate) async fn start(
        name: &str,
        client: Client,
        backend: Option<Arc<dyn Backend>>,
        configure: impl FnOnce(&mut KubeletApiConfig),
    ) -> Self {
        let objects = Objects::new(Arc::new(Memory::default()));
        let namespace = json!({"metadata": {"name": "default"}});
        objects.create(&NAMESPACES.key("", "default"), namespace).await.expect("a namespace");
        let processes = Arc::new(Processes::new(objects.clone()));
        let api = Api::new(objects.clone(), backend.unwrap_or(processes.clone()), NodeInfo::default());
        let dir = tempfile::tempdir().expect("a directory");
        let mut config = KubeletApiConfig::new(name, dir.path(), |pod| pod["metadata"]["labels"]["local"].is_null());
        configure(&mut config);
        let (sender, endpoint) = watch::channel(None);
        let mut tasks = JoinSet::new();
        tasks.spawn(processes.run());
        tasks.spawn(serve_kubelet_api(config, client, api, sender));
        Self { name: name.into(), objects, endpoint, _tasks: tasks, _dir: dir }
    }

    pub(crate) async fn endpoint(&self) -> KubeletEndpoint {
        let mut endpoint = self.endpoint.clone();
        let found = *within("the endpoint", endpoint.wait_for(Option::is_some)).await.expect("a running device");
        found.expect("an endpoint")
    }

    pub(crate) async fn port(&self) -> u16 {
        self.endpoint().await.port
    }

    /// Returns a pod that prints the name of this device and keeps running.
    pub(crate) fn pod(&self, name: &str) -> Value {
        let command = json!(["sh", "-c", format!("echo on {}; exec sleep 3600", self.name)]);
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"namespace": "default", "name": name, "uid": format!("uid-{name}")},
            "spec": {"nodeName": self.name, "containers": [{"name": "main", "image": "shell", "command": command}]},
        })
    }

    pub(crate) async fn run(&self, pod: Value) {
        let key = PODS.key("default", pod["metadata"]["name"].as_str().expect("a name"));
        self.objects.create(&key, pod).await.expect("a pod");
        let is_running = async || self.objects.get(&key).await.ok()?.filter(|pod| pod["status"]["phase"] == "Running");
        until("the pod runs", is_running).await;
    }
}

pub(crate) fn listen_on_loopback(config: &mut KubeletApiConfig) {
    (config.address, config.port) = (Some(Ipv4Addr::LOCALHOST.into()), Some(0));
}

/// Writes the files of a relay on loopback to `dir`, and returns its settings.
pub(crate) fn relay_config(dir: &Path, identity: &Identity, authority: &str) -> RelayConfig {
    let mut config = RelayConfig::new(Ipv4Addr::LOCALHOST.into(), dir.into());
    // A restarted relay listens on the same ports again.
    config.listen = ports::reserve_address();
    config.ports = ports::reserve_range(8);
    std::fs::write(&config.tls_cert_file, identity.to_pem()).expect("a file");
    std::fs::write(&config.tls_private_key_file, identity.to_pem()).expect("a file");
    std::fs::write(&config.client_ca_file, authority).expect("a file");
    config
}

/// Starts a relay, which runs until the returned set is dropped. Waits until a predecessor has released the directory.
pub(crate) async fn start_relay(config: &RelayConfig) -> (SocketAddr, JoinSet<()>) {
    let relay = until("the relay starts", async || Relay::bind(config.clone()).ok()).await;
    let (address, mut task) = (relay.address(), JoinSet::new());
    task.spawn(relay.run());
    (address, task)
}
