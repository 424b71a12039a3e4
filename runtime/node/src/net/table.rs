//! The routing table: the pods, Services and policies of the node. It does no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::{PoisonError, RwLock};

use husk_api::{DEFAULT_NAMESPACE, NetworkObjects};
use husk_core::selector::Labels;
use husk_engine::net::Protocol;
use husk_util::SmallMap;
use tokio::sync::watch;

use super::config::NetworkConfig;
use super::host_addresses::NodeAddresses;
use super::pod_info::PodInfo;
use super::policy::Policies;
use super::service::{Endpoint, Listed, Service, ServiceKey, ServicePort, Stage};
use crate::references::{NetworkUpdate, References};

#[derive(Debug)]
pub(super) struct Table {
    pub(super) config: NetworkConfig,
    pub(super) node: NodeAddresses,
    pub(super) pods: HashMap<Ipv4Addr, PodInfo>,
    /// The ports on which pods serve `wasi:http` handlers.
    pub(super) http_ports: Vec<SocketAddrV4>,
    pub(super) services: BTreeMap<ServiceKey, Service>,
    /// The Services by address and origin. The node and a cluster allocate their addresses independently.
    cluster_ips: HashMap<(IpAddr, bool), ServiceKey>,
    pub(super) policies: Policies,
    /// The policies of a cluster that the node has joined. They apply to its pods, in addition to the node's own.
    pub(super) cluster_policies: Policies,
    /// The Services that have changed, or whose pods have, since their listeners were last reconciled.
    pub(super) changed: SmallMap<ServiceKey, ()>,
    /// The version of the loaded Services and policies.
    version: Option<u64>,
    /// The namespaces and names of the cluster's Services that were used while they had no endpoint on this node.
    pub(super) remote_services: watch::Sender<BTreeSet<(String, String)>>,
}

/// A port of the node on which it listens for pods.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Exposure {
    pub(super) is_udp: bool,
    /// The address to listen on, or `None` for all.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
    pub(super) target: Target,
}

/// The receiver of an exposed port's traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// A `hostPort`.
    Pod(SocketAddrV4),
    /// A port of a Service. `is_load_balancer` selects whether `loadBalancerSourceRanges` applies.
    Service { key: ServiceKey, port: u16, is_load_balancer: bool },
}

impl Exposure {
    pub(super) fn protocol(&self) -> Protocol {
        if self.is_udp { Protocol::Udp } else { Protocol::Tcp }
    }
}

impl Table {
    pub(super) fn new(config: NetworkConfig, node: NodeAddresses) -> Self {
        let (pods, services, cluster_ips, policies, changed, remote_services) = Default::default();
        Self {
            config,
            node,
            pods,
            http_ports: Vec::new(),
            services,
            cluster_ips,
            policies,
            cluster_policies: Policies::default(),
            changed,
            version: None,
            remote_services,
        }
    }

    /// Adds or updates a pod. Returns `false` if nothing changed.
    pub(super) fn set_pod(&mut self, pod: PodInfo) -> bool {
        if self.pods.get(&pod.ip) == Some(&pod) {
            return false;
        }

        for service in self.services.values_mut() {
            let was_member = service.members.contains(&pod.ip);
            service.update_member(&pod);
            if was_member || service.members.contains(&pod.ip) {
                self.changed.insert(service.key.clone(), ());
            }
        }
        self.pods.insert(pod.ip, pod);
        true
    }

    pub(super) fn remove_pod(&mut self, ip: Ipv4Addr) {
        self.pods.remove(&ip);
        self.http_ports.retain(|address| *address.ip() != ip);
        for service in self.services.values_mut() {
            if service.members.remove(&ip) {
                self.changed.insert(service.key.clone(), ());
            }
        }
    }

    /// Loads the Services and policies that have changed since the last call. They are read without the lock.
    pub(super) fn load_objects(table: &RwLock<Self>, references: &dyn References) {
        let lock = || table.write().unwrap_or_else(PoisonError::into_inner);
        let cluster = references.cluster();

        // The version is taken first, so that a change during the reads is loaded again.
        let version = references.network_version();
        let loaded = lock().version.replace(version);
        let update = |source: &dyn References| source.network_update(loaded?);

        if let Some(own) = update(references)
            && let Some(copies) = cluster.map_or(Some(NetworkUpdate::default()), update)
        {
            let mut table = lock();
            table.update_objects(own);
            table.update_objects(copies);
            return;
        }

        let mut copies = cluster.map(|cluster| cluster.network_objects()).unwrap_or_default();
        let namespaces = cluster.map(|cluster| cluster.namespace_labels()).unwrap_or_default();
        let cluster_policies = Policies::new(&std::mem::take(&mut copies.policies), namespaces);

        let mut objects = references.network_objects();
        objects.extend(copies);
        let namespaces = references.namespace_labels();

        let mut table = lock();
        table.set_objects(&objects, namespaces);
        table.cluster_policies = cluster_policies;
    }

