//! Starts the agent: opens the store, restores the pods, and spawns the background tasks.

mod delivery;
mod image_access;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_apiserver::{Api, Listener, Memory, Objects, Registry, ServiceConfig, controllers, serve_connections};
use husk_core::record::Interruption;
use husk_images::bundle::pods_dir;
use husk_node::host::clock::Clock;
use husk_node::pod::directory::remove;
use husk_node::{Kubelet, RestoredState, WriteBudget, cache_limits, volumes};
use husk_store::{Opened, Store};
use husk_util::{Backoff, Supervisor, monitor};
use tokio::sync::watch;

use self::delivery::{bind_shipments, start_bundles, start_uploads};
use super::listen::listen;
use super::open::{STATE_FILE, open_store};
use super::{Daemon, DaemonError, grace};
use crate::DaemonConfig;
use crate::backend::Containers;
use crate::backup::NodeBackups;
use crate::backup::boards::BoardStores;
use crate::health::Health;
use crate::inspector::NodeInspector;
use crate::node_events::{self, NodeEvent};
use crate::pod_sync::PodSync;
use crate::pod_sync::scheduling::SchedulingSync;
use crate::releases::{Releases, Services};
use crate::restart::Restarts;
use crate::sources::contents::Offers;
use crate::sources::objects::{Publisher, Subscriber};
use crate::sources::rehearsals::Rehearser;
use crate::sources::static_pods::{StaticPods, StaticPodsConfig};
use crate::state::boot::boot;
use crate::state::records::RecordWriter;
use crate::state::recovery::{self, Bases, RecoveredPods};
use crate::state::references::{StoredReferences, resident};
use crate::state::salvage::{self, PodHost};
use crate::state::storage::StoreStorage;
use crate::state::wear::{self, Wear};
use crate::state::{encryption, upkeep};
use crate::status::disk_full::DiskMonitor;
use crate::status::metrics_storage::{NodeMetrics, with_metrics};
use crate::status::node_status::NodeStatusUpdater;
use crate::status::state_loss::LossMonitor;
use crate::status::wall_clock::WallClock;
use crate::status::{manifests, service_events, stalls};
use crate::tasks::{Tasks, named, restartable};
use crate::trials::{Substitutes, Trials, kubelet_preparer};

/// Number of lease changes that are retained for watches.
const LEASE_HISTORY: usize = 16;
/// Maximum delay between attempts to create the default namespaces.
const MAX_NAMESPACE_BACKOFF: Duration = Duration::from_secs(60);

/// The open store, and the interfaces through which the rest of the agent uses it.
struct State {
    store: Arc<Store>,
    /// Latest version of the store.
    version: watch::Receiver<u64>,
    objects: Objects,
    records: Arc<RecordWriter>,
    references: Arc<StoredReferences>,
    clock: Clock,
    wall: Arc<WallClock>,
    health: Arc<Health>,
}

impl Daemon {
    /// Starts the agent on the current Tokio runtime and restores the pods of its previous run.
    pub async fn start(config: Box<DaemonConfig>) -> Result<Self, DaemonError> {
        let supervisor = Supervisor::default();
        supervisor.scope(Box::pin(Self::start_supervised(*config, supervisor.clone()))).await
    }

