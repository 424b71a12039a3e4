//! The node's network: the routing table, shared between the kubelet's task and the guests' threads.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use husk_core::event::Event;
use husk_core::io::PodUid;
use husk_engine::net::{HttpClient, Network as _, Protocol};
use husk_engine::{Engine, LinkAddress};
use k8s_openapi::api::core::v1::Pod;
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, watch};

use super::config::NetworkConfig;
use super::dns::PodDns;
use super::host_addresses::NodeAddresses;
use super::pod::PodNetwork;
use super::pod_info::PodInfo;
use super::policy::Direction;
use super::resolver::{NodeSettings, Resolvers};
use super::routing::Denial;
use super::table::Table;
use crate::host::clock::Clock;
use crate::references::References;

/// A handle to the network of a node.
#[derive(Clone)]
pub struct NodeNetwork(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) engine: Engine,
    pub(super) clock: Clock,
    table: RwLock<Table>,
    /// The pods' networks by address. Never locked before the table.
    pods: RwLock<HashMap<Ipv4Addr, Weak<PodNetwork>>>,
    pub(super) dns: NodeSettings,
    pub(super) resolvers: Resolvers,
    pub(super) http: HttpClient,
    /// The pods' warning events, for the kubelet's task. They are already rate-limited.
    pub(super) events: mpsc::UnboundedSender<Event>,
    addresses: watch::Sender<NodeAddresses>,
    /// The addresses of the interfaces, for broadcast and multicast.
    pub(super) links: watch::Sender<Vec<LinkAddress>>,
    pub(super) problems: watch::Sender<Vec<ServiceProblem>>,
    /// Notified when a pod starts to serve a `wasi:http` handler.
    http_port_added: Arc<Notify>,
}

/// A port of a Service on which the node cannot listen, or whose pods serve another port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceProblem {
    /// The Service's namespace.
    pub namespace: String,
    /// The Service's name.
    pub name: String,
    /// The Service's UID.
    pub uid: String,
    /// The message of a warning event, with the port, the cause and the remedy.
    pub message: String,
    /// The reason of the event.
    pub reason: &'static str,
}

impl ServiceProblem {
    /// The reason of the event for a port on which the node cannot listen.
    pub const REASON: &str = "FailedToListen";
}

impl std::fmt::Debug for NodeNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeNetwork").finish_non_exhaustive()
    }
}

impl NodeNetwork {
    pub(crate) fn new(
        config: NetworkConfig,
        engine: Engine,
        clock: Clock,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let addresses = NodeAddresses::read(config.node_ip);
        Self(Arc::new(Shared {
            engine,
            clock,
            pods: RwLock::default(),
            dns: NodeSettings::new(config.resolv_conf.clone()),
            resolvers: Resolvers::default(),
            http: HttpClient::new(config.http.clone()),
            events,
            addresses: watch::Sender::new(addresses.clone()),
            links: watch::Sender::default(),
            problems: watch::Sender::default(),
            http_port_added: Arc::default(),
            table: RwLock::new(Table::new(config, addresses)),
        }))
    }

    /// Returns a receiver for the node's addresses. It is notified when the internal ones change.
    pub fn addresses(&self) -> watch::Receiver<NodeAddresses> {
        self.0.addresses.subscribe()
    }

    /// Returns a receiver for the current problems of Service ports.
    pub fn service_problems(&self) -> watch::Receiver<Vec<ServiceProblem>> {
        self.0.problems.subscribe()
    }

    /// Returns the set to which the node adds the namespace and name of a joined cluster's Service whenever a pod uses
    /// it and it has no endpoint on this node. The caller removes the entries and refreshes their Endpoints.
    pub fn remote_services(&self) -> watch::Sender<BTreeSet<(String, String)>> {
        self.table().remote_services.clone()
    }

    /// Connects to a TCP port on which a guest of the pod listens, regardless of policies, as `kubectl port-forward`
    /// does. The host's own ports are never reached, even for a pod on the host network.
    pub async fn connect(&self, pod: &PodUid, port: u16) -> io::Result<TcpStream> {
        self.connect_with(pod, port, Engine::locate).await
    }

