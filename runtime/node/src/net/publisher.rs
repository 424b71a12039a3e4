//! The node's listeners for host ports and Services (NET-02, NET-03).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use husk_engine::UdpHostPort;
use husk_engine::net::{Dispatch, Published, Selected};
use husk_util::SmallMap;

use super::node::{NodeNetwork, ServiceProblem};
use super::pod::PodNetwork;
use super::routing::Rejection;
use super::table::{Exposure, Table, Target};

/// The listeners of all Services.
pub(crate) struct Publisher {
    network: NodeNetwork,
    listeners: SmallMap<Exposure, Published>,
}

impl Publisher {
    pub(crate) fn new(network: NodeNetwork) -> Self {
        Self { network, listeners: SmallMap::default() }
    }

    /// Opens and closes the listeners of the Services that have changed or have a problem. A Service without endpoints
    /// has none, so that the kernel refuses its clients.
    pub(crate) fn reconcile(&mut self) {
        let mut changed = std::mem::take(&mut self.network.table_mut().changed);
        for problem in self.network.0.problems.borrow().iter() {
            for is_replica in [false, true] {
                changed.insert((problem.namespace.clone(), problem.name.clone(), is_replica), ());
            }
        }

        let mut wanted = SmallMap::default();
        let table = self.network.table();
        for service in changed.keys().filter_map(|key| table.services.get(key)) {
            for (exposure, port) in Table::service_exposures(service) {
                if !table.pod_endpoints(service, port).is_empty() {
                    wanted.insert(exposure, (service.key.0.clone(), service.key.1.clone(), service.uid.clone()));
                }
            }
        }
        drop(table);

        self.listeners.retain(|exposure, _| match &exposure.target {
            Target::Service { key, .. } if changed.contains_key(key) => wanted.contains_key(exposure),
            Target::Service { .. } | Target::Pod(_) => true,
        });

        let mut problems = super::server::unserved_targets(&self.network);
        for (exposure, (namespace, name, uid)) in wanted {
            if !self.listeners.contains_key(&exposure) {
                match listen(&self.network, &exposure) {
                    Ok(listener) => drop(self.listeners.insert(exposure, listener)),
                    Err(message) => {
                        problems.push(ServiceProblem { namespace, name, uid, message, reason: ServiceProblem::REASON })
                    }
                }
            }
        }
        self.network.0.problems.send_if_modified(|known| std::mem::replace(known, problems.clone()) != problems);
    }

    /// Returns whether a Service has a problem, which must be checked again.
    pub(crate) fn has_problems(&self) -> bool {
        !self.network.0.problems.borrow().is_empty()
    }

    /// Opens the host ports of a pod. The error is a message for an event.
    pub(crate) fn open_host_ports(&self, pod: &PodNetwork) -> Result<Vec<Published>, String> {
        let exposures: Vec<_> =
            self.network.table().pods.get(&pod.ip).into_iter().flat_map(|pod| pod.exposures()).collect();
        let listeners = exposures.iter().map(|each| listen(&self.network, each)).collect::<Result<Vec<_>, _>>()?;

        let udp = exposures.iter().zip(&listeners).filter_map(|(exposure, listener)| match exposure.target {
            Target::Pod(target) if exposure.is_udp => {
                Some(UdpHostPort::new(listener, exposure.ip, exposure.port, target.port()))
            }
            _ => None,
        });
        pod.udp_host_ports.get_or_init(|| udp.collect());
        Ok(listeners)
    }
}

fn listen(network: &NodeNetwork, exposure: &Exposure) -> Result<Published, String> {
    let (protocol, Exposure { ip, port, .. }) = (exposure.protocol(), exposure);
    let dispatch = Arc::new(Dispatcher { network: network.clone(), exposure: exposure.clone() });
    network.0.engine.publish(protocol, *ip, *port, dispatch).map_err(|error| {
        let cause = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "the port is in use; stop the process that holds it, or choose another port".into()
            }
            io::ErrorKind::PermissionDenied => {
                "the agent lacks CAP_NET_BIND_SERVICE; use a port from 1024 up, or grant the capability".into()
            }
            _ => error.to_string(),
        };
        let address = ip.map_or("the node".into(), |ip| ip.to_string());
        format!("cannot listen on {protocol} port {port} of {address}: {cause}")
    })
}

struct Dispatcher {
    network: NodeNetwork,
    exposure: Exposure,
}

impl Dispatch for Dispatcher {
    fn select(&self, client: SocketAddr) -> Option<Selected> {
        let selected = self.network.table().dispatch(&self.exposure, client, Instant::now());
        match selected {
            Ok(address) => Some(Selected { address, network: self.network.pod(*address.ip())? }),
            Err(Rejection::NoEndpoint) => None,
            Err(Rejection::Denied(denial)) => {
                self.network.report(&denial);
                None
            }
        }
    }
}
