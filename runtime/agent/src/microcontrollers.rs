//! Presents microcontrollers as nodes. Each has a store, an API and controllers of its own, in `boards/NAME`.
//!
//! `husk-mcu-node` runs the pods of that API on the board. In a cluster, the board also has its own certificate, and the
//! same replication as the gateway fills its API.

mod cluster;
mod firmware;
mod images;
mod metrics;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use husk_api::Gates;
use husk_apiserver::{Api, Memory, NodeInfo, Objects, add_board};
use husk_cluster::Membership;
use husk_images::bundle::PrivateKey;
use husk_mcu_node::{BoardNode, Connection, Handle, Listener, Settings, board_backend};
use husk_node::Kubelet;
use husk_node::host::clock::Clock;
use husk_store::{Opened, Options};
use husk_util::Uplink;
use husk_util::task::spawn_blocking;
use tokio::sync::watch;

use crate::ClusterConfig;
use crate::backup::boards::{self, BoardStores};
use crate::backup_format::BOARDS;
use crate::config::microcontrollers::{MicrocontrollerEntry, MicrocontrollersSection};
use crate::health::Health;
use crate::state::boot::boot;
use crate::state::encryption;
use crate::state::references::StoredReferences;
use crate::state::storage::StoreStorage;
use crate::state::wear::{self, Wear};
use crate::status::metrics_storage::with_metrics;
use crate::tasks::{Tasks, named};

/// Maximum total size of the events of one board, as JSON.
const MAX_EVENT_BYTES: usize = 256 << 10;
/// Delay before a board's store is opened again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Interval between attempts to read the gateway's key.
const KEY_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of the agent that its boards use.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) api: Api,
    pub(crate) node: Arc<Kubelet>,
    pub(crate) data_dir: PathBuf,
    pub(crate) gates: Gates,
    /// The uplink for downloads of firmware.
    pub(crate) uplink: Uplink,
    pub(crate) stores: BoardStores,
    /// Pauses the garbage collection of images until those of each board's pods are reserved.
    pub(crate) image_pause: Option<Arc<()>>,
    pub(crate) cluster: Option<(ClusterConfig, watch::Receiver<Membership>)>,
}

impl Gateway {
    /// Starts the tasks of all boards. A fault in their settings affects only them.
    pub(crate) fn start(self, section: MicrocontrollersSection, tasks: &mut Tasks) {
        let path = section.key.filter(|_| !section.nodes.is_empty());
        let key = path.as_deref().and_then(|path| {
            read_key(path).inspect_err(|error| tracing::error!("husk.microcontrollers.key: {error}")).ok()
        });

        let mut handles = Vec::new();
        let mut on_ethernet = Vec::new();
        for (position, entry) in (0..).zip(section.nodes) {
            let connection = match entry.device.as_deref().and_then(|device| device.split_once(':')) {
                _ if entry.name == self.node.node_name() => None,
                Some(("serial", path)) => Some(Connection::Serial(path.into())),
                Some((_, address)) => Some(Connection::Tcp(address.into())),
                None if path.is_some() => {
                    on_ethernet.push((position, entry));
                    continue;
                }
                None => None,
            };
            let Some(connection) = connection else {
                tracing::error!("ignoring the board {}: it has the gateway's own name, or needs its key", entry.name);
                continue;
            };
            handles.push(self.start_board(entry, position, connection, key, tasks));
        }

        let Some(path) = path else { return };
        let start_ethernet = move |key: [u8; 32], tasks: &mut Tasks| {
            let Some(mut listener) = section.listen.map(|address| Listener::new(address, &key)) else { return };
            for (position, entry) in on_ethernet {
                let Some(id) = entry.id_bytes() else { continue };
                self.start_board(entry, position, listener.expect(id), Some(key), tasks);
            }
            tasks.spawn(named("the port for boards", listener.run()));
        };
        if let Some(key) = key {
            return start_ethernet(key, tasks);
        }

        tasks.spawn(named("a microcontroller", async move {
            let key = wait_for_key(path).await;
            handles.iter().for_each(|handle| handle.set_key(&key));

            let mut tasks = Tasks::new();
            start_ethernet(key, &mut tasks);
            if tasks.join_next().await.is_none() {
                std::future::pending::<()>().await;
            }
        }));
    }

    fn start_board(
        &self,
        entry: MicrocontrollerEntry,
        position: u16,
        connection: Connection,
        key: Option<[u8; 32]>,
        tasks: &mut Tasks,
    ) -> Handle {
        let settings = Settings { name: entry.name.clone(), connection, id: entry.id_bytes(), key };
        let handle = Handle::default();
        handle.set_gateway(self.api.objects().clone(), self.node.node_name());

        self.stores.set(&entry.name, Weak::new());
        tasks.spawn(named("a microcontroller", self.clone().serve(entry, position, settings, handle.clone())));
        handle
    }

