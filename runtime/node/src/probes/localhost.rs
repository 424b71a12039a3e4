//! Probes of a port that the guest has bound to localhost only.
//!
//! The node can connect to such a port, but no client outside the pod can. Under the kubelet, every probe of it fails. Here
//! only readiness does, and only if the port has such clients, because pods of earlier releases rely on the other probes.

use std::net::SocketAddrV4;

use husk_core::io::ProbeOutcome;
use husk_core::spec::ProbeKind;
use k8s_openapi::api::core::v1::Probe;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Target, Verdict};

const REMEDY: &str = "listen on 0.0.0.0 or [::]";

/// Returns the port of the pod to which a probe connects, if it is bound to localhost only.
pub(super) fn probed_port(probe: &Probe, target: Target<'_>) -> Option<u16> {
    let (host, port) = match (&probe.http_get, &probe.tcp_socket, &probe.grpc) {
        (Some(action), ..) => (action.host.as_deref(), action.port.clone()),
        (_, Some(action), _) => (action.host.as_deref(), action.port.clone()),
        (.., action) => (None, IntOrString::Int(action.as_ref()?.port)),
    };
    let endpoint =
        target.endpoint(host, &port).ok().filter(|endpoint| endpoint.host.parse() == Ok(target.network.address()))?;

    target.running.is_localhost_only(SocketAddrV4::new(target.network.ip, endpoint.port)).then_some(endpoint.port)
}

/// Corrects the verdict of a probe of a port that is bound to localhost only.
pub(super) fn review(verdict: Verdict, kind: ProbeKind, port: u16, target: Target<'_>) -> Verdict {
    let cause = format!("TCP port {port} listens on localhost only");

    // On the host network, the probe has connected to the node's address as any client would.
    if !target.network.address().is_loopback() {
        return match verdict {
            (ProbeOutcome::Failure, message) => (ProbeOutcome::Failure, format!("{message}: {cause}; {REMEDY}")),
            verdict => verdict,
        };
    }

    if kind == ProbeKind::Readiness
        && let Some(frontend) = target.network.frontend(port)
    {
        return (ProbeOutcome::Failure, format!("{cause}, so {frontend} cannot reach it; {REMEDY}"));
    }

    // An event for every probe would exhaust the pod's rate limit, and hide its other events.
    let message = format!("{} probe warning: {cause}, so other pods cannot reach it; {REMEDY}", kind.as_str());
    target.running.warn_once("ProbeWarning", message);
    verdict
}
