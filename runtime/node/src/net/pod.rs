//! A pod's view of the node's network, which the engine consults for every connection and name.

mod lookup;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;
use std::{fmt, io};

use husk_core::io::PodUid;
use husk_engine::net::{Attachment, Network, Protocol, ProxyUse, Refused, Resolution, Route, ServerConfig, Traffic};
use husk_engine::{Ingress, UdpAccess, UdpGrant, UdpHostPort};
use k8s_openapi::api::core::v1::Pod;
use tokio::net::TcpSocket;

use self::lookup::Names;
use super::events::Warnings;
use super::node::NodeNetwork;
use super::pod_info::{is_host_network, namespace};
use super::policy::Peer;
use super::routing::Rejection;

/// No pod has this address, so only a listener on all addresses occupies its ports.
const UNUSED_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 255, 254);

/// The network of one pod.
#[derive(Debug)]
pub(crate) struct PodNetwork {
    node: NodeNetwork,
    pub(crate) uid: PodUid,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The pod's key in the routing table.
    pub(crate) ip: Ipv4Addr,
    is_host_network: bool,
    /// Whether the pod has a `dnsConfig`, with which it can make any name resolve to any address.
    has_dns_config: bool,
    names: Arc<Names>,
    traffic: Traffic,
    /// Number of incoming connections and datagrams that a policy denied.
    pub(crate) denied_ingress: AtomicU64,
    /// Number of outgoing connections, datagrams and lookups that a policy denied.
    pub(crate) denied_egress: AtomicU64,
    warnings: Mutex<Warnings>,
    /// The destination of the warnings, if it is not the kubelet.
    pub(crate) events: OnceLock<tokio::sync::mpsc::UnboundedSender<husk_core::event::Event>>,
    /// The pod's UDP host ports, once they are open.
    pub(super) udp_host_ports: OnceLock<Vec<UdpHostPort>>,
}

impl PodNetwork {
    pub(super) fn new(node: NodeNetwork, uid: PodUid, pod: &Pod, ip: Ipv4Addr) -> Self {
        Self {
            names: Arc::new(Names::new(node.clone(), pod, ip)),
            node,
            uid,
            namespace: namespace(&pod.metadata),
            name: pod.metadata.name.clone().unwrap_or_default(),
            ip,
            is_host_network: is_host_network(pod),
            has_dns_config: pod.spec.as_ref().is_some_and(|spec| spec.dns_config.is_some()),
            traffic: Traffic::default(),
            denied_ingress: AtomicU64::new(0),
            denied_egress: AtomicU64::new(0),
            warnings: Mutex::default(),
            events: OnceLock::new(),
            udp_host_ports: OnceLock::new(),
        }
    }

    /// Returns the attachment for one of the pod's containers.
    pub(crate) fn attachment(self: &Arc<Self>, server: ServerConfig, grants: Vec<UdpGrant>) -> Attachment {
        let mut attachment = Attachment::with_client(self.clone(), self.node.0.http.clone());
        attachment.server = server;

        if !grants.is_empty() {
            let host_ports = self.udp_host_ports.get().cloned().unwrap_or_default();
            let links = self.node.0.links.subscribe();
            attachment.udp = Some(UdpAccess { grants, host_ports, links, ingress: self.clone() });
        }
        attachment
    }

    /// Describes a host port or a Service that leads to a TCP port of the pod, if there is one.
    pub(crate) fn frontend(&self, port: u16) -> Option<String> {
        self.node.table().frontend(self.ip, port)
    }

    /// Returns the address under which the pod is known: `status.podIP`.
    pub(crate) fn address(&self) -> IpAddr {
        if self.is_host_network { self.node.current_addresses().primary() } else { self.ip.into() }
    }

    /// Returns the kernel's address for a TCP destination of a probe or a hook.
    pub(crate) fn locate(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        let SocketAddr::V4(port) = address else { return Ok(address) };
        if let Some(bound) = self.node.0.engine.locate(Protocol::Tcp, port) {
            return Ok(bound);
        }

        // A listener on all addresses, such as the Service of the pod's predecessors, must not answer for the pod.
        if self.node.table().pods.contains_key(port.ip()) {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((UNUSED_LOOPBACK, port.port()).into()).map_err(|_| Refused::NoListener)?;
        }
        Ok(address)
    }
}

impl Ingress for PodNetwork {
    fn admits(&self, sender: SocketAddr, port: u16) -> bool {
        let table = self.node.table();
        let Some(pod) = table.pods.get(&self.ip) else { return false };
        let result = table.check_ingress(pod, Peer { ip: sender.ip(), pod: None }, Protocol::Udp, port);
        drop(table);

        if let Err(Rejection::Denied(denial)) = &result {
            self.node.report(denial);
        }
        result.is_ok()
    }
}

impl Network for PodNetwork {
    fn is_host_network(&self) -> bool {
        self.is_host_network
    }

    fn route(&self, protocol: Protocol, source_port: u16, destination: SocketAddr) -> Result<Route, Refused> {
        let table = self.node.table();
        // A pod leaves the table only after its containers have stopped.
        let source = table.pods.get(&self.ip).ok_or(Refused::Denied)?;
        let route = table.route(source, protocol, source_port, destination, Instant::now());
        drop(table);
        route.map_err(|rejection| match rejection {
            Rejection::NoEndpoint => Refused::NoListener,
            Rejection::Denied(denial) => {
                self.node.report(&denial);
                Refused::Denied
            }
        })
    }

    fn resolve(&self, name: &str) -> Resolution {
        self.names.resolve(name)
    }

    fn proxy_use(&self, host: &str, port: u16) -> ProxyUse {
        let (is_api_port, is_cluster_ip, is_open) = {
            let table = self.node.table();
            let is_open = table.pods.get(&self.ip).is_some_and(|pod| table.has_open_egress(pod));
            (
                table.config.unauthenticated_api.is_some_and(|api| api.port() == port),
                host.parse().is_ok_and(|ip| table.service_at(ip, false).is_some()),
                is_open,
            )
        };
        // A proxy on the node could reach the unauthenticated port under any name.
        if is_api_port || is_cluster_ip || self.names.is_local(host) {
            return ProxyUse::Never;
        }
        // Proxies accept forms of IP addresses such as `127.1` and `0x7f000001`.
        let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
        let is_name = last_label.starts_with(|first: char| first.is_ascii_alphabetic());
        match (is_name, is_open) {
            (true, true) => ProxyUse::Always,
            // The proxy would connect to another address than the one that the policies have allowed.
            (true, false) if self.has_dns_config => ProxyUse::Never,
            _ => ProxyUse::IfRoutable,
        }
    }

    fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    fn on_serving_http(&self, port: u16) {
        self.node.add_http_port(self.ip, port);
    }

    fn has_private_ports(&self) -> bool {
        self.node.table().config.has_private_pod_ports
    }

    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(event) = warnings.record(&self.uid, self.node.0.clock.now(), reason, message) {
            // The kubelet may have stopped.
            let _ = self.events.get().unwrap_or(&self.node.0.events).send(event);
        }
    }
}