    #[cfg_attr(not(feature = "cluster"), expect(unused_mut))]
    async fn start_supervised(config: DaemonConfig, supervisor: Supervisor) -> Result<Self, DaemonError> {
        config.warn_about_ignored();
        husk_engine::start_launcher();

        let (on_change, version) = watch::channel(0);
        let opened = open_store(&config.node, config.protected_files(), on_change).await?;
        let (mut config, opened) = config.with_host_paths(opened).await?;

        config.node.exemptions = Arc::new(crate::state::exemptions::load(&opened.store));
        super::open::accept_inputs(&opened, &mut config)?;
        let mut events = super::events::for_start(&opened, &config.node.node_name, &boot().id);
        let budget = wear::budget(config.file.writes_per_day().unwrap_or_default(), config.node.logs.writes_per_day);
        let (mut state, restored, mut recovery) = recover(&config, opened, version, budget).await;

        let retention = bind_shipments(&config, &state).await;

        // Guests must never reach the unauthenticated port, so it must be known before any of them starts.
        let mut listeners = listen(&config).await?;
        let network = &mut config.node.network;
        (network.unauthenticated_api, network.secure_api) = (listeners.unauthenticated, listeners.secure);
        let services =
            ServiceConfig { range: network.service_range, secure_port: listeners.secure.map(|at| at.port()) };
        create_kubernetes_service(&state.objects, &services).await;
        let authority = listeners.add_for_pods(&config.node.data_dir, &state.objects, network).await?;
        state.references.set_authority(authority.clone(), &config.node.node_name);
        image_access::adopt_images(&config.node.data_dir, &state).await;

        config.node.references = state.references.clone();
        let retained = retention.clone();
        config.node.needed_modules = Some(Arc::new(move || retained.needed_modules()));
        let node = Arc::new(Kubelet::start(config.node.clone(), Some(restored))?);
        // Pods can start before the first scan for bundles, which clears the flag.
        node.images().importing_flag().store(config.bundles.is_some(), Ordering::Release);
        state.objects = with_resource_metrics(state.objects, &node);
        let inspector = Arc::new(NodeInspector::new(&node, &state.store, state.clock, &config.node.data_dir));
        let api = new_api(&config, &state, &node, services).with_authority(authority).with_inspector(inspector.clone());
        if cfg!(feature = "controllers") {
            api.registry().expect_garbage_collector();
        }
        let backlog = node.backlog();
        api.registry().refuse_work_with(Box::new(move |object| backlog.refusal(object)));

        let max_pods = watch::Sender::new(config.max_pods);
        let disk = DiskMonitor::new(config.node.data_dir.clone(), state.health.clone(), &state.store, state.clock);
        let loss = LossMonitor::new(&state.store, state.clock);
        let node_status = NodeStatusUpdater::new(node.clone(), state.objects.clone(), max_pods.subscribe(), disk, loss);
        let scheduling = SchedulingSync::start(node.clone(), state.objects.clone()).await;
        let name = node.node_name();
        events.push(NodeEvent::normal("NodeReady", format!("Node {name} status is now: NodeReady")));
        node_events::record(&state.objects, name, events).await;

        let pod_sync = start_pod_sync(&config, &state, &node, &node_status, &mut recovery).await;
        #[cfg(feature = "microcontrollers")]
        let image_pause =
            (!config.file.husk.microcontrollers.nodes.is_empty()).then(|| node.images().pause_collection());
        node.set_evictions(config.node.limits.evictions.clone());

        #[cfg(feature = "controllers")]
        let volumes = crate::volumes::VolumeController::new(api.registry().clone(), &config.node.data_dir, name).await;
        let mut tasks = Tasks::new();
        tasks.spawn(named("the supervisor", supervisor.clone().run()));
        tasks.spawn(named("the stall events", stalls::report(supervisor.clone(), state.objects.clone(), name.into())));
        let board_stores = BoardStores::default();
        start_upkeep(&config, &state, &api, &board_stores, &mut tasks);
        let (rehearser, rehearsals) = Rehearser::new();
        let releases = start_uploads(&config, &state, &api, &node, &retention, rehearser, &mut tasks);
        let _ = inspector.releases.set(releases.subscribe());
        #[cfg(feature = "controllers")]
        tasks.spawn(named("the volumes", volumes.run()));
        if let Some(workers) = crate::system_update::Workers::detect() {
            api.set_system_updates(Arc::new(workers.clone()));
            tasks.spawn(named("the system updates", workers.serve_node(state.objects.clone(), name.into())));
        }
        if let Some(path) = listeners.late_socket {
            tasks.spawn(named("the API's socket", super::listen::serve_late_socket(api.clone(), path)));
        }
        tasks.spawn(named("the API", serve_api(api.clone(), listeners.all)));
        tasks.spawn(named("the controllers", controllers::run(api.registry().clone())));
        let changes = husk_node::References::changes(&*state.references);
        let preparer = kubelet_preparer(&node, config.node.data_dir.clone(), changes);
        #[cfg(feature = "controllers")]
        {
            let wear = state.records.wear.clone();
            let workloads = crate::controllers::run(
                api.registry().clone(),
                state.store.clone(),
                wear,
                name.to_owned(),
                preparer.clone(),
            );
            tasks.spawn(named("the workload controllers", workloads));
        }
        tasks.spawn(named("the pods", pod_sync.run()));
        tasks.spawn(named("the pod groups", scheduling.run()));
        tasks.spawn(named("the node's state", node_status.run()));
        tasks.spawn(named("the devices", restartable("peripherals", node.peripherals().clone(), |all| all.monitor())));
        tasks.spawn(named("the records", monitor("records", state.records.clone().run(state.version.clone()))));
        tasks.spawn(named("the heap", restartable("heap", state.store.clone(), super::heap::trim_periodically)));
        let host = PodHost { node: node.clone(), wall: state.wall.clone() };
        tasks.spawn(named("the unreadable state", salvage::run(state.store.clone(), Some(host))));
        let encrypting = encryption::complete(state.store.clone(), husk_update::is_on_trial);
        tasks.spawn(named("the encryption of Secrets", async {
            monitor("encryption", encrypting).await;
            std::future::pending::<()>().await;
        }));
        tasks.spawn(named("the references", state.references.clone().follow(state.objects.clone())));
        let inputs = (node.network().service_problems(), state.objects.clone(), name.to_owned());
        let service_events = restartable("service-events", inputs, |(problems, objects, name)| {
            service_events::report(problems, objects, name)
        });
        tasks.spawn(named("the Services", service_events));
        #[cfg(feature = "pull")]
        if let Ok(Some(settings)) = config.file.husk.otlp.settings() {
            let uplink = config.node.access.uplink.clone();
            let export =
                crate::otlp::run(settings, uplink, api.clone(), node.clone(), config.node.data_dir.join("otlp"));
            tasks.spawn(named("the OTLP export", export));
        }

        let restarts = Restarts::default();
        let mut cluster_tasks = Tasks::new();
        #[cfg(feature = "microcontrollers")]
        let mut gateway = crate::microcontrollers::Gateway {
            api: api.clone(),
            node: node.clone(),
            data_dir: config.node.data_dir.clone(),
            gates: config.gates,
            uplink: config.node.access.uplink.clone(),
            stores: board_stores,
            image_pause,
            cluster: None,
        };
        #[cfg(feature = "cluster")]
        if let Some(cluster) = config.cluster.take() {
            let cluster = cluster.with_uplink(config.node.access.uplink.clone());
            let keys = crate::cluster::settings::Keys {
                own: config.node.trusted_keys.clone().unwrap_or_default(),
                data_dir: config.node.data_dir.clone(),
            };
            let administered = crate::cluster::Administered {
                keys,
                managed: config.managed.take(),
                restarts: restarts.clone(),
                is_listening: listeners.secure.is_some(),
            };
            let member = crate::cluster::Member { node: &node, gates: config.gates, preparer: &preparer };
            #[cfg_attr(not(feature = "microcontrollers"), expect(unused_variables))]
            let (report, membership) =
                cluster.start(&api, member, administered, &mut recovery.leftovers, &mut cluster_tasks);
            let _ = inspector.cluster.set(report);
            #[cfg(feature = "microcontrollers")]
            gateway.cluster.replace((cluster, membership));
        }

        #[cfg(feature = "microcontrollers")]
        gateway.start(config.file.husk.microcontrollers.clone(), &mut cluster_tasks);

        let inbox = start_bundles(&config, &state.objects, &node, &mut tasks).await;
        crate::state::labels::finish_start(&config.node.data_dir);
        let changes = husk_node::References::changes(&*state.references);
        let data_dir = config.node.data_dir.clone();
        let trials = Trials::new(
            api.registry().clone(),
            state.store.clone(),
            node.clone(),
            changes.clone(),
            data_dir.clone(),
            preparer,
            state.health.clone(),
        );

        let (offers, chooser) = crate::sources::contents::channel();
        let (publisher, subscriber) = crate::sources::objects::channel();
        if config.static_pods.is_some() || config.bundles.is_some() {
            let releases = Releases::new(Services {
                socket: std::path::absolute(&config.socket).unwrap_or_default(),
                registry: api.registry().clone(),
                store: state.store.clone(),
                clock: state.clock,
                node: node.clone(),
                preparer: kubelet_preparer(&node, data_dir.clone(), changes),
                chooser,
                applied: publisher.applied(),
                retention,
                health: state.health.clone(),
                status: releases,
                governed: trials.governed.clone(),
                rehearsals,
                data_dir,
            });
            tasks.spawn(named("the releases", releases.run()));
        }

        let substitutes = trials.substitutes();
        tasks.spawn(named("the trials", trials.run()));
        let channels = (offers, publisher, subscriber);
        let static_pods =
            start_static_pods(&config, api.registry(), &node, recovery, substitutes, channels, &mut tasks);

        let State { store, records, clock, health, .. } = state;
        let grace = grace(config.shutdown_grace, config.shutdown_grace_critical);
        Ok(Self {
            node,
            api,
            static_pods,
            inbox,
            records,
            store,
            clock,
            tasks,
            cluster_tasks,
            grace,
            max_pods,
            health,
            inspector,
            restarts,
            supervisor,
            address: listeners.unauthenticated,
            secure_address: listeners.secure,
        })
    }
}

