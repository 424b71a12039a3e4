//! The settings of a container that serves `wasi:http`, and the Services that miss its ports.

use std::net::SocketAddrV4;
use std::num::NonZeroU32;

use husk_engine::net::{Protocol, ServerConfig};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::node::{NodeNetwork, ServiceProblem};
use super::pod_info::{port_number, protocol};

/// The pod annotation for the number of requests that each container handles at the same time.
const CONCURRENCY: &str = "husk.dev/http-concurrency";
/// The pod annotation for the number of requests that one instance handles in succession.
const REQUESTS_PER_INSTANCE: &str = "husk.dev/http-requests-per-instance";
/// Maximum concurrency. Each instance reserves gigabytes of address space.
const MAX_CONCURRENCY: u32 = 1024;

/// Returns a container's server settings. The error is a message for the user.
pub(crate) fn config(pod: &Pod, container: &Container) -> Result<ServerConfig, String> {
    let annotation = |name: &str, max: u32| {
        let Some(text) = pod.metadata.annotations.as_ref().and_then(|all| all.get(name)) else { return Ok(None) };
        let number = text.parse::<NonZeroU32>().ok().filter(|number| number.get() <= max);
        number
            .map(Some)
            .ok_or_else(|| format!("annotation {name}: {text:?} is not valid; use a number from 1 to {max}"))
    };
    let defaults = ServerConfig::default();
    let mut config = ServerConfig {
        concurrency: annotation(CONCURRENCY, MAX_CONCURRENCY)?.unwrap_or(defaults.concurrency),
        requests_per_instance: annotation(REQUESTS_PER_INSTANCE, u32::MAX)?.unwrap_or(defaults.requests_per_instance),
        ..defaults
    };
    let tcp = container.ports.iter().flatten().filter(|port| protocol(port.protocol.as_deref()) == Some(Protocol::Tcp));
    let mut ports: Vec<u16> = tcp.filter_map(|port| port_number(port.container_port)).collect();
    ports.sort_unstable();
    ports.dedup();
    if !ports.is_empty() {
        config.ports = ports;
    }
    Ok(config)
}

/// Returns the Service ports that lead to a pod with a `wasi:http` handler, but to none of that pod's ports.
pub(super) fn unserved_targets(network: &NodeNetwork) -> Vec<ServiceProblem> {
    let table = network.table();
    let mut problems = Vec::new();

    for served in &table.http_ports {
        let Some(pod) = table.pods.get(served.ip()) else { continue };
        // The port may belong to another container of the pod.
        let exists = |number: u16| {
            let address = SocketAddrV4::new(pod.ip, number);
            pod.ports.iter().any(|port| (port.protocol, port.number) == (Protocol::Tcp, number))
                || table.http_ports.contains(&address)
                || network.0.engine.locate(Protocol::Tcp, address).is_some()
        };

        let services = table.services.values();
        let selecting = services.filter(|service| service.external_name.is_none() && service.members.contains(&pod.ip));
        for (service, port) in selecting.flat_map(|service| service.ports.iter().map(move |port| (service, port))) {
            if port.protocol != Protocol::Tcp || pod.port(Protocol::Tcp, &port.target).is_some_and(exists) {
                continue;
            }

            let target = match &port.target {
                IntOrString::Int(number) => number.to_string(),
                IntOrString::String(name) => name.clone(),
            };
            let message = format!(
                "targetPort {target} is not a port of a selected pod, which serves HTTP on port {}; change targetPort, or \
                 add it to the container's ports",
                served.port()
            );
            let (namespace, name, _) = service.key.clone();
            let problem =
                ServiceProblem { namespace, name, uid: service.uid.clone(), message, reason: "TargetPortNotServed" };
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
    }
    problems
}