    /// Like [`Self::connect`], but refuses a port that the guest has bound to localhost only.
    pub async fn connect_exposed(&self, pod: &PodUid, port: u16) -> io::Result<TcpStream> {
        self.connect_with(pod, port, Engine::locate_exposed).await
    }

    async fn connect_with(
        &self,
        pod: &PodUid,
        port: u16,
        locate: fn(&Engine, Protocol, SocketAddrV4) -> Option<SocketAddr>,
    ) -> io::Result<TcpStream> {
        let network = self.pods().into_iter().find(|network| network.uid == *pod);
        let network = network.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the pod is not running"))?;
        let address = locate(&self.0.engine, Protocol::Tcp, SocketAddrV4::new(network.ip, port));
        let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused");
        let stream = TcpStream::connect(address.ok_or_else(refused)?).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Reads the node's addresses again. Returns `true` if the internal ones have changed.
    pub(crate) fn refresh_addresses(&self) -> bool {
        // After an error, pods keep their groups until the next change.
        if let Ok(links) = LinkAddress::read_all() {
            self.0.links.send_if_modified(|known| std::mem::replace(known, links.clone()) != links);
        }

        let node_ip = self.table().config.node_ip;
        let current = NodeAddresses::read(node_ip);
        self.table_mut().node = current.clone();
        self.0
            .addresses
            .send_if_modified(|known| std::mem::replace(known, current.clone()).internal() != current.internal())
    }

    pub(crate) fn current_addresses(&self) -> NodeAddresses {
        self.0.addresses.borrow().clone()
    }

    /// Loads the Services and policies that have changed since the last call.
    pub(crate) fn load_objects(&self, references: &dyn References) {
        Table::load_objects(&self.0.table, references);
    }

    /// Adds a pod that has just got its address.
    pub(crate) fn add_pod(&self, uid: PodUid, pod: &Pod, ip: Ipv4Addr) -> Arc<PodNetwork> {
        let network = Arc::new(PodNetwork::new(self.clone(), uid, pod, ip));
        self.update_pod(PodInfo::new(pod, ip, false, false));
        self.0.pods.write().unwrap_or_else(PoisonError::into_inner).insert(ip, Arc::downgrade(&network));
        network
    }

    /// Updates a pod's labels and state. Returns `false` if nothing changed.
    pub(crate) fn update_pod(&self, pod: PodInfo) -> bool {
        self.table_mut().set_pod(pod)
    }

    /// Records a port on which a pod serves a `wasi:http` handler.
    pub(super) fn add_http_port(&self, ip: Ipv4Addr, port: u16) {
        let address = SocketAddrV4::new(ip, port);
        let mut table = self.table_mut();
        if table.pods.contains_key(&ip) && !table.http_ports.contains(&address) {
            table.http_ports.push(address);
            self.0.http_port_added.notify_one();
        }
    }

    /// Returns the signal that a pod has started to serve a `wasi:http` handler.
    pub(crate) fn http_port_added(&self) -> Arc<Notify> {
        self.0.http_port_added.clone()
    }

    pub(crate) fn remove_pod(&self, pod: &PodNetwork) {
        self.table_mut().remove_pod(pod.ip);
        self.0.pods.write().unwrap_or_else(PoisonError::into_inner).remove(&pod.ip);
    }

    /// Returns the content of a pod's `/etc/resolv.conf`.
    pub(crate) fn resolv_conf(&self, pod: &Pod) -> String {
        PodDns::new(pod).settings(&self.0.dns.get()).to_file()
    }

    pub(crate) fn pods(&self) -> Vec<Arc<PodNetwork>> {
        self.0.pods.read().unwrap_or_else(PoisonError::into_inner).values().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn pod(&self, ip: Ipv4Addr) -> Option<Arc<PodNetwork>> {
        self.0.pods.read().unwrap_or_else(PoisonError::into_inner).get(&ip)?.upgrade()
    }

    /// Counts and reports a denial for the pod whose policy caused it.
    pub(super) fn report(&self, denial: &Denial) {
        let Some(pod) = self.pod(denial.pod) else { return };
        let counter = if denial.direction == Direction::Ingress { &pod.denied_ingress } else { &pod.denied_egress };
        counter.fetch_add(1, Ordering::Relaxed);
        pod.warn("ConnectionDenied", format_args!("{denial}"));
    }

    pub(super) fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.0.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}
