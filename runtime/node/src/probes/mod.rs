//! Execution of probes: exec in the container, HTTP GET, TCP connect and gRPC health check.

mod connection;
mod dial;
mod grpc;
pub(crate) mod http;
mod limiter;
mod localhost;
mod task_scope;
mod tls;
mod url;

use std::net::SocketAddr;
use std::time::Duration;

use husk_core::backoff::GoDuration;
use husk_core::io::ProbeOutcome;
use husk_core::spec::ProbeKind;
use husk_engine::Container as Running;
use k8s_openapi::api::core::v1::{Container, GRPCAction, HTTPGetAction, Probe, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::time::{Instant, timeout, timeout_at};

use self::http::{Caller, GetError};
use crate::container::instance::{ExecFailure, exec};
use crate::net::PodNetwork;

pub(crate) use self::dial::{AddressMap, ConnectionError, Endpoint};
pub(crate) use self::limiter::ProbeLimiter;

/// The outcome of a probe and its output.
pub(crate) type Verdict = (ProbeOutcome, String);

/// The container that a probe or hook targets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    /// The container's definition.
    pub(crate) container: &'a Container,
    /// The running instance.
    pub(crate) running: &'a Running,
    /// The pod's network.
    pub(crate) network: &'a PodNetwork,
    /// The agent's unauthenticated port, to which connections are denied.
    pub(crate) unauthenticated_api: Option<SocketAddr>,
}

impl Target<'_> {
    /// Returns the mapping from the pod's addresses to those that the node connects to.
    pub(crate) fn address_map(&self) -> impl AddressMap {
        |address: SocketAddr| dial::deny_api(self.network.locate(address)?, self.unauthenticated_api)
    }

    /// Returns the endpoint that a handler connects to.
    pub(crate) fn endpoint(&self, host: Option<&str>, port: &IntOrString) -> Result<Endpoint, String> {
        let host =
            host.filter(|host| !host.is_empty()).map_or_else(|| self.network.address().to_string(), str::to_owned);
        Ok(Endpoint { host, port: port_of(port, self.container)? })
    }
}

/// The reason that a probe did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ProbeFailure {
    /// The container is unhealthy.
    Failed(String),
    /// The probe could not be run, so the container's health is unknown.
    NotRun(String),
}

impl From<ConnectionError> for ProbeFailure {
    fn from(error: ConnectionError) -> Self {
        let variant = if error.is_local_failure() { Self::NotRun } else { Self::Failed };
        variant(error.to_string())
    }
}

impl From<GetError> for ProbeFailure {
    fn from(error: GetError) -> Self {
        let variant = match &error {
            GetError::NoAnswer { error, .. } if !error.is_local_failure() => Self::Failed,
            GetError::NoAnswer { .. } | GetError::Unsendable(_) => Self::NotRun,
        };
        variant(error.to_string())
    }
}

/// Runs a probe once. It fails if it takes longer than `limit`.
pub(crate) async fn run(probe: &Probe, kind: ProbeKind, target: Target<'_>, limit: Duration) -> Verdict {
    // A server may open its socket just before the probe connects, or close it just after.
    let before = localhost::probed_port(probe, target);
    let verdict = run_handler(probe, target, limit).await;

    match before.or_else(|| localhost::probed_port(probe, target)) {
        Some(port) => localhost::review(verdict, kind, port, target),
        None => verdict,
    }
}

async fn run_handler(probe: &Probe, target: Target<'_>, limit: Duration) -> Verdict {
    let result = match (&probe.exec, &probe.http_get, &probe.tcp_socket, &probe.grpc) {
        (Some(action), ..) => by_exec(action.command.as_deref().unwrap_or_default(), target, limit).await,
        (_, Some(action), ..) => by_http(action, target, limit).await,
        (.., Some(action), _) => by_tcp(action, target, limit).await,
        (.., Some(action)) => by_grpc(action, target, limit).await,
        (None, None, None, None) => Err(ProbeFailure::NotRun("the probe has no handler".into())),
    };
    match result {
        Ok(warning) if warning.is_empty() => (ProbeOutcome::Success, warning),
        // A success with a warning.
        Ok(warning) => (ProbeOutcome::Warning, warning),
        // Guests share the agent's descriptors, so a healthy one cannot accept a connection or open a file without them.
        Err(ProbeFailure::Failed(message)) => match husk_util::check_descriptors() {
            Ok(()) => (ProbeOutcome::Failure, message),
            Err(error) => (ProbeOutcome::Error, format!("{message}; the agent is short of resources: {error}")),
        },
        Err(ProbeFailure::NotRun(message)) => (ProbeOutcome::Error, message),
    }
}

