//! Presents microcontrollers as nodes. Each has a store, an API and controllers of its own, in `boards/NAME`.
//!
//! `husk-mcu-node` runs the pods of that API on the board. In a cluster, the board also has its own certificate, and the
//! same replication as the gateway fills its API.

mod cluster;
mod firmware;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_api::Gates;
use husk_apiserver::internal::{add_board, evicting_memory};
use husk_apiserver::{Api, NodeInfo, Objects};
use husk_cluster::Membership;
use husk_engine::task::spawn_blocking;
use husk_images::bundle::PrivateKey;
use husk_mcu_node::{BoardNode, Connection, Handle, Listener, Settings, board_backend};
use husk_node::host::clock::Clock;
use husk_store::{Opened, Options};
use tokio::sync::watch;

use crate::ClusterConfig;
use crate::config::microcontrollers::{MicrocontrollerEntry, MicrocontrollersSection};
use crate::daemon::tasks::{Tasks, named, restartable};
use crate::health::Health;
use crate::node::LocalNode;
use crate::state::boot::boot;
use crate::state::encryption;
use crate::state::references::StoredReferences;
use crate::state::storage::StoreStorage;
use crate::state::wear::{self, Wear};

/// Maximum total size of the events of one board, as JSON.
const MAX_EVENT_BYTES: usize = 256 << 10;
/// Delay before a board's store is opened again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The parts of the agent that its boards use.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) api: Api,
    pub(crate) node: Arc<LocalNode>,
    pub(crate) data_dir: PathBuf,
    pub(crate) gates: Gates,
    /// `husk.network.caFiles`, for downloads of firmware.
    pub(crate) ca_files: Vec<PathBuf>,
    pub(crate) cluster: Option<(ClusterConfig, watch::Receiver<Membership>)>,
}

impl Gateway {
    /// Starts the tasks of all boards. A fault in their settings affects only them.
    pub(crate) fn start(self, section: MicrocontrollersSection, tasks: &mut Tasks) {
        let key = section.key.filter(|_| !section.nodes.is_empty()).and_then(|path| {
            let key =
                PrivateKey::read(&path).inspect_err(|error| tracing::error!("husk.microcontrollers.key: {error}"));
            key.ok().as_ref().map(husk_images::internal::key_seed)
        });
        let mut listener = section.listen.zip(key).map(|(address, key)| Listener::new(address, &key));

        for (position, entry) in (0..).zip(section.nodes) {
            let id = entry.id_bytes();
            let connection = match entry.device.as_deref().and_then(|device| device.split_once(':')) {
                _ if entry.name == self.node.node_name() => None,
                Some(("serial", path)) => Some(Connection::Serial(path.into())),
                Some((_, address)) => Some(Connection::Tcp(address.into())),
                None => listener.as_mut().zip(id).map(|(listener, id)| listener.expect(id)),
            };
            let Some(connection) = connection else {
                tracing::error!("ignoring the board {}: it has the gateway's own name, or needs its key", entry.name);
                continue;
            };

            let settings = Settings { name: entry.name.clone(), connection, id, key };
            tasks.spawn(named("a microcontroller", self.clone().serve(entry, position, settings)));
        }
        listener.into_iter().for_each(|listener| drop(tasks.spawn(named("the port for boards", listener.run()))));
    }

    /// Runs the tasks of one board, until one of them ends.
    async fn serve(self, entry: MicrocontrollerEntry, position: u16, settings: Settings) {
        let dir = self.data_dir.join("boards").join(&entry.name);
        let (on_change, version) = watch::channel(0);
        let Opened { store, now, .. } = retry(&entry.name, || open(dir.clone(), on_change.clone())).await;

        let (store, clock) = (Arc::new(store), Clock::starting_at(now));
        let wear = Wear::new(wear::budget(None, 0), &store, clock);
        let storage = StoreStorage::new(store.clone(), clock, version, Arc::new(Health::default()), wear.clone());
        let objects = Objects::new(Arc::new(storage)).with("events", Arc::new(evicting_memory(MAX_EVENT_BYTES)));
        let references = Arc::new(StoredReferences::new(store.clone(), &dir));

        let handle = Handle::default();
        let agent_version = env!("CARGO_PKG_VERSION").to_owned();
        let info = NodeInfo { node_name: entry.name.clone(), agent_version, gates: self.gates };
        let api = Api::new(objects.clone(), board_backend(handle.clone(), objects.clone()), info);
        let registry = api.registry().clone();
        registry.expect_garbage_collector();

        let connect = || async {
            registry.create_default_namespaces().await.map_err(|error| error.to_string())?;
            husk_node::internal::remote(&self.node, references.clone(), self.data_dir.clone())
                .map_err(|error| error.to_string())
        };
        let remote = retry(&entry.name, connect).await;
        add_board(&self.api, api.clone());

        let mut tasks = Tasks::new();
        tasks.spawn(named("the pods", BoardNode::run(settings, handle.clone(), objects.clone(), remote)));
        tasks.spawn(named("the references", references.follow(objects.clone())));
        tasks.spawn(named("the controllers", husk_apiserver::controllers::run(registry.clone())));
        let updates = firmware::run(handle.clone(), objects, entry.name.clone(), dir.clone(), self.ca_files.clone());
        tasks.spawn(named("the firmware", updates));
        if let Some(gateway) = &self.cluster {
            let member = cluster::Member { entry: &entry, position, dir: &dir, api: &api, handle: &handle };
            member.start(&self, gateway, &mut tasks);
        }

        let mut firmware = handle.firmware();
        let inputs = (registry, store.clone(), wear, entry.name.clone());
        tasks.spawn(named("the workload controllers", async move {
            // A finished pod without a status would count as active.
            drop(firmware.wait_for(Option::is_some).await);
            let run = |(registry, store, wear, name)| crate::controllers::run(registry, store, wear, name);
            tokio::join!(restartable("workloads", inputs, run), encryption::complete(store, husk_update::is_on_trial));
        }));

        let ended = tasks.join_next().await;
        tracing::error!(node = entry.name, "a task of the board has ended: {ended:?}");
    }
}

async fn open(dir: PathBuf, on_change: watch::Sender<u64>) -> Result<Opened, String> {
    let open = move |dir: &Path| {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| error.to_string())?;
        let on_change = Box::new(move |version| on_change.send_modify(|known| *known = version));
        let options = Options { on_change, ..Options::new(boot()) };
        encryption::open(&dir.join("state.db"), options, husk_update::is_on_trial()).map_err(|error| error.to_string())
    };
    spawn_blocking(move || open(&dir)).await.map_err(|error| error.to_string())?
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
