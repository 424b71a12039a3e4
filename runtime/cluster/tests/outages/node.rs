//! The node: the real certificate manager and replicator under a supervisor, and a model of the kubelet.

use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use husk_apiserver::{Memory, NAMESPACES, NODES, NodeInfo, Objects, PODS, Registry, Shared};
use husk_cluster::{CertificateManager, Client, JoinConfig, Membership, ReplicaConfig, Replicator, follow_authorities};
use husk_util::Supervisor;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::outages::authority::{node_credentials, token_credentials};
use crate::outages::cluster::name_of;
use crate::outages::schedule::Credential;
use crate::outages::world::World;

/// Lifetime of the first certificate. Depending on the faults, it is rotated in time or expires.
const FIRST_LIFETIME: Duration = Duration::from_secs(60);
/// The temporary files of the credentials. A directory in their place makes writes fail, even for root.
const TEMPORARY_FILES: [&str; 2] = ["kubeconfig.husk-tmp", "client-pending.key.husk-tmp"];

pub(crate) struct Node {
    pub(crate) objects: Objects,
    pub(crate) supervisor: Supervisor,
    config: ReplicaConfig,
    files: Option<(JoinConfig, TempDir)>,
    tasks: JoinSet<()>,
}

impl Node {
    pub(crate) async fn start(world: &World) -> Self {
        let objects = Objects::new(Arc::new(Memory::default()));
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let local = json!({"metadata": {"name": "edge"}, "status": status});
        objects.create(&NODES.key("", "edge"), local).await.expect("a Node");
        objects
            .create(&NAMESPACES.key("", "default"), json!({"metadata": {"name": "default"}}))
            .await
            .expect("created");
        tokio::spawn(run_pods(objects.clone()));

        let supervisor = Supervisor::default();
        tokio::spawn(supervisor.clone().run());

        let mut config = ReplicaConfig::new("edge");
        config.metered = world.schedule.is_metered;
        config.node_status_report_frequency = world.schedule.report_seconds.map(Duration::from_secs);
        let files = (world.schedule.credential != Credential::Permanent).then(|| write_credentials(world));

        let mut node = Self { objects, supervisor, config, files, tasks: JoinSet::new() };
        node.set_address(world.address()).await;
        node.restart().await;
        node
    }

    /// Starts the agent's tasks with only the stored state.
    pub(crate) async fn restart(&mut self) {
        self.tasks.shutdown().await;
        let (client, membership) = match &self.files {
            Some((join, _)) => {
                let manager = CertificateManager::new(join.clone());
                let handles = (manager.client(), manager.membership());
                let mut follower = join.clone();
                follower.uplink.metered = self.config.metered;
                let authorities = follow_authorities(follower, manager.client());
                self.tasks.spawn(self.supervisor.scope(authorities));
                self.tasks.spawn(self.supervisor.scope(manager.run()));
                handles
            }
            None => (Client::new(token_credentials()), watch::channel(Membership::Member).1),
        };

        let registry = Registry::new(self.objects.clone(), NodeInfo::default());
        let endpoint = watch::channel(None).1;
        let replicator = Replicator::new(self.config.clone(), client, registry, endpoint, watch::Sender::default());
        self.tasks.spawn(self.supervisor.scope(replicator.run(membership)));
    }

    pub(crate) async fn restart_with_label(&mut self, key: &str, value: String) {
        self.config.node_labels.insert(key.into(), value);
        self.restart().await;
    }

    pub(crate) fn has_own_labels(&self, remote: &Value) -> bool {
        self.config.node_labels.iter().all(|(key, value)| remote["metadata"]["labels"][key] == *value)
    }

    pub(crate) async fn set_address(&self, address: IpAddr) {
        let set = |node: &mut Value| {
            node["status"]["addresses"] = json!([{"type": "InternalIP", "address": address.to_string()}]);
            true
        };
        self.objects.update(&NODES.key("", "edge"), set).await.expect("updated");
    }

    pub(crate) async fn pods(&self) -> Vec<Shared> {
        self.objects.list(&PODS.scope(None)).await.expect("listed").items
    }

    pub(crate) async fn set_restart_counts(&self, count: usize) {
        for pod in self.pods().await {
            let set = |pod: &mut Value| {
                pod["status"]["containerStatuses"] = json!([{"name": "main", "restartCount": count}]);
                true
            };
            self.objects.update(&PODS.key("default", name_of(&pod)), set).await.expect("updated");
        }
    }

    pub(crate) fn free_disk(&self) {
        let (join, _) = self.files.as_ref().expect("stored credentials");
        TEMPORARY_FILES.iter().for_each(|name| fs::remove_dir(join.dir.join(name)).expect("removed"));
    }

    /// Returns the number of CAs on the disk.
    pub(crate) fn stored_authorities(&self) -> Option<usize> {
        Some(self.files.as_ref()?.0.credentials()?.authorities.len())
    }

    /// Returns the expiry of the certificate on the disk.
    pub(crate) fn stored_expiry(&self) -> Option<SystemTime> {
        Some(self.files.as_ref()?.0.credentials()?.identity?.info().not_after)
    }
}

/// Writes the files that `husk join` leaves.
fn write_credentials(world: &World) -> (JoinConfig, TempDir) {
    // On a disk, syncing the files would take most of a run's time.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
    let join = JoinConfig::new("edge", dir.path());
    let credentials = node_credentials(world.date() + FIRST_LIFETIME);
    fs::create_dir(&join.dir).expect("a directory");
    fs::write(join.dir.join("kubeconfig"), credentials.to_kubeconfig()).expect("written");
    fs::write(join.dir.join("recovery"), token_credentials().to_kubeconfig()).expect("written");

    if world.schedule.credential == Credential::ExpiringOnFullDisk {
        TEMPORARY_FILES.iter().for_each(|name| fs::create_dir(join.dir.join(name)).expect("a directory"));
    }
    (join, dir)
}

/// Starts each new replica, and terminates each deleted one.
async fn run_pods(objects: Objects) {
    let revision = objects.storage("pods").revision();
    let mut changes = objects.watch(PODS.scope(None), revision).expect("a watch");
    loop {
        let change = changes.next_update().await.expect("a change").into_change().expect("readable");
        objects.update(&change.key, advance_pod).await.expect("updated");
    }
}

fn advance_pod(pod: &mut Value) -> bool {
    if pod["metadata"]["deletionGracePeriodSeconds"].as_i64() > Some(0) {
        pod["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        pod["status"]["phase"] = "Succeeded".into();
        return true;
    }

    let is_new = pod["status"]["phase"] == "Pending";
    if is_new {
        let conditions = json!([{"type": "Ready", "status": "True"}]);
        pod["status"] = json!({"phase": "Running", "startTime": "2026-01-01T00:00:00Z", "conditions": conditions});
    }
    is_new
}