/// Reads the pods of the previous run from the store. Returns the part that the kubelet restores and the rest
/// separately.
async fn recover(
    config: &DaemonConfig,
    opened: Opened,
    version: watch::Receiver<u64>,
    budget: WriteBudget,
) -> (State, RestoredState, RecoveredPods) {
    let Opened { store, now, interruption, records, unreadable, degraded, .. } = opened;
    let state = State::new(store, Clock::starting_at(now), version, &config.node.data_dir, budget);
    if let Some(error) = &degraded {
        state.health.store.record_failure(error);
    }
    let data_dir = &config.node.data_dir;
    // The store is locked by now, so no other agent uses this directory.
    let memory = volumes::MemoryVolumes::for_data_dir(data_dir);
    let manifests = config.static_pods.as_ref().and_then(|source| source.folder.as_deref());
    let bases = Bases { data_dir, manifests, bundles: &pods_dir(data_dir), memory: &memory };
    let wall = state.wall.now();
    let mut recovery = recovery::gather(&state.objects, &state.store, now, records, &unreadable, bases, &wall).await;
    let restored = RestoredState {
        now,
        after: interruption.unwrap_or(Interruption::Reboot),
        pods: std::mem::take(&mut recovery.restored),
        deferred: std::mem::take(&mut recovery.deferred),
        keeper: state.records.clone(),
        memory,
    };
    (state, restored, recovery)
}

