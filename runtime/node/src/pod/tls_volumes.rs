//! Reads the credentials for `husk.dev/tls` from a pod's volumes.

use std::io;
use std::sync::{Arc, Weak};

use husk_engine::{TlsDestination, TlsVolume};
use k8s_openapi::api::core::v1::Pod;

use super::sandbox::Sandbox;
use crate::net::tls::{DeclarationError, destinations_with};

/// Returns a pod's destinations, which read their credentials from the volumes of `sandbox`.
pub(crate) fn destinations(pod: &Pod, sandbox: &Weak<Sandbox>) -> Result<Vec<TlsDestination>, DeclarationError> {
    destinations_with(pod, &|name| Arc::new(PodVolume { name, sandbox: sandbox.clone() }))
}

#[derive(Debug)]
struct PodVolume {
    name: String,
    /// A connection that is still closing must not keep the pod's address allocated.
    sandbox: Weak<Sandbox>,
}

impl TlsVolume for PodVolume {
    fn name(&self) -> &str {
        &self.name
    }

    fn read(&self, file: &str) -> io::Result<String> {
        let sandbox = self.sandbox.upgrade().ok_or_else(|| io::Error::other("the pod has terminated"))?;
        let bytes = sandbox.volumes.read(&self.name, file)?;
        Ok(husk_util::pem::normalize(&bytes))
    }
}