    /// Runs the tasks of one board, until one of them ends.
    async fn serve(mut self, entry: MicrocontrollerEntry, position: u16, settings: Settings, handle: Handle) {
        let dir = self.data_dir.join(BOARDS).join(&entry.name);
        let (on_change, version) = watch::channel(0);
        let Opened { store, now, .. } = retry(&entry.name, || open(dir.clone(), on_change.clone())).await;

        let (store, clock) = (Arc::new(store), Clock::starting_at(now));
        self.stores.set(&entry.name, Arc::downgrade(&store));
        let wear = Wear::new(wear::budget(None, 0), &store, clock);
        let storage = StoreStorage::new(store.clone(), clock, version, Arc::new(Health::default()), wear.clone());
        let objects = Objects::new(Arc::new(storage)).with("events", Arc::new(Memory::evicting(MAX_EVENT_BYTES)));
        let source = metrics::BoardMetrics { handle: handle.clone(), node: entry.name.clone() };
        let objects = with_metrics(objects, Box::new(source));
        let references = Arc::new(StoredReferences::new(store.clone(), &dir));

        let agent_version = env!("CARGO_PKG_VERSION").to_owned();
        let info = NodeInfo { node_name: entry.name.clone(), agent_version, gates: self.gates };
        let api = Api::new(objects.clone(), board_backend(handle.clone(), objects.clone()), info);
        let registry = api.registry().clone();
        registry.expect_garbage_collector();

        let reservations = images::Reservations {
            images: self.node.images().clone(),
            objects: objects.clone(),
            node: entry.name.clone(),
            pause: self.image_pause.take(),
        };
        let mut tasks = Tasks::new();
        tasks.spawn(named("the images", reservations.run()));

        let connect = || async {
            registry.create_default_namespaces().await.map_err(|error| error.to_string())?;
            self.node.remote(references.clone(), self.data_dir.clone()).map_err(|error| error.to_string())
        };
        let remote = retry(&entry.name, connect).await;
        add_board(&self.api, api.clone());

        tasks.spawn(named("the pods", BoardNode::run(settings, handle.clone(), objects.clone(), remote)));
        tasks.spawn(named("the unreadable state", crate::state::salvage::run(store.clone(), None)));
        let changes = husk_node::References::changes(&*references);
        tasks.spawn(named("the references", references.follow(objects.clone())));
        tasks.spawn(named("the controllers", husk_apiserver::controllers::run(registry.clone())));
        let updates = firmware::run(handle.clone(), objects, entry.name.clone(), dir.clone(), self.uplink.clone());
        tasks.spawn(named("the firmware", updates));

        let board = handle.clone();
        let prepare = move |pod, _| -> husk_apiserver::BoxFuture<_> {
            let board = board.clone();
            Box::pin(async move { board.prepare_and_hold(pod).await })
        };
        let preparer = crate::trials::Preparer::new(Arc::new(prepare), dir.clone(), changes);
        if let Some(gateway) = &self.cluster {
            let member =
                cluster::Member { entry: &entry, position, dir: &dir, api: &api, handle: &handle, preparer: &preparer };
            member.start(&self, gateway, &mut tasks);
        }

        let mut firmware = handle.firmware();
        let workloads = crate::controllers::run(registry, store.clone(), wear, entry.name.clone(), preparer);
        tasks.spawn(named("the workload controllers", async move {
            // A finished pod without a status would count as active.
            drop(firmware.wait_for(Option::is_some).await);
            tokio::join!(workloads, encryption::complete(store, husk_update::is_on_trial));
        }));

        let ended = tasks.join_next().await;
        tracing::error!(node = entry.name, "a task of the board has ended: {ended:?}");
    }
}

async fn open(dir: PathBuf, on_change: watch::Sender<u64>) -> Result<Opened, String> {
    let open = move || {
        let on_change = Box::new(move |version| on_change.send_modify(|known| *known = version));
        boards::open(&dir, Options { on_change, ..Options::new(boot()) }).map_err(|error| error.to_string())
    };
    spawn_blocking(open).await.map_err(|error| error.to_string())?
}

fn read_key(path: &Path) -> Result<[u8; 32], String> {
    PrivateKey::read(path).map(|key| husk_images::bundle::key_seed(&key)).map_err(|error| error.to_string())
}

/// Returns the gateway's key once it can be read.
async fn wait_for_key(path: PathBuf) -> [u8; 32] {
    loop {
        tokio::time::sleep(KEY_INTERVAL).await;

        let path = path.clone();
        if let Ok(Ok(key)) = spawn_blocking(move || read_key(&path)).await {
            tracing::info!("husk.microcontrollers.key can be read now");
            return key;
        }
    }
}

async fn retry<T, F: Future<Output = Result<T, String>>>(name: &str, attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(cause) => tracing::warn!(node = name, "cannot set up the board's API; retrying: {cause}"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
