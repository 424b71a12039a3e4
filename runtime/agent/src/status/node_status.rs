//! Synchronises the Node object with the node: publishes its capacity and status, and applies the spec that users set
//! (NODE-01).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use husk_api::trial::{SIMULATED_CONDITION, SIMULATED_REASON};
use husk_api::view;
use husk_apiserver::{
    NODES, NodeCondition, NodeReport, NodeReportOptions, Objects, Shared, StorageError, extended_resources,
};
use husk_core::Input;
use husk_core::admission::NodeState;
use husk_core::eviction::Pressure;
use husk_core::quantity::{Notation, Quantity};
use husk_core::spec::ResourceList;
use husk_node::Kubelet;
use husk_util::{idle, supervise, ticks};
use k8s_openapi::api::core::v1::Taint;
use tokio::sync::watch;

use super::disk_full::DiskMonitor;
use super::state_loss::LossMonitor;
use crate::node_events;

/// Interval at which the node's status is refreshed.
const UPDATE_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Updates the Node object's status and passes changes that users make to it on to the node.
pub(crate) struct NodeStatusUpdater {
    node: Arc<Kubelet>,
    objects: Objects,
    /// The current `maxPods`.
    max_pods: watch::Receiver<u32>,
    disk: DiskMonitor,
    loss: LossMonitor,
}

impl NodeStatusUpdater {
    pub(crate) fn new(
        node: Arc<Kubelet>,
        objects: Objects,
        max_pods: watch::Receiver<u32>,
        disk: DiskMonitor,
        loss: LossMonitor,
    ) -> Self {
        Self { node, objects, max_pods, disk, loss }
    }

