//! The hostname of a pod (META-01).

use k8s_openapi::api::core::v1 as k8s;

use husk_core::names::{is_dns_label, is_dns_subdomain};

/// Maximum length of a hostname.
const MAX_LENGTH: usize = 63;

/// Hostname and domain of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hostname {
    /// The name that `hostname` prints.
    pub name: String,
    /// `SUBDOMAIN.NAMESPACE.svc.CLUSTER-DOMAIN`; empty without `subdomain`.
    pub domain: String,
}

/// Reason why a pod has no valid hostname. A retry cannot help, because the cause is in the pod's spec.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostnameError {
    /// `spec.hostnameOverride` has this invalid value.
    #[error("spec.hostnameOverride: {0:?} is not a DNS subdomain")]
    InvalidOverride(String),
    /// `spec.hostname` or `spec.subdomain` is invalid.
    #[error("spec.{field}: {value:?} is not a DNS label")]
    InvalidLabel {
        /// Name of the field.
        field: &'static str,
        /// Its value.
        value: String,
    },
    /// Nothing is left of this name after truncation.
    #[error("hostname {0:?} is empty when cut to {MAX_LENGTH} characters")]
    Empty(String),
}

/// Returns the hostname of a pod: `hostnameOverride`, else `hostname`, else the pod name, truncated to 63 characters.
pub fn pod_hostname(pod: &k8s::Pod, cluster_domain: &str) -> Result<Hostname, HostnameError> {
    let written = |field: &Option<String>| field.clone().filter(|text| !text.is_empty());
    let spec = pod.spec.as_ref();
    if let Some(name) = spec.and_then(|spec| spec.hostname_override.clone()) {
        return match is_dns_subdomain(&name) {
            true => Ok(Hostname { name: truncate(&name)?, domain: String::new() }),
            false => Err(HostnameError::InvalidOverride(name)),
        };
    }
    let label = |field: &'static str, text: String| match is_dns_label(&text) {
        true => Ok(text),
        false => Err(HostnameError::InvalidLabel { field, value: text }),
    };
    let name = match spec.and_then(|spec| written(&spec.hostname)) {
        Some(name) => label("hostname", name)?,
        None => pod.metadata.name.clone().unwrap_or_default(),
    };
    let name = truncate(&name)?;
    let domain = match spec.and_then(|spec| written(&spec.subdomain)) {
        Some(subdomain) => {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            format!("{}.{namespace}.svc.{cluster_domain}", label("subdomain", subdomain)?)
        }
        None => String::new(),
    };
    Ok(Hostname { name, domain })
}

fn truncate(name: &str) -> Result<String, HostnameError> {
    let Some(start) = name.get(..MAX_LENGTH).filter(|_| name.len() > MAX_LENGTH) else { return Ok(name.to_owned()) };
    match start.trim_end_matches(['-', '.']) {
        "" => Err(HostnameError::Empty(name.to_owned())),
        cut => Ok(cut.to_owned()),
    }
}
