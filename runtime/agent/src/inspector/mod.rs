//! Collects the facts about the node that the status page and `husk diagnose` need. Nothing runs between requests.

pub(crate) mod files;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use husk_apiserver::Inspector;
use husk_core::eviction::{Observation, Signal};
use husk_engine::Peripheral;
use husk_images::bundle::{Release, SavedStatus};
use husk_node::host::clock::{self, Clock};
use husk_node::host::{machine, storage, time, uplink};
use husk_node::stats::usage::{PERIOD, PodResourceUsage, UsageSampler};
use husk_node::stats::usage_history::{UsageHistory, UsagePoint};
use husk_node::{Kubelet, Peripherals};
use husk_store::Store;
use husk_util::task::spawn_blocking;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::state::changed_secrets;

/// A function that returns the field `cluster` of the status.
pub(crate) type ClusterState = Box<dyn Fn() -> Value + Send + Sync>;

/// The agent's [`Inspector`].
pub(crate) struct NodeInspector {
    usage: UsageSampler,
    peripherals: Peripherals,
    store: Weak<Store>,
    clock: Clock,
    data_dir: PathBuf,
    /// Set if the agent can join a cluster.
    pub(crate) cluster: OnceLock<ClusterState>,
    pub(crate) releases: OnceLock<watch::Receiver<SavedStatus>>,
    /// Set if the agent has a configuration file.
    pub(crate) config_file: OnceLock<PathBuf>,
}

impl NodeInspector {
    /// Creates the inspector of a kubelet that uses `clock`.
    pub(crate) fn new(node: &Kubelet, store: &Arc<Store>, clock: Clock, data_dir: &Path) -> Self {
        Self {
            usage: node.measures().clone(),
            peripherals: node.peripherals().clone(),
            store: Arc::downgrade(store),
            clock,
            data_dir: data_dir.to_owned(),
            cluster: OnceLock::new(),
            releases: OnceLock::new(),
            config_file: OnceLock::new(),
        }
    }

    fn peripherals(&self) -> Value {
        let unusable = self.peripherals.unusable().borrow().clone();
        let describe = |peripheral: &Peripheral| {
            let mut entry = json!({"name": peripheral.name(), "error": unusable.get(peripheral.name())});
            let warnings = peripheral.warnings();
            if !warnings.is_empty() {
                entry["warnings"] = warnings.into();
            }
            entry
        };
        self.peripherals.iter().map(describe).collect()
    }

    /// Returns the latest usage of each running pod by name, and the usage history of the named pod or the machine.
    fn usage(&self, wanted: Option<&str>) -> (Value, Option<UsageHistory>) {
        let mut history = wanted.is_none().then(|| self.usage.machine_history());
        let mut latest = Map::new();
        let sample = self.usage.last();
        for (uid, pod) in sample.iter().flat_map(|sample| &sample.pods) {
            let name = qualified_name(pod);
            if wanted == Some(name.as_str()) {
                history = self.usage.pod_history(uid);
            }
            if wanted.is_none() && !pod.containers.is_empty() {
                let cores: f64 = pod.containers.iter().map(|container| container.cores).sum();
                latest.insert(name, json!([rounded(cores), pod.memory()]));
            }
        }
        (latest.into(), history)
    }

    /// Returns a history with ages instead of times, so that it stays correct when the wall clock is set.
    fn series(&self, history: &UsageHistory) -> Value {
        let now = self.clock.now().since_epoch().as_secs();
        let point = |point: &UsagePoint| {
            let age = now.saturating_sub(u64::from(point.second));
            json!([age, rounded(f64::from(point.cores)), u64::from(point.memory_kib) * 1024])
        };
        let (step, points): (u64, Value) =
            (PERIOD.as_secs() * u64::from(history.samples_per_point()), history.points().map(point).collect());
        json!({"stepSeconds": step, "points": points})
    }
}

#[async_trait]
impl Inspector for NodeInspector {
    async fn status(&self, pod: Option<&str>) -> Map<String, Value> {
        let data_dir = self.data_dir.clone();
        let host = spawn_blocking(move || host_status(&data_dir)).await.unwrap_or_default();
        let (latest, history) = self.usage(pod);
        let own: [(&str, Value); 5] = [
            ("cluster", self.cluster.get().map(|state| state()).into()),
            ("peripherals", self.peripherals()),
            ("releases", self.releases.get().map(|status| describe_releases(&status.borrow())).into()),
            ("podUsage", latest),
            ("usage", history.map(|history| self.series(&history)).into()),
        ];
        let present = host.into_iter().chain(own).filter(|(_, value)| !value.is_null());
        present.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    async fn files(&self) -> Map<String, Value> {
        let config_file = self.config_file.get().cloned();
        let mut files =
            spawn_blocking(move || files::diagnostic_files(config_file.as_deref())).await.unwrap_or_default();
        files.insert("agent.log".into(), husk_util::recent_log::text());
        files.extend(
            self.store.upgrade().map(|store| ("changed-secrets.json".into(), changed_secrets::to_json(&store))),
        );
        files.into_iter().map(|(name, text)| (name, Value::String(text))).collect()
    }
}

fn describe_releases(status: &SavedStatus) -> Value {
    let describe = |release: &Release| {
        let Release { name, state, running, .. } = release;
        let problem = state.is_failure().then(|| release.verdict());
        json!({"name": name, "version": release.label(), "state": state, "running": running, "problem": problem})
    };
    status.releases.values().map(describe).collect()
}

/// Returns the fields that are read from files. Blocks if the disk is slow.
fn host_status(data_dir: &Path) -> Vec<(&'static str, Value)> {
    let space = |observed: Option<Observation>| {
        observed.map_or(Value::Null, |space| json!({"available": space.available, "capacity": space.capacity}))
    };
    let storage_error = storage::problem();
    vec![
        ("uptimeSeconds", clock::uptime().as_secs().into()),
        ("memory", space(machine::memory())),
        ("disk", space(machine::observe_disk(data_dir).remove(&Signal::NodefsAvailable).flatten())),
        ("storageError", storage_error.into()),
        ("network", json!(uplink::status())),
        ("time", json!(time::status())),
        ("update", json!(husk_update::read_status())),
    ]
}

/// Returns `namespace/name`.
fn qualified_name(usage: &PodResourceUsage) -> String {
    let meta = &usage.pod.metadata;
    format!("{}/{}", meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default())
}

/// Rounds a number of CPUs to four decimals, which keeps the JSON short.
fn rounded(cores: f64) -> f64 {
    (cores * 1e4).round() / 1e4
}
