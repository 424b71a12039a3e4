//! The long-running agent: the node, the API through which users inspect and change it, and the store that persists
//! both.
//!
//! Data flows in one direction. A client writes an object, [`pods`] passes it to the node, and the node's updates
//! become object statuses. Static pods go to the node directly, so they run even if the disk or the API fails; their
//! objects are mirror pods.

mod before;
mod bundles;
mod disk_full;
mod health;
mod manifests;
mod measured;
mod news;
mod node_events;
mod node_facts;
mod pod_object;
mod pods;
mod records;
mod references;
mod storage;
mod wall;

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_api::Gates;
use husk_apiserver::{Api, Listener, Memory, NODE_METRICS, Objects, POD_METRICS, serve};
use husk_core::Input;
use husk_core::event::EventKind;
use husk_core::eviction::EvictionConfig;
use husk_core::node::MAX_SUSPEND_DURATION;
use husk_core::record::Interruption;
use husk_core::spec::ResourceList;
use husk_store::{OpenError, Opened, Options, Store};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::before::Bases;
use self::disk_full::DiskMonitor;
use self::health::Health;
use self::measured::MeasuredObjects;
use self::node_facts::NodeFactsKeeper;
use self::pods::Pods;
use self::records::Records;
use self::references::StoredReferences;
use self::storage::StoreStorage;
use self::wall::WallClock;
use crate::bundle::{BundlesConfig, ForNode, Reminder, pods_folder};
use crate::clock::{self, Clock};
use crate::driver::remove;
use crate::images::{ImageTable, ImagesConfig};
use crate::local::{AgentConfig, AgentError, Continuation, LocalNode};
use crate::notice::Notice;
use crate::static_pods::{StaticPods, StaticPodsConfig};
use crate::volumes;

/// Time that a shutdown waits beyond the pods' grace period.
const FAREWELL: Duration = Duration::from_secs(5);
/// Number of lease changes that are retained for watches.
const LEASES: usize = 16;
/// Name of the store's file in the data directory.
const STATE: &str = "state.redb";

/// Configuration of the long-running agent.
#[derive(Clone)]
pub struct DeviceConfig {
    /// The node's configuration. Its references are resolved from the API's objects.
    pub node: AgentConfig,
    /// The Unix socket of the API.
    pub socket: PathBuf,
    /// An additional loopback address for the API.
    pub listen: Option<SocketAddr>,
    /// The address for TLS with token authentication, and the directory with the credentials.
    pub secure_listen: Option<(SocketAddr, PathBuf)>,
    /// The source of static pods.
    pub static_pods: Option<StaticPodsConfig>,
    /// The source of bundles of pods and images.
    pub bundles: Option<BundlesConfig>,
    /// `shutdownGracePeriod`: the time within which a shutdown terminates all pods. With zero, their containers stop gracefully and
    /// the pods resume at the next start.
    pub shutdown_grace: Duration,
    /// `shutdownGracePeriodCriticalPods`: the part of the grace period that is reserved for critical pods.
    pub shutdown_grace_critical: Duration,
    /// `maxPods`: the maximum number of pods.
    pub max_pods: u32,
    /// The enabled feature gates.
    pub gates: Gates,
}

/// The settings that can change while the agent runs.
#[derive(Clone)]
pub struct Reconfiguration {
    /// The mapping from image names to modules.
    pub images: ImageTable,
    /// Image sources and garbage collection settings.
    pub images_config: ImagesConfig,
    /// The sum of `systemReserved` and `kubeReserved`.
    pub reserved: ResourceList,
    /// Node-pressure eviction settings.
    pub evictions: EvictionConfig,
    /// `maxPods`.
    pub max_pods: u32,
    /// `shutdownGracePeriod`.
    pub shutdown_grace: Duration,
    /// `shutdownGracePeriodCriticalPods`.
    pub shutdown_grace_critical: Duration,
}

impl DeviceConfig {
    /// Returns the settings that can change while the agent runs.
    pub fn reconfiguration(&self) -> Reconfiguration {
        Reconfiguration {
            images: self.node.images.clone(),
            images_config: self.node.images_config.clone(),
            reserved: self.node.limits.reserved.clone(),
            evictions: self.node.limits.evictions.clone(),
            max_pods: self.max_pods,
            shutdown_grace: self.shutdown_grace,
            shutdown_grace_critical: self.shutdown_grace_critical,
        }
    }
}

