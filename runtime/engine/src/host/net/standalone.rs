//! The network of a container that was created without an `Attachment`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{Egress, LookupError, Network, Protocol, ProxyUse, Refused, Resolution, Route, Traffic};

/// A network with a fixed host list and one egress policy.
#[derive(Debug)]
pub(crate) struct Standalone {
    hosts: Vec<(String, Ipv4Addr)>,
    egress: Egress,
    traffic: Traffic,
}

impl Standalone {
    pub(crate) fn new(hosts: Vec<(String, Ipv4Addr)>, egress: Egress) -> Self {
        Self { hosts, egress, traffic: Traffic::default() }
    }
}

impl Network for Standalone {
    fn is_host_network(&self) -> bool {
        false
    }

    fn route(&self, _: Protocol, _: u16, destination: SocketAddr) -> Result<Route, Refused> {
        match (destination, self.egress) {
            (SocketAddr::V4(pod), _) if pod.ip().is_loopback() => Ok(Route::Pod(pod)),
            (_, Egress::Allow) => Ok(Route::Host(destination)),
            (_, Egress::Deny) => Err(Refused::Denied),
        }
    }

    fn resolve(&self, name: &str) -> Resolution {
        let is_match = |host: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
        match (self.hosts.iter().find(|(host, _)| is_match(host)), self.egress) {
            (Some((_, ip)), _) => Resolution::Ready(Ok(vec![IpAddr::V4(*ip)])),
            (None, Egress::Deny) => Resolution::Ready(Err(LookupError::NotFound)),
            (None, Egress::Allow) => {
                let name = name.to_owned();
                Resolution::Pending(Box::pin(async move {
                    let found = tokio::net::lookup_host((name, 0)).await.map_err(|_| LookupError::NotFound)?;
                    Ok(found.map(|address| address.ip()).collect())
                }))
            }
        }
    }

    fn proxy_use(&self, _: &str, _: u16) -> ProxyUse {
        ProxyUse::Never
    }

    fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>) {
        tracing::debug!("{reason}: {message}");
    }
}