    /// Replaces the Services and policies.
    pub(super) fn set_objects(&mut self, objects: &NetworkObjects, namespaces: BTreeMap<String, Labels>) {
        let previous = std::mem::take(&mut self.services);
        self.cluster_ips.clear();

        self.add_services(objects, &previous);
        self.policies = Policies::new(&objects.policies, namespaces);
    }

    fn update_objects(&mut self, mut update: NetworkUpdate) {
        let mut previous = BTreeMap::new();
        let mut released = Vec::new();
        for (namespace, name) in std::mem::take(&mut update.services) {
            let key = (namespace, name, update.is_replica);
            let Some(service) = self.services.remove(&key) else { continue };

            // Another Service may have got the address already.
            let address = service.cluster_ip.map(|ip| (ip, update.is_replica));
            if let Some(address) = address.filter(|address| self.cluster_ips.get(address) == Some(&key)) {
                self.cluster_ips.remove(&address);
                released.push(address);
            }
            previous.insert(key, service);
        }

        self.add_services(&update.objects, &previous);
        let policies = if update.is_replica { &mut self.cluster_policies } else { &mut self.policies };
        policies.update(update);

        // A cluster's copies are replaced one at a time, so two can have the same address for a while.
        released.retain(|address| !self.cluster_ips.contains_key(address));
        for (ip, is_replica) in released {
            let heir = self.services.values().find(|it| it.cluster_ip == Some(ip) && it.is_replica() == is_replica);
            self.cluster_ips.extend(heir.map(|service| ((ip, is_replica), service.key.clone())));
        }
    }

    /// Adds Services. Each continues the selection of endpoints of its version in `previous`.
    fn add_services(&mut self, objects: &NetworkObjects, previous: &BTreeMap<ServiceKey, Service>) {
        for key in previous.keys() {
            self.changed.insert(key.clone(), ());
        }

        for mut service in objects.services.iter().filter_map(|service| Service::new(service, objects)) {
            if let Some(previous) = previous.get(&service.key).filter(|previous| previous.uid == service.uid) {
                service.balancer = previous.balancer.clone();
            }
            self.pods.values().for_each(|pod| service.update_member(pod));
            self.cluster_ips.extend(service.cluster_ip.map(|ip| ((ip, service.is_replica()), service.key.clone())));
            self.changed.insert(service.key.clone(), ());
            self.services.insert(service.key.clone(), service);
        }
    }

    /// Returns the Service with this address. If both the node and the cluster have one, `for_replica` selects the
    /// cluster's.
    pub(super) fn service_at(&self, cluster_ip: IpAddr, for_replica: bool) -> Option<&Service> {
        let key = |is_replica| self.cluster_ips.get(&(cluster_ip, is_replica));
        self.services.get(key(for_replica).or_else(|| key(!for_replica))?)
    }

    /// Returns the Service with this name, selected like that of [`service_at`](Self::service_at).
    pub(super) fn service_named(&self, namespace: &str, name: &str, for_replica: bool) -> Option<&Service> {
        let get = |is_replica| self.services.get(&(namespace.to_owned(), name.to_owned(), is_replica));
        get(for_replica).or_else(|| get(!for_replica))
    }

    /// Requests current endpoints for a Service of the cluster, which a node cannot watch.
    pub(super) fn record_remote_use(&self, service: &Service) {
        if service.is_replica() {
            self.remote_services.send_if_modified(|used| used.insert((service.key.0.clone(), service.key.1.clone())));
        }
    }

    /// Returns the address under which a pod is known: `status.podIP`.
    pub(super) fn address_of(&self, pod: &PodInfo) -> IpAddr {
        if pod.is_host_network { self.node.primary() } else { pod.ip.into() }
    }

    /// Returns the pods that a Service publishes: the ready ones, or all of them with `publishNotReadyAddresses`.
    pub(super) fn published_pods<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a PodInfo> {
        let members = service.members.iter().filter_map(|ip| self.pods.get(ip));
        members.filter(|pod| service.publishes_not_ready || (pod.is_ready && !pod.is_terminating))
    }