/// An error from starting or stopping the agent.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The data directory cannot be used.
    #[error("can't use the data directory {path}: {error}; choose another with --data-dir")]
    Data {
        /// Path of the directory.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The node cannot start.
    #[error(transparent)]
    Node(#[from] AgentError),
    /// The API cannot listen on a socket or address.
    #[error("can't listen on {place}: {error}")]
    Listen {
        /// The socket path or address.
        place: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A task panicked or was cancelled.
    #[error("agent task panicked or was cancelled: {0}")]
    Lost(String),
}

/// A running agent. Dropping it is equivalent to a crash: all pods resume at the next start.
pub struct Device {
    node: Arc<LocalNode>,
    api: Api,
    static_pods: Option<StaticPods>,
    inbox: Option<Reminder>,
    records: Arc<Records>,
    store: Arc<Store>,
    clock: Clock,
    tasks: JoinSet<&'static str>,
    grace: (Duration, Duration),
    max_pods: watch::Sender<u32>,
    health: Arc<Health>,
}

impl Device {
    /// Starts the agent on the current runtime and restores the state of the previous run.
    pub async fn start(config: DeviceConfig) -> Result<Self, DeviceError> {
        let data_dir = config.node.data_dir.clone();
        // Reset the peripherals before anything that can fail or block, because a crash may have left an output on.
        // Skip this if another agent is running, because it owns them.
        let is_alone = !Store::is_in_use(&data_dir.join(STATE));
        if is_alone {
            config.node.devices.look().await;
        }
        let (told, version) = watch::channel(0);
        let opened = open(&data_dir, told).await?;
        if !is_alone {
            // The other agent has exited in the meantime.
            config.node.devices.look().await;
        }
        if let Some(set_aside) = &opened.set_aside {
            tracing::error!("{set_aside}");
        }
        for unreadable in &opened.unreadable {
            tracing::error!(pod = unreadable.uid, error = %unreadable.error, "cannot read a pod's record");
        }
        if let Some(error) = &opened.degraded {
            tracing::error!(%error, "the disk is full: changes are kept in memory until there is space");
        }
        let health = Arc::new(Health::default());
        if let Some(error) = &opened.degraded {
            health.store.failed(error);
        }
        let mut remarks = node_events::of_start(&opened, &config.node.node_name, &clock::boot().id);
        let Opened { store, now, interruption, records: of_before, unreadable, .. } = opened;
        let (store, clock) = (Arc::new(store), Clock::starting_at(now));
        let storage = Arc::new(StoreStorage::new(store.clone(), clock, version.clone(), health.clone()));
        // Keep these in memory: events are numerous, small and short-lived, and a lease is written every ten seconds.
        let objects = Objects::new(storage)
            .with("events", Arc::new(Memory::default()))
            .with("leases.coordination.k8s.io", Arc::new(Memory::new(LEASES)));
        let wall = Arc::new(WallClock::new(clock));
        let manifests = config.static_pods.as_ref().and_then(|from| from.folder.as_deref());
        // Only after opening the store, whose lock excludes other agents.
        let memory = volumes::Memory::of(&data_dir);
        let of_bundles = pods_folder(&data_dir);
        let bases = Bases { data_dir: &data_dir, manifests, bundles: &of_bundles, memory: &memory };
        let before = before::gather(&objects, &store, now, of_before, &unreadable, bases, &wall.now()).await;

        let references = Arc::new(StoredReferences::new(store.clone()));
        let keeper = Arc::new(Records::new(store.clone(), clock, health.clone()));
        let node_config = AgentConfig { references: references.clone(), ..config.node.clone() };
        let after = interruption.unwrap_or(Interruption::Reboot);
        let continuation = Continuation {
            now,
            after,
            pods: before.restored,
            deferred: before.deferred,
            keeper: keeper.clone(),
            memory,
        };
        let node = Arc::new(LocalNode::go_on(node_config, continuation)?);
        let measured = MeasuredObjects { measures: node.measures().clone(), node_name: node.node_name().to_owned() };
        let measured = Arc::new(measured);
        let objects = [&NODE_METRICS, &POD_METRICS]
            .into_iter()
            .fold(objects, |objects, resource| objects.with(&resource.qualified(), measured.clone()));

        let device = husk_apiserver::Device {
            node_name: node.node_name().to_owned(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            gates: config.gates,
        };
        let api =
            Api::new(objects.clone(), Arc::new(node.containers()), device).checked(health.checks(&node, &store, clock));
        let listeners = listen(&config).await?;
        let mut tasks = JoinSet::new();
        let max_pods = watch::Sender::new(config.max_pods);
        let disk = DiskMonitor::new(data_dir.clone(), health.clone(), &store, clock);
        let facts = NodeFactsKeeper::new(node.clone(), objects.clone(), max_pods.subscribe(), disk);
        facts.report().await;
        let name = node.node_name();
        remarks.push((EventKind::Normal, "NodeReady", format!("Node {name} status is now: NodeReady")));
        node_events::record(&objects, name, remarks).await;
        let base = data_dir.clone();
        let mut pods =
            Pods::new(node.clone(), objects.clone(), wall, base, keeper.clone(), &before.objects, health.clone());
        for (pod, base) in before.recreated {
            node.apply(pod, base);
        }
        // Set the statuses before any client can read the pods.
        pods.begin().await;
        node.set_evictions(config.node.limits.evictions.clone());
        let serving = api.clone();
        tasks.spawn(async move {
            if let Err(error) = serve(serving, listeners).await {
                tracing::error!(%error, "the API server failed");
            }
            "the API server"
        });
        tasks.spawn(named("the pod sync task", pods.run()));
        tasks.spawn(named("the node status task", facts.keep()));
        tasks.spawn(named("the peripheral monitor", node.devices().clone().keep()));
        tasks.spawn(named("the checkpoint writer", keeper.clone().write(version)));
        tasks.spawn(named("the reference watcher", references.follow(objects.clone())));
        let (from_bundles, inbox) = match config.bundles {
            Some(bundles) => {
                let (name, metering) = (node.node_name().to_owned(), config.node.limits.metering);
                let of_node = ForNode { name, gates: config.gates, metering, ..ForNode::default() };
                let (inbox, looking_after) = bundles::begin(bundles, &data_dir, of_node, &objects).await;
                tasks.spawn(named("the bundle inbox", looking_after));
                (Some(of_bundles), Some(inbox))
            }
            None => (None, None),
        };
        let static_pods = match (config.static_pods, from_bundles) {
            (from, of_bundles) if from.is_some() || of_bundles.is_some() => {
                let own = StaticPodsConfig { gates: config.gates, ..StaticPodsConfig::default() };
                let from = StaticPodsConfig { bundles: of_bundles, ..from.unwrap_or(own) };
                let static_pods = StaticPods::go_on(from, node.clone(), before.from_files, before.leftovers);
                let telling = manifests::tell(static_pods.problems(), objects, node.node_name().to_owned());
                tasks.spawn(named("the manifest error reporter", telling));
                Some(static_pods)
            }
            _ => {
                before.from_files.iter().for_each(|pod| {
                    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
                    node.delete(&uid.into(), None);
                });
                node.forget_unclaimed();
                before.leftovers.iter().for_each(|folder| remove(folder));
                None
            }
        };
        let grace = grace(config.shutdown_grace, config.shutdown_grace_critical);
        Ok(Self { node, api, static_pods, inbox, records: keeper, store, clock, tasks, grace, max_pods, health })
    }

    /// Returns the node.
    pub fn node(&self) -> &Arc<LocalNode> {
        &self.node
    }

    /// Returns the API server.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Triggers an immediate scan of the static pod and bundle directories.
    pub fn look(&self) {
        if let Some(inbox) = &self.inbox {
            inbox.look();
        }
        if let Some(static_pods) = &self.static_pods {
            static_pods.look();
        }
    }

    /// Applies a new configuration. Running pods are not affected.
    pub fn reconfigure(&mut self, new: Reconfiguration) {
        self.node.images().set(new.images, new.images_config);
        self.node.collect_images();
        self.node.machine().reserve(new.reserved, new.evictions.clone());
        self.node.set_evictions(new.evictions);
        self.grace = grace(new.shutdown_grace, new.shutdown_grace_critical);
        // This also signals that the other settings have changed.
        self.max_pods.send_replace(new.max_pods);
    }

    /// Resolves with a description when a background task exits, which should never happen.
    pub async fn broken(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(Ok(name)) => format!("{name} ended"),
            Some(Err(error)) => error.to_string(),
            None => "all background tasks have exited".into(),
        }
    }

    /// Returns the maximum time that [`shut_down`](Self::shut_down) gives the pods.
    pub fn shutdown_timeout(&self) -> Duration {
        Some(self.grace.0).filter(|grace| !grace.is_zero()).unwrap_or(MAX_SUSPEND_DURATION)
    }

    /// Shuts the node down gracefully (TERM-10): stops the pods, critical ones last, and writes all state to the disk.
    pub async fn shut_down(self) -> Result<(), DeviceError> {
        let timeout = self.shutdown_timeout() + FAREWELL;
        let Self { node, api, static_pods, inbox: _, records, store, clock, mut tasks, grace, max_pods: _, health } =
            self;
        let (grace, critical) = grace;
        health.is_ending.store(true, Ordering::Relaxed);
        let remark = (EventKind::Normal, "Shutdown", "Shutdown manager detected shutdown event".to_owned());
        node_events::record(api.objects(), node.node_name(), vec![remark]).await;
        if let Some(static_pods) = static_pods {
            static_pods.stop().await;
        }
        let mut notices = node.watch();
        node.tell(Input::Shutdown { grace, critical });
        let stopped =
            async { while !matches!(notices.recv().await, Ok(Notice::ShutDown { .. }) | Err(RecvError::Closed)) {} };
        if tokio::time::timeout(timeout, stopped).await.is_err() {
            tracing::warn!("pods remain after the shutdown grace period");
        }
        api.end();
        tasks.shutdown().await;
        drop(api);
        records.write_pending().await;
        // Stop the guests and put their peripherals in the safe state, even if another reference to the node exists.
        node.end().await;
        if let Some(node) = Arc::into_inner(node) {
            node.shutdown().await?;
        }
        drop(records);
        // If a reader still holds the store, it stays open. No data is lost.
        if let Some(store) = Arc::into_inner(store) {
            let closed = crate::task::spawn_blocking(move || store.close(clock.now())).await;
            match closed {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "cannot close the store cleanly"),
                Err(error) => return Err(DeviceError::Lost(error.to_string())),
            }
        }
        Ok(())
    }
}

/// Returns the total grace period and the critical pods' part, capped at the total.
fn grace(all: Duration, critical: Duration) -> (Duration, Duration) {
    (all, critical.min(all))
}

fn named(
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) -> husk_apiserver::BoxFuture<&'static str> {
    Box::pin(async move {
        work.await;
        name
    })
}