    /// Publishes the node's status once. It is first called before any pod is admitted.
    pub(crate) async fn report(&self) {
        if let Err(error) = self.write().await {
            tracing::warn!(%error, "cannot write the Node object");
        }
        let key = NODES.key("", self.node.node_name());
        let object = self.objects.get(&key).await.ok().flatten();
        self.send_node_state(object.as_ref());
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(self) {
        supervise("node-status", || self.follow_with_retries()).await;
    }

    async fn follow_with_retries(&self) {
        loop {
            if let Err(error) = self.follow().await {
                tracing::warn!(%error, "restarting the watch of the Node object");
            }
            idle(tokio::time::sleep(RETRY_DELAY)).await;
        }
    }

    async fn follow(&self) -> Result<(), StorageError> {
        let scope = NODES.scope(None);
        let mut changes = self.objects.watch_from_now(scope.clone())?;
        self.report().await;
        let mut ticks = ticks(UPDATE_INTERVAL);
        let mut max_pods = self.max_pods.clone();
        let mut pressure = self.node.pressure_conditions();
        let mut addresses = self.node.network().addresses();
        let mut unusable = self.node.peripherals().unusable();
        let (mut reported, current) = (BTreeMap::new(), unusable.borrow_and_update().clone());
        self.report_devices(&mut reported, current).await;
        loop {
            tokio::select! {
                _ = idle(ticks.tick()) => {
                    self.poll_disk().await?;
                    self.objects.renew_lease(self.node.node_name()).await?;
                }
                () = self.disk.write_refused() => self.poll_disk().await?,
                // Also signalled when any other part of the configuration changes.
                Ok(()) = max_pods.changed() => self.report().await,
                Ok(()) = pressure.changed() => self.write().await?,
                Ok(()) = addresses.changed() => self.write().await?,
                Ok(()) = unusable.changed() => {
                    self.report().await;
                    let current = unusable.borrow_and_update().clone();
                    self.report_devices(&mut reported, current).await;
                }
                change = changes.next_update() => {
                    let change = change?.into_change()?;
                    let desired = |node: &Option<Shared>| node.as_ref().map(|node| {
                        (node["spec"].clone(), node["metadata"]["labels"].clone(), node["status"]["allocatable"].clone())
                    });
                    let extended = |node: &Option<Shared>| node.as_deref().map(extended_resources);
                    if change.key.name != self.node.node_name() {
                        continue;
                    }
                    if change.after.is_some() && extended(&change.before) != extended(&change.after) {
                        self.report().await;
                    } else if desired(&change.before) != desired(&change.after) {
                        self.send_node_state(change.after.as_ref());
                    }
                }
            }
        }
    }

    async fn poll_disk(&self) -> Result<(), StorageError> {
        node_events::record(&self.objects, self.node.node_name(), self.disk.poll().await).await;
        self.write().await
    }

    async fn write(&self) -> Result<(), StorageError> {
        let pressure = self.node.pressure_conditions().borrow().clone();
        let mut capacity = self.with_max_pods(self.node.machine().refresh());
        capacity.extend(self.node.peripherals().capacity());
        let to_strings =
            |list: &ResourceList| list.iter().map(|(name, amount)| (name.clone(), amount.to_string())).collect();
        let fields = NodeReport {
            name: self.node.node_name().to_owned(),
            capacity: to_strings(&capacity),
            allocatable: to_strings(&self.allocatable()),
            info: info(),
            memory_pressure: pressure.contains(Pressure::Memory.condition()),
            disk_pressure: pressure.contains(Pressure::Disk.condition()) || self.disk.is_full(),
            ..NodeReport::default()
        };
        let addresses = self.node.network().addresses().borrow().clone();
        let mut conditions = vec![crate::time::condition()];
        let node = self.objects.read(&NODES.key("", &fields.name)).await?;
        conditions.push(self.loss.condition(&fields.name, node.as_ref()).await);
        // The type and the reason are those of the node problem detector.
        let problem = husk_node::host::storage::problem().or_else(|| self.disk.write_problem());
        conditions.extend(problem.map(|message| NodeCondition {
            kind: "ReadonlyFilesystem",
            is_true: true,
            reason: "FilesystemIsReadOnly",
            message,
        }));

        let simulated = Vec::from_iter(self.node.peripherals().simulated());
        if !simulated.is_empty() {
            let message = simulated.join(", ");
            conditions.push(NodeCondition {
                kind: SIMULATED_CONDITION,
                is_true: true,
                reason: SIMULATED_REASON,
                message,
            });
        }

        let options = NodeReportOptions { addresses: addresses.internal(), conditions: &conditions };
        self.objects.report_node_with_options(&fields, options).await
    }

    /// Records events for the peripherals that became unavailable or available.
    async fn report_devices(&self, reported: &mut BTreeMap<String, String>, current: BTreeMap<String, String>) {
        let events = node_events::for_devices(reported, &current);
        node_events::record(&self.objects, self.node.node_name(), events).await;
        *reported = current;
    }

    fn allocatable(&self) -> ResourceList {
        let mut list = self.with_max_pods(ResourceList::clone(&self.node.machine().allocatable()));
        list.extend(self.node.peripherals().allocatable());
        list
    }

    fn with_max_pods(&self, mut list: ResourceList) -> ResourceList {
        list.insert("pods".into(), Quantity::new(i64::from(*self.max_pods.borrow()), Notation::Decimal));
        list
    }

    /// Sends the node its allocatable resources, and the labels, taints and cordon state from its object.
    fn send_node_state(&self, object: Option<&Shared>) {
        let node = object.map(|object| view::Node::new(object)).unwrap_or_default();
        let taints: Vec<Taint> = husk_api::from_json(&node.spec().taints().json().to_value()).unwrap_or_default();
        let mut allocatable = self.allocatable();
        allocatable.extend(object.into_iter().flat_map(|object| extended_resources(object)));
        let state = NodeState {
            allocatable: Some(allocatable),
            labels: node.meta().labels().iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            taints: taints.iter().map(husk_api::taint).collect(),
            cordoned: node.spec().unschedulable().unwrap_or(false),
            os: "linux".into(),
        };
        self.node.send_input(Input::NodeChanged { state: Box::new(state) });
    }
}

/// Returns `status.nodeInfo`.
fn info() -> BTreeMap<String, String> {
    let read = |path: &str| std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default();
    let release = read("/etc/os-release");
    let os_image =
        release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux").trim_matches('"');
    let version = env!("CARGO_PKG_VERSION");
    let fields = [
        ("osImage", os_image.to_owned()),
        ("kernelVersion", read("/proc/sys/kernel/osrelease")),
        ("kubeletVersion", husk_api::git_version(version)),
        ("containerRuntimeVersion", format!("husk://{version}")),
        ("machineID", read("/etc/machine-id")),
        ("bootID", read("/proc/sys/kernel/random/boot_id")),
        ("systemUUID", read("/etc/machine-id")),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