async fn by_exec(command: &[String], target: Target<'_>, limit: Duration) -> Result<String, ProbeFailure> {
    let command = husk_api::probe_command(target.container, command);
    let command = command.map_err(|error| ProbeFailure::NotRun(error.to_string()))?;
    match timeout(limit, exec(target.running, &command)).await {
        Ok(Ok(())) => Ok(String::new()),
        Ok(Err(failure @ ExecFailure::Failed { .. })) => Err(ProbeFailure::Failed(failure.message())),
        Ok(Err(ExecFailure::NotRun(message) | ExecFailure::Transient(message))) => Err(ProbeFailure::NotRun(message)),
        Err(_) => Err(ProbeFailure::Failed(format!("timed out after {}", GoDuration(limit)))),
    }
}

async fn by_http(action: &HTTPGetAction, target: Target<'_>, limit: Duration) -> Result<String, ProbeFailure> {
    let endpoint = target.endpoint(action.host.as_deref(), &action.port).map_err(ProbeFailure::NotRun)?;
    let deadline = Instant::now() + limit;
    let timeout_message = |doing: &str| {
        let url = http::url(action, &endpoint)?;
        Ok::<_, ProbeFailure>(format!("Get \"{url}\": context deadline exceeded (Client.Timeout {doing})"))
    };
    let Ok(response) = timeout_at(deadline, http::get(action, &endpoint, Caller::Probe, &target.address_map())).await
    else {
        return Err(ProbeFailure::Failed(timeout_message("exceeded while awaiting headers")?));
    };
    let response = response?;
    let status = response.status();
    // Upstream treats a truncated response as a probe error and retries.
    let body = match timeout_at(deadline, response.body()).await {
        Ok(body) => body.map_err(|error| ProbeFailure::NotRun(error.to_string()))?,
        Err(_) => return Err(ProbeFailure::NotRun(timeout_message("or context cancellation while reading body")?)),
    };
    match status {
        200..300 => Ok(String::new()),
        300..400 => Ok(format!("Probe terminated redirects, Response body: {body}")),
        status => Err(ProbeFailure::Failed(format!("HTTP probe failed with statuscode: {status}"))),
    }
}

async fn by_tcp(action: &TCPSocketAction, target: Target<'_>, limit: Duration) -> Result<String, ProbeFailure> {
    let endpoint = target.endpoint(action.host.as_deref(), &action.port).map_err(ProbeFailure::NotRun)?;
    match timeout(limit, dial::dial(&endpoint, &target.address_map())).await {
        Ok(connected) => Ok(connected.map(|_| String::new())?),
        Err(_) => Err(ProbeFailure::Failed(format!("dial tcp {endpoint}: i/o timeout"))),
    }
}

async fn by_grpc(action: &GRPCAction, target: Target<'_>, limit: Duration) -> Result<String, ProbeFailure> {
    let port = IntOrString::Int(action.port);
    let check = grpc::Check {
        service: action.service.as_deref().unwrap_or_default(),
        endpoint: target.endpoint(None, &port).map_err(ProbeFailure::NotRun)?,
        tls: action.mode.as_deref() == Some("TLS"),
    };
    grpc::check(check, &target.address_map(), limit).await.map(|()| String::new())
}

/// Resolves a port number, or the name of one of the container's ports.
fn port_of(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => *number,
        IntOrString::String(name) => match name.parse() {
            Ok(number) => number,
            Err(_) => container
                .ports
                .iter()
                .flatten()
                .find(|port| port.name.as_deref() == Some(name))
                .map(|port| port.container_port)
                .ok_or_else(|| format!("the container has no port named `{name}`"))?,
        },
    };
    let number = u16::try_from(number).ok().filter(|number| *number > 0);
    number.ok_or_else(|| "a port is a number from 1 to 65535".into())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ContainerPort;

    use super::*;

    #[test]
    fn resolves_port_numbers_and_names() {
        let ports = vec![ContainerPort { name: Some("web".into()), container_port: 8080, ..ContainerPort::default() }];
        let container = Container { ports: Some(ports), ..Container::default() };
        let resolve = |port| port_of(&port, &container);
        assert_eq!(resolve(IntOrString::Int(80)), Ok(80));
        assert_eq!(resolve(IntOrString::String("81".into())), Ok(81));
        assert_eq!(resolve(IntOrString::String("web".into())), Ok(8080));
        assert!(resolve(IntOrString::String("ftp".into())).expect_err("unknown").contains("`ftp`"));
        assert!(resolve(IntOrString::Int(70_000)).is_err());
    }
}