/// Opens the objects in a directory as an agent stores them, but without a node or controllers that would change them.
///
/// # Errors
/// Fails if the store cannot be opened.
pub fn open_objects(data_dir: &Path) -> Result<Objects, DaemonError> {
    let (sender, version) = watch::channel(0);
    let on_change = Box::new(move |version| sender.send_modify(|known| *known = version));
    let options = husk_store::Options { on_change, ..husk_store::Options::new(boot()) };

    let Opened { store, now, .. } = crate::state::encryption::open(&data_dir.join(STATE_FILE), options, false)?;
    Ok(State::new(store, Clock::starting_at(now), version, data_dir, wear::budget(None, 0)).objects)
}

impl State {
    fn new(store: Store, clock: Clock, version: watch::Receiver<u64>, data_dir: &Path, budget: WriteBudget) -> Self {
        let (store, health) = (Arc::new(store), Arc::new(Health::default()));
        let wear = Wear::new(budget, &store, clock);
        let storage = StoreStorage::new(store.clone(), clock, version.clone(), health.clone(), wear.clone());
        // Events are numerous and short-lived, and the node's lease is renewed every ten seconds, so both stay in
        // memory.
        let objects = Objects::new(Arc::new(storage))
            .with("events", Arc::new(husk_apiserver::Memory::evicting(cache_limits().events)))
            .with("leases.coordination.k8s.io", Arc::new(Memory::new(LEASE_HISTORY)));
        let records = Arc::new(RecordWriter::new(store.clone(), clock, health.clone(), wear));
        let references = Arc::new(StoredReferences::new(store.clone(), data_dir));
        Self { store, version, objects, records, references, clock, wall: Arc::new(WallClock::new(clock)), health }
    }
}

/// Serves backups, and starts the loops that guard against a failing disk.
fn start_upkeep(config: &DaemonConfig, state: &State, api: &Api, boards: &BoardStores, tasks: &mut Tasks) {
    let name = &config.node.node_name;
    let backups = Arc::new(NodeBackups::new(&state.store, &config.node, boards.clone()));
    husk_apiserver::set_backups(api, backups.clone());
    tasks.spawn(named("the wait for a restore", backups.restart_requested()));

    let verifying = upkeep::run(config.protected_files(), state.store.clone(), state.objects.clone(), name.clone());
    tasks.spawn(named("the verification of files", verifying));

    let loading = resident::run(state.store.clone(), state.version.clone());
    tasks.spawn(named("the objects of pods", monitor("resident-objects", loading)));
}

/// Adds the resources of `metrics.k8s.io`, which are computed from the node's measurements.
fn with_resource_metrics(objects: Objects, node: &Kubelet) -> Objects {
    let source = NodeMetrics { measures: node.measures().clone(), node_name: node.node_name().to_owned() };
    with_metrics(objects, Box::new(source))
}

