//! Deprecated items that programs written against a release still use.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::{Gates, Hostname, RawObject, k8s};

#[doc(hidden)]
#[deprecated(note = "use `pod_hostname`, which returns a typed error")]
pub fn hostname(pod: &k8s::Pod, cluster_domain: &str) -> Result<Hostname, String> {
    crate::pod_hostname(pod, cluster_domain).map_err(|error| error.to_string())
}

#[doc(hidden)]
#[deprecated(note = "use `parse_settings`, which returns a typed error")]
pub fn settings<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
    crate::parse_settings(text).map_err(|error| error.to_string())
}

#[doc(hidden)]
#[deprecated(note = "use `parse_json`, which returns a typed error")]
pub fn json_of_json(bytes: &[u8]) -> Result<RawObject, String> {
    crate::parse_json(bytes).map_err(|error| error.to_string())
}

#[doc(hidden)]
#[deprecated(note = "renamed to `WallClockEpoch`")]
pub use crate::WallClockEpoch as Wall;

#[doc(hidden)]
#[deprecated(note = "renamed to `DecodeError`")]
pub type Misfit = crate::DecodeError;

impl Gates {
    #[doc(hidden)]
    #[deprecated(note = "use `with_overrides`, which returns a typed error")]
    pub fn configured(overrides: &BTreeMap<String, bool>) -> Result<(Self, Vec<String>), String> {
        Self::with_overrides(overrides).map_err(|error| error.to_string())
    }
}
