//! The kubelet's public interface, which accepts pods and publishes updates about them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use husk_core::Input;
use husk_core::eviction::EvictionConfig;
use husk_core::io::PodUid;
use husk_engine::{Engine, EngineError, Log};
use husk_images::{Images, KeyRemoval, RegistryAccess};
use husk_util::task::BoxFuture;
use husk_util::{inherit, monitor};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::checkpoint::RestoredState;
use crate::config::KubeletConfig;
use crate::container::histories::Histories;
use crate::container::logs::Logs;
use crate::driver::{Command, Driver};
use crate::findings::{Finding, Findings};
use crate::host::machine::ThisMachine;
use crate::host::peripherals::Peripherals;
use crate::net::NodeNetwork;
use crate::net::addresses::Addresses;
use crate::pod::LocalPod;
use crate::pod::preflight::{self, PreflightError};
use crate::pod::preparation::{self, Prepared};
use crate::pod::sandbox::NodeDeps;
use crate::security::users::Users;
use crate::stats::metrics::Metrics;
use crate::stats::usage::UsageSampler;
use crate::updates::NodeUpdate;
use crate::updates::pod_state::PodState;
use crate::volumes::{Drives, MemoryVolumes};

/// An error from starting or stopping a kubelet.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    /// The Wasm engine cannot start.
    #[error("the Wasm engine can't start: {0}")]
    Engine(#[from] EngineError),
    /// Pod addresses cannot be allocated.
    #[error("can't allocate pod addresses: {0}")]
    Addresses(io::Error),
    /// The data directory cannot be used.
    #[error("can't use the data directory {path}: {error}")]
    Data {
        /// Path of the directory.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The kubelet's task panicked or was cancelled.
    #[error("agent task panicked or was cancelled: {0}")]
    Lost(String),
}

/// A handle to the kubelet that runs one node's pods in its own task.
pub struct Kubelet {
    commands: mpsc::UnboundedSender<Command>,
    /// A weak sender, so that subscribers see the channel close however the driver ends.
    updates: broadcast::WeakSender<NodeUpdate>,
    driver: JoinHandle<()>,
    logs: Logs,
    metrics: Metrics,
    measures: UsageSampler,
    pressure_conditions: watch::Sender<BTreeSet<&'static str>>,
    histories: Histories,
    findings: Findings,
    engine: Engine,
    network: NodeNetwork,
    pub(crate) deps: NodeDeps,
    node_name: String,
    epoch: SystemTime,
}

/// A handle to an applied pod.
#[derive(Clone, Debug)]
pub struct PodHandle {
    /// The pod's `metadata.uid`.
    pub uid: PodUid,
    /// The log of each container.
    pub logs: BTreeMap<String, Log>,
}

impl Kubelet {
    /// Starts a kubelet on the current runtime. Dropping the handle stops the kubelet and its containers;
    /// [`shutdown`](Self::shutdown) also waits for them to stop.
    ///
    /// With a `restored` state, it continues the pods of the previous run, and keeps their state for the next one.
    pub fn start(config: KubeletConfig, restored: Option<RestoredState>) -> Result<Self, KubeletError> {
        let path = &config.data_dir;
        std::fs::create_dir_all(path).map_err(|error| KubeletError::Data { path: path.clone(), error })?;
        let engine = Engine::new(config.engine())?;
        config.needed_modules.clone().into_iter().for_each(|modules| engine.keep_code(modules));
        husk_engine::report_clock_with(|| crate::host::time::status().known);
        let addresses = Addresses::for_current_user().map_err(KubeletError::Addresses)?;
        let (commands, command_receiver) = mpsc::unbounded_channel();
        let images = Images::new(
            config.images.clone(),
            config.images_config.clone(),
            path,
            config.limits.metering,
            RegistryAccess { fuel_counter: config.fuel_counter, ..config.access.clone() },
        )
        .with_host_paths(config.host_paths.clone());
        // A restored pod must not start with the code of a removed key.
        config.trusted_keys.clone().into_iter().for_each(|paths| images.set_trusted_keys(paths));
        let machine = ThisMachine::new(path, config.limits.reserved.clone(), config.limits.evictions.clone());
        let users = Users::new(path, config.limits.ids_per_pod);
        let memory = restored.as_ref().map_or_else(MemoryVolumes::none, |state| state.memory.clone());
        let deps = NodeDeps {
            images,
            references: config.references.clone(),
            machine,
            devices: config.devices.clone(),
            users,
            memory,
            backlog: Default::default(),
            claims: Default::default(),
            drives: restored.as_ref().map(|_| Drives::new(path)).unwrap_or_default(),
            prepared: Default::default(),
            specs: Default::default(),
            exemptions: config.exemptions.clone(),
        };
        let node_name = config.node_name.clone();
        let driver = Driver::new(config, deps.clone(), engine, addresses, restored);

        Ok(Self {
            commands,
            updates: driver.updates.downgrade(),
            logs: driver.logs.clone(),
            metrics: driver.metrics.clone(),
            measures: driver.measures.clone(),
            pressure_conditions: driver.pressure_conditions.clone(),
            histories: driver.histories.clone(),
            findings: driver.findings.clone(),
            engine: driver.engine.clone(),
            network: driver.network.clone(),
            deps,
            node_name,
            epoch: driver.epoch,
            driver: husk_util::task::spawn(inherit(monitor("kubelet", driver.run(command_receiver)))),
        })
    }

    /// Returns all problems that are known to prevent a pod from running on this node. `base` is the directory of its
    /// manifest.
    pub async fn preflight(&self, pod: &Pod, base: &Path) -> Vec<PreflightError> {
        preflight::check(pod, base, &self.deps, &self.engine, preflight::Scope::Everything).await
    }

    /// Returns the node's Prometheus metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the node's network.
    pub fn network(&self) -> &NodeNetwork {
        &self.network
    }

    /// Returns the resource usage samples.
    pub fn measures(&self) -> &UsageSampler {
        &self.measures
    }

    /// Returns a receiver for the node's pressure conditions that are true (RES-09).
    pub fn pressure_conditions(&self) -> watch::Receiver<BTreeSet<&'static str>> {
        self.pressure_conditions.subscribe()
    }

    /// Sets the eviction thresholds. No pod is evicted before the first call.
    pub fn set_evictions(&self, config: EvictionConfig) {
        let _ = self.commands.send(Command::SetEvictions(config));
    }

    /// Returns the machine's capacity and allocatable resources.
    pub fn machine(&self) -> &ThisMachine {
        &self.deps.machine
    }

    /// Returns the peripherals that pods can claim.
    pub fn peripherals(&self) -> &Peripherals {
        &self.deps.devices
    }

    /// Returns the node's image manager.
    pub fn images(&self) -> &Images {
        &self.deps.images
    }

    /// Returns the output and the running instances of all containers.
    pub fn logs(&self) -> &Logs {
        &self.logs
    }

    /// Returns the recorded timelines of current and recently deleted pods.
    pub fn histories(&self) -> &Histories {
        &self.histories
    }

    /// Returns a receiver for the facts about pods that their statuses do not contain.
    pub fn findings(&self) -> watch::Receiver<Vec<Finding>> {
        self.findings.0.subscribe()
    }

    /// Creates or updates a pod. The pod must be defaulted and valid, and have a UID. `base` is the directory against
    /// which images that are given as relative paths are resolved.
    pub fn apply(&self, pod: Pod, base: PathBuf) -> PodHandle {
        self.apply_with(pod, base, &mut |_| {})
    }

    /// Like [`apply`](Self::apply), but calls `before_start` while no container of a new pod can have written to its log.
    pub fn apply_with(&self, pod: Pod, base: PathBuf, before_start: &mut dyn FnMut(&PodHandle)) -> PodHandle {
        let uid = PodUid::from(pod.metadata.uid.as_deref().unwrap_or_default());
        let logs = self.logs.for_pod(&uid, &pod);
        let local = LocalPod::new(pod, base, &self.node_name, logs.clone(), &self.deps.specs);
        let mut handle = PodHandle { uid, logs: BTreeMap::new() };
        handle.logs.extend(logs);
        before_start(&handle);

        // If the driver is gone, subscribers see their channel close.
        let _ = self.commands.send(Command::Apply(Box::new(local)));
        handle
    }

    /// Updates a pod like [`apply`](Self::apply), but never creates it. A pod that the node has already removed
    /// therefore does not run again.
    pub fn update(&self, pod: Pod, base: PathBuf) {
        let logs = self.logs.for_pod(&PodUid::from(pod.metadata.uid.as_deref().unwrap_or_default()), &pod);
        let local = LocalPod::new(pod, base, &self.node_name, logs, &self.deps.specs);
        let _ = self.commands.send(Command::Update(Box::new(local)));
    }

    /// Sets the disruption budgets that preemption tries not to violate.
    pub fn set_disruption_budgets(&self, budgets: Vec<husk_core::disruption::BudgetAllowance>) {
        let _ = self.commands.send(Command::SetBudgets(budgets));
    }

    /// Requests the deletion of a pod. The grace period defaults to the pod's own.
    pub fn delete(&self, pod: &PodUid, grace_seconds: Option<i64>) {
        let _ = self.commands.send(Command::Delete { pod: pod.clone(), grace_seconds });
    }

    /// Passes the core an input that is not about a container, such as a node change, a shutdown or a condition set by
    /// a client.
    pub fn send_input(&self, input: Input) {
        let _ = self.commands.send(Command::Send(Box::new(input)));
    }

    /// Runs image garbage collection immediately.
    pub fn collect_images(&self) {
        let _ = self.commands.send(Command::CollectImages);
    }

    /// Adds a record of the previous run that was not available at the start. It is restored when its pod is applied.
    pub fn defer_record(&self, record: husk_core::record::PodRecord) {
        let _ = self.commands.send(Command::DeferRecord(Box::new(record)));
    }

    /// Drops the records of the previous run's static pods that have not been applied again.
    pub fn forget_unclaimed(&self) {
        let _ = self.commands.send(Command::ForgetUnclaimed);
    }

    /// Returns the current state of all pods, or `None` if the kubelet has stopped.
    pub async fn pods(&self) -> Option<Vec<PodState>> {
        let (reply, pods) = oneshot::channel();
        let _ = self.commands.send(Command::ListPods(reply));
        pods.await.ok()
    }

    /// Returns the current state of one pod, or `None` if it is unknown or the kubelet has stopped.
    pub async fn pod(&self, uid: &PodUid) -> Option<PodState> {
        let (reply, pod) = oneshot::channel();
        let _ = self.commands.send(Command::GetPod(uid.clone(), reply));
        pod.await.ok()?
    }

    /// Checks that the kubelet's task responds. It replies between any two steps of its work, so no reply means that it
    /// is hung or has stopped.
    pub fn is_responsive(&self) -> impl Future<Output = bool> + use<> {
        let (reply, response) = oneshot::channel();
        let _ = self.commands.send(Command::Ping(reply));
        async { response.await.is_ok() }
    }

    /// Subscribes to updates. The channel closes when the kubelet stops, through [`shutdown`](Self::shutdown) or a
    /// panic.
    pub fn watch(&self) -> broadcast::Receiver<NodeUpdate> {
        match self.updates.upgrade() {
            Some(updates) => updates.subscribe(),
            None => broadcast::channel(1).1,
        }
    }

    /// Stops the kubelet: kills all running containers and waits briefly until the pods are cleaned up.
    pub async fn shutdown(self) -> Result<(), KubeletError> {
        let Self { commands, driver, .. } = self;
        drop(commands);
        driver.await.map_err(|error| KubeletError::Lost(error.to_string()))
    }

    /// Stops the kubelet like `shutdown`, but through a shared reference.
    pub async fn end(&self) {
        let _ = self.commands.send(Command::End);
        self.commands.closed().await;
    }

    /// Returns the node's name, which is the `spec.nodeName` of its pods.
    pub fn node_name(&self) -> &str {
        &self.node_name
    }

    /// Returns the wall-clock time of [`husk_core::Instant::ZERO`], according to the clock when the kubelet started.
    pub fn epoch(&self) -> SystemTime {
        self.epoch
    }

    /// Returns a future that gets a pod ready to start. `base` is the agent's data directory.
    pub fn prepare(&self, pod: Pod, base: PathBuf) -> BoxFuture<'static, Result<Prepared, String>> {
        let deps = self.deps.clone();
        let engine = self.engine.clone();
        Box::pin(async move { preparation::prepare(&pod, &base, &deps, &engine).await })
    }

    /// Fails if an image of the pod would lose its last trusted signature with the removed keys.
    pub async fn verify_without(&self, pod: &Pod, removal: &KeyRemoval) -> Result<(), String> {
        let Some(spec) = &pod.spec else { return Ok(()) };
        for container in spec.init_containers.as_deref().unwrap_or_default().iter().chain(&spec.containers) {
            let name = container.image.as_deref().unwrap_or_default();
            // The tag of a held or restored pod, or of one from a bundle, may have moved to another image.
            let shipped = self.deps.images.for_pod(&pod.metadata, Some(spec)).shipped_id(name).await;
            let kept = crate::references::pinned_image(&pod.metadata, name);
            for name in [Some(name), kept.as_deref(), shipped.as_deref()] {
                let Some(name) = name else { continue };
                let verified = self.deps.images.verify_without(name, removal, self.deps.pull_secrets(pod).0).await;
                verified.map_err(|failure| format!("image {name}: {failure}"))?;
            }
        }
        Ok(())
    }

    /// Returns the node's services for the pods of a microcontroller, whose objects are in `references`.
    pub fn remote(
        &self,
        references: Arc<dyn crate::References>,
        data_dir: PathBuf,
    ) -> std::io::Result<crate::remote::Remote> {
        Ok(crate::remote::Remote {
            deps: NodeDeps { references, ..self.deps.clone() },
            engine: self.engine.clone(),
            network: self.network.clone(),
            addresses: Arc::new(Addresses::for_current_user()?),
            data_dir,
        })
    }

    /// Returns the workloads for which a kubelet has no room.
    pub fn backlog(&self) -> crate::backlog::Backlog {
        self.deps.backlog.clone()
    }
}