/// Opens the store, creating the data directory with access for this user only.
async fn open(data_dir: &Path, told: watch::Sender<u64>) -> Result<Opened, DeviceError> {
    let path = data_dir.to_owned();
    let opening = crate::task::spawn_blocking(move || {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
        made.map_err(|error| DeviceError::Data { path: path.clone(), error })?;
        let options = Options {
            on_change: Box::new(move |version| told.send_modify(|known| *known = version)),
            ..Options::new(clock::boot())
        };
        Ok(Store::open(&path.join(STATE), options)?)
    });
    opening.await.map_err(|error| DeviceError::Lost(error.to_string()))?
}

async fn listen(config: &DeviceConfig) -> Result<Vec<Listener>, DeviceError> {
    let socket = &config.socket;
    if let Some(folder) = socket.parent() {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
        made.map_err(|error| DeviceError::Listen { place: socket.display().to_string(), error })?;
    }
    let unix = Listener::unix(socket);
    let mut listeners = vec![unix.map_err(|error| DeviceError::Listen { place: socket.display().to_string(), error })?];
    if let Some(address) = config.listen {
        let tcp = Listener::tcp(address).await;
        listeners.push(tcp.map_err(|error| DeviceError::Listen { place: address.to_string(), error })?);
    }
    if let Some((address, credentials)) = &config.secure_listen {
        // Pods do not need the network, so a failure here is not fatal (NODE-05).
        match Listener::tls(*address, credentials).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => {
                tracing::warn!("the API does not listen on {address}: {error}; `husk kubeconfig` makes credentials")
            }
        }
    }
    Ok(listeners)
}
