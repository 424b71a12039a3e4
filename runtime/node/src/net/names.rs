//! The names of the cluster domain, as the Kubernetes DNS specification defines them (NET-04).

use std::net::{IpAddr, Ipv4Addr};

use super::CLUSTER_DOMAIN;
use super::service::Stage;
use super::table::Table;

/// The records of a name in the cluster domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// The name's addresses. The list is empty if the name does not exist.
    Addresses(Vec<IpAddr>),
    /// The target of an ExternalName Service.
    Alias(String),
}

/// Returns the labels before the cluster domain, or `None` for a name outside it. The name must be in lower case,
/// without a trailing dot.
pub(super) fn in_cluster_domain(name: &str) -> Option<&str> {
    name.strip_suffix(CLUSTER_DOMAIN)?.strip_suffix('.')
}

impl Table {
    /// Returns the records of a name, given by its labels before the cluster domain. `for_replica` is set if a pod of a
    /// joined cluster looks it up.
    pub(super) fn record(&self, relative_name: &str, for_replica: bool) -> Record {
        let labels: Vec<&str> = relative_name.split('.').collect();
        let (host, name, namespace) = match labels[..] {
            [name, namespace, "svc"] => (None, name, namespace),
            [host, name, namespace, "svc"] => (Some(host), name, namespace),
            [dashed, _, "pod"] => {
                let ip = dashed.replace('-', ".").parse::<Ipv4Addr>();
                return Record::Addresses(ip.into_iter().map(IpAddr::V4).collect());
            }
            _ => return Record::Addresses(Vec::new()),
        };
        let Some(service) = self.service_named(namespace, name, for_replica) else {
            return Record::Addresses(Vec::new());
        };
        match (host, &service.external_name, service.cluster_ip) {
            (None, Some(target), _) => return Record::Alias(target.clone()),
            (None, None, Some(ip)) => return Record::Addresses(vec![ip]),
            _ => {}
        }
        let pods = self.published_pods(service).map(|pod| {
            let hostname = pod.dns_name.as_ref().filter(|(_, subdomain)| subdomain == name);
            (self.address_of(pod), hostname.map(|(hostname, _)| hostname))
        });
        let is_named = |ip: IpAddr, hostname: Option<&String>| match (host, hostname) {
            (None, _) => true,
            (Some(host), Some(hostname)) => host == hostname,
            (Some(host), None) => host == ip.to_string().replace(['.', ':'], "-"),
        };
        let mut addresses: Vec<_> = pods.filter(|(ip, hostname)| is_named(*ip, *hostname)).map(|(ip, _)| ip).collect();
        if addresses.is_empty() {
            self.record_remote_use(service);
            let listed = service.listed.iter().filter(|listed| listed.stage == Stage::Ready);
            let listed = listed.filter(|listed| is_named(listed.ip, listed.hostname.as_ref()));
            addresses.extend(listed.map(|listed| listed.ip));
        }
        addresses.sort();
        addresses.dedup();
        Record::Addresses(addresses)
    }
}
