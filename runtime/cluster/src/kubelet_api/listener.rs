//! The TCP port at which a node without a relay is reached.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use husk_util::idle;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::server::Server;
use super::{FailureLog, KubeletApiConfig, KubeletEndpoint, Publish};
use crate::Backoff;
use crate::backoff::pause;
use crate::inbound::socket;

/// The kubelet's default port.
const DEFAULT_PORT: u16 = 10250;

/// Binds the port, retrying until that succeeds, and serves its connections. Never returns.
pub(super) async fn run(config: &KubeletApiConfig, server: &Arc<Server>, publish: Publish<'_>) {
    let mut failures = FailureLog::default();
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
    let port = config.port.unwrap_or(DEFAULT_PORT);
    let (listener, address) = loop {
        let bound = match bind(config.address, port) {
            // The Node reports its port, so any other serves as well. This lets several agents share a machine.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && config.port.is_none() => bind(config.address, 0),
            bound => bound,
        };
        match bound.and_then(|listener| listener.local_addr().map(|address| (listener, address))) {
            Ok(bound) => break bound,
            Err(error) => failures.report(format!(
                "cannot serve logs and exec to the cluster on port {port}: {error}; set another --address or --port"
            )),
        }
        pause(backoff.next_delay()).await;
    };
    tracing::info!(%address, "serving the kubelet API");
    publish(KubeletEndpoint { relay_address: None, port: address.port() });
    let mut connections = JoinSet::new();
    loop {
        let (stream, from) = idle(socket::accept(&listener)).await;
        while connections.try_join_next().is_some() {}
        connections.spawn(server.clone().serve(Box::new(stream), server.admit(from)));
    }
}

/// Binds one address or, by default, all addresses of the IP versions that the kernel supports.
fn bind(address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let listen = |address: IpAddr| socket::listen(SocketAddr::new(address, port));
    match address {
        Some(address) => listen(address),
        None => listen(Ipv6Addr::UNSPECIFIED.into()).or_else(|error| match error.kind() {
            io::ErrorKind::AddrInUse => Err(error),
            _ => listen(Ipv4Addr::UNSPECIFIED.into()),
        }),
    }
}