    /// Returns the pods that may get new connections for a port of a Service. As in kube-proxy, those that are
    /// terminating but still serving are used if there is no other.
    pub(super) fn pod_endpoints(&self, service: &Service, port: &ServicePort) -> Vec<Endpoint> {
        let ready = self.pod_endpoints_in(Stage::Ready, service, port);
        if ready.is_empty() { self.pod_endpoints_in(Stage::Terminating, service, port) } else { ready }
    }

    fn pod_endpoints_in(&self, stage: Stage, service: &Service, port: &ServicePort) -> Vec<Endpoint> {
        let members = service.members.iter().filter_map(|ip| self.pods.get(ip));
        let serving = members.filter(|pod| pod.is_ready || service.publishes_not_ready);
        let pods = serving.filter(|pod| pod.is_terminating == (stage == Stage::Terminating));
        pods.filter_map(|pod| Some(Endpoint::Pod(SocketAddrV4::new(pod.ip, pod.port(port.protocol, &port.target)?))))
            .collect()
    }

    /// Returns all endpoints that may get new connections for a port of a Service. A cluster's Service leads to other
    /// nodes only if it has no ready endpoint on this one.
    pub(super) fn endpoints(&self, service: &Service, port: &ServicePort) -> Vec<Endpoint> {
        let is_api = service.key.0 == DEFAULT_NAMESPACE && service.key.1 == "kubernetes";
        if is_api && !service.is_replica() {
            return self.config.pod_api.or(self.config.secure_api).map(Endpoint::Api).into_iter().collect();
        }
        let to_endpoint = |listed: &Listed| {
            let (_, number) = listed.ports.iter().find(|(name, _)| *name == port.name)?;
            let address = SocketAddr::new(listed.ip.to_canonical(), *number);
            Some(if is_api { Endpoint::Api(address) } else { Endpoint::Listed(address) })
        };
        let listed = |stage| service.listed.iter().filter(move |listed| listed.stage == stage).filter_map(to_endpoint);

        let mut endpoints = self.pod_endpoints_in(Stage::Ready, service, port);
        if endpoints.is_empty() {
            self.record_remote_use(service);
            endpoints.extend(listed(Stage::Ready));
        }
        if endpoints.is_empty() {
            endpoints = self.pod_endpoints_in(Stage::Terminating, service, port);
            endpoints.extend(listed(Stage::Terminating));
        }
        endpoints
    }

    /// Describes a host port or a Service that leads to a TCP port of a pod, or would if the pod were ready.
    pub(super) fn frontend(&self, ip: Ipv4Addr, port: u16) -> Option<String> {
        let pod = self.pods.get(&ip)?;
        let target = Target::Pod(SocketAddrV4::new(ip, port));
        if let Some(exposure) = pod.exposures().find(|exposure| !exposure.is_udp && exposure.target == target) {
            return Some(format!("hostPort {}", exposure.port));
        }

        let leads_to_port =
            |each: &ServicePort| each.protocol == Protocol::Tcp && pod.port(Protocol::Tcp, &each.target) == Some(port);
        let service = self.services.values().find(|service| {
            service.external_name.is_none() && service.members.contains(&ip) && service.ports.iter().any(leads_to_port)
        })?;
        Some(format!("Service {}", service.key.1))
    }

    /// Returns the node ports, load balancer ports and external addresses of a Service.
    pub(super) fn service_exposures(service: &Service) -> impl Iterator<Item = (Exposure, &ServicePort)> {
        service.ports.iter().flat_map(move |port| {
            let node_port = port.node_port.map(|number| (None, number, false));
            let load_balancer = service.is_load_balancer.then_some((None, port.port, true));
            // A load balancer already listens on every address.
            let external_ips = service.external_ips.iter().filter(|_| !service.is_load_balancer);
            let all = node_port.into_iter().chain(load_balancer);
            all.chain(external_ips.map(|ip| (Some(*ip), port.port, false))).map(
                move |(ip, number, is_load_balancer)| {
                    let target = Target::Service { key: service.key.clone(), port: port.port, is_load_balancer };
                    (Exposure { is_udp: port.protocol == Protocol::Udp, ip, port: number, target }, port)
                },
            )
        })
    }
}

impl PodInfo {
    /// Returns the pod's host ports. On the host network the guests bind them directly.
    pub(super) fn exposures(&self) -> impl Iterator<Item = Exposure> {
        self.ports.iter().filter(|_| !self.is_host_network).filter_map(|port| {
            let ((ip, number), target) = (port.host?, Target::Pod(SocketAddrV4::new(self.ip, port.number)));
            Some(Exposure { is_udp: port.protocol == Protocol::Udp, ip, port: number, target })
        })
    }
}
