//! The settings of a container that serves `wasi:http`.

use std::num::NonZeroU32;

use husk_engine::net::{Protocol, ServerConfig};
use k8s_openapi::api::core::v1::{Container, Pod};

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
    let mut config = ServerConfig::default();
    config.concurrency = annotation(CONCURRENCY, MAX_CONCURRENCY)?.unwrap_or(config.concurrency);
    config.requests_per_instance = annotation(REQUESTS_PER_INSTANCE, u32::MAX)?.unwrap_or(config.requests_per_instance);
    let tcp = container.ports.iter().flatten().filter(|port| protocol(port.protocol.as_deref()) == Some(Protocol::Tcp));
    let mut ports: Vec<u16> = tcp.filter_map(|port| port_number(port.container_port)).collect();
    ports.sort_unstable();
    ports.dedup();
    if !ports.is_empty() {
        config.ports = ports;
    }
    Ok(config)
}
