//! The annotation `husk.dev/tls`, with which a pod declares the servers to which the node speaks TLS for it.
//!
//! It names volumes instead of Secrets, because a cluster lets a node read only the Secrets in its pods' specs.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use husk_engine::{TlsCredentials, TlsDestination, TlsVolume};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::ServerName;

pub(crate) const ANNOTATION: &str = husk_api::TLS_ANNOTATION;
/// The environment variable in which a guest finds the destinations, so that it can refuse to run without TLS.
const VARIABLE: &str = "HUSK_TLS";
/// Maximum number of destinations of a pod.
const MAX_DESTINATIONS: usize = 32;
/// Maximum number of ALPN protocols of a destination.
const MAX_PROTOCOLS: usize = 8;

type OpenVolume<'a> = &'a dyn Fn(String) -> Arc<dyn TlsVolume>;

/// The reason why the annotation is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeclarationError {
    #[error("{0}; write a list such as [{{host: broker.example.com, port: 8883, volume: tls}}]")]
    Syntax(#[from] husk_api::SettingsError),
    #[error("it has {0} destinations; list 1 to {MAX_DESTINATIONS}")]
    Count(usize),
    #[error("{0:?} is not a valid host; write a name or an IP address, without a scheme, port or wildcard")]
    Host(String),
    #[error("the pod has no volume {0:?}; add it to spec.volumes")]
    UnknownVolume(String),
    #[error("{0} has no volume; name the volume with ca.crt, or set `ca: node` to trust the node's roots")]
    NoCa(String),
    #[error("{0} is listed twice; remove one entry")]
    Repeated(String),
    #[error("port {0} is both a TLS port and in plainPorts; remove it from plainPorts")]
    PlainPort(u16),
    #[error("alpn of {0} is invalid; list up to {MAX_PROTOCOLS} protocols of 1 to 255 bytes each")]
    Alpn(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Declaration {
    host: String,
    port: NonZeroU16,
    volume: Option<String>,
    #[serde(default)]
    ca: Ca,
    #[serde(default)]
    plain_ports: Vec<u16>,
    #[serde(default)]
    alpn: Vec<String>,
}

/// The source of the trusted certificates.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Ca {
    #[default]
    Volume,
    Node,
}

/// Returns a pod's destinations. `volume` opens a volume by its name.
pub(crate) fn destinations_with(pod: &Pod, volume: OpenVolume<'_>) -> Result<Vec<TlsDestination>, DeclarationError> {
    let Some(text) = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)) else {
        return Ok(Vec::new());
    };

    let declarations: Vec<Declaration> = husk_api::parse_settings(text)?;
    if !(1..=MAX_DESTINATIONS).contains(&declarations.len()) {
        return Err(DeclarationError::Count(declarations.len()));
    }

    let all = declarations.into_iter().map(|each| each.resolve(pod, volume)).collect::<Result<Vec<_>, _>>()?;
    for (index, destination) in all.iter().enumerate() {
        if all[..index].iter().any(|other| other.host == destination.host && other.port == destination.port) {
            return Err(DeclarationError::Repeated(authority(destination)));
        }
        if all.iter().any(|other| other.plain_ports.contains(&destination.port)) {
            return Err(DeclarationError::PlainPort(destination.port));
        }
    }
    Ok(all)
}

/// Lists the destinations in a container's environment, if there are any.
pub(crate) fn add_variable(env: &mut Vec<(String, String)>, destinations: &[TlsDestination]) {
    if !destinations.is_empty() {
        env.retain(|(name, _)| name != VARIABLE);
        env.push((VARIABLE.to_owned(), destinations.iter().map(authority).collect::<Vec<_>>().join(",")));
    }
}

fn authority(destination: &TlsDestination) -> String {
    match &destination.host {
        ServerName::IpAddress(ip) => SocketAddr::new((*ip).into(), destination.port).to_string(),
        name => format!("{}:{}", name.to_str(), destination.port),
    }
}

impl Declaration {
    fn resolve(self, pod: &Pod, open: OpenVolume<'_>) -> Result<TlsDestination, DeclarationError> {
        let host = match self.host.parse::<IpAddr>() {
            Ok(ip) => ip.to_canonical().into(),
            Err(_) => ServerName::try_from(self.host.trim_end_matches('.').to_ascii_lowercase())
                .map_err(|_| DeclarationError::Host(self.host.clone()))?,
        };

        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        if let Some(name) = &self.volume
            && !volumes.any(|volume| volume.name == *name)
        {
            return Err(DeclarationError::UnknownVolume(name.clone()));
        }

        if self.alpn.len() > MAX_PROTOCOLS || self.alpn.iter().any(|name| !(1..=255).contains(&name.len())) {
            return Err(DeclarationError::Alpn(self.host));
        }
        let alpn = self.alpn.into_iter().map(String::into_bytes).collect();

        let volume = self.volume.map(open);
        let credentials = match self.ca {
            Ca::Volume => TlsCredentials::Volume(volume.ok_or(DeclarationError::NoCa(self.host))?),
            Ca::Node => TlsCredentials::NodeRoots(volume),
        };
        Ok(TlsDestination { host, port: self.port.get(), plain_ports: self.plain_ports, alpn, credentials })
    }
}