/// Creates the Service `kubernetes`, so that the first containers get its environment variables.
async fn create_kubernetes_service(objects: &Objects, services: &ServiceConfig) {
    let registry = Registry::new(objects.clone(), husk_apiserver::NodeInfo::default()).with_services(services.clone());
    if let Err(error) = registry.create_kubernetes_service().await {
        tracing::warn!(%error, "cannot create the Service kubernetes yet");
    }
}

fn new_api(config: &DaemonConfig, state: &State, node: &Arc<Kubelet>, services: ServiceConfig) -> Api {
    let info = husk_apiserver::NodeInfo {
        node_name: node.node_name().to_owned(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        gates: config.gates,
    };
    let checks = state.health.checks(node, &state.store, state.clock);
    Api::new(state.objects.clone(), Arc::new(Containers::new(node)), info).with_services(services).with_checks(checks)
}

/// Applies the pods that were created again, and writes every pod's status so that no client sees a pod without one.
async fn start_pod_sync(
    config: &DaemonConfig,
    state: &State,
    node: &Arc<Kubelet>,
    node_status: &NodeStatusUpdater,
    recovery: &mut RecoveredPods,
) -> PodSync {
    let mut pod_sync = PodSync::new(
        node.clone(),
        state.objects.clone(),
        state.wall.clone(),
        (config.node.data_dir.clone(), config.gates),
        state.records.clone(),
        &recovery.objects,
        state.health.clone(),
    );
    // The node's state starts the admission of pending pods, so the subscription to their events must precede it.
    node_status.report().await;
    for (pod, base) in std::mem::take(&mut recovery.recreated) {
        node.apply(pod, base);
    }
    pod_sync.publish_restored().await;
    pod_sync
}

/// Writes the built-in objects, and then serves the API and maintains them. The API is served even if they cannot be
/// written yet, as after an upgrade on a full disk.
async fn serve_api(api: Api, listeners: Vec<Listener>) {
    let registry = api.registry().clone();
    let mut has_namespaces = try_create_namespaces(&registry).await;
    // Without the built-in roles, a valid token would get 403. The access controller logs and retries a failure.
    let _ = api.sync_access().await;

    let retry = async move {
        let mut backoff = Backoff::new(Duration::from_secs(1), MAX_NAMESPACE_BACKOFF);
        while !has_namespaces {
            tokio::time::sleep(backoff.next_delay()).await;
            has_namespaces = try_create_namespaces(&registry).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = api.clone().run_access_controller() => {}
        () = serve_connections(api, listeners) => {}
        () = retry => {}
    }
}

/// Creates the default namespaces and returns whether they all exist.
async fn try_create_namespaces(registry: &Registry) -> bool {
    let created = registry.create_default_namespaces().await;
    created.inspect_err(|error| tracing::warn!(%error, "cannot create the default namespaces yet")).is_ok()
}

/// Starts running the pods of manifest files and bundles. If neither is configured, deletes the static pods of the
/// previous run.
fn start_static_pods(
    config: &DaemonConfig,
    registry: &Registry,
    node: &Arc<Kubelet>,
    recovery: RecoveredPods,
    substitutes: Substitutes,
    (offers, sender, snapshots): (Offers, Publisher, Subscriber),
    tasks: &mut Tasks,
) -> Option<StaticPods> {
    let bundles = config.bundles.as_ref().map(|_| pods_dir(&config.node.data_dir));
    if config.static_pods.is_none() && bundles.is_none() {
        for pod in &recovery.static_pods {
            node.delete(&pod.metadata.uid.as_deref().unwrap_or_default().into(), None);
        }
        node.forget_unclaimed();
        recovery.leftovers.iter().for_each(|directory| remove(directory));
        return None;
    }
    let default = StaticPodsConfig { gates: config.gates, ..StaticPodsConfig::default() };
    let source = StaticPodsConfig { bundles, ..config.static_pods.clone().unwrap_or(default) };
    let static_pods = StaticPods::restore_with(
        source,
        node.clone(),
        recovery.static_pods,
        recovery.leftovers,
        Some((offers, sender)),
        Some(&config.node.data_dir),
        substitutes,
    );
    let name = node.node_name().to_owned();
    let reconciler = crate::sources::objects::reconcile::run(snapshots, registry.clone(), name.clone());
    tasks.spawn(named("the objects of manifests", reconciler));
    let inputs = (static_pods.problems(), registry.objects().clone(), name);
    let reporter = restartable("manifest-events", inputs, |(problems, objects, name)| {
        manifests::report_errors(problems, objects, name)
    });
    tasks.spawn(named("the manifests", reporter));
    Some(static_pods)
}
