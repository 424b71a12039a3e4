//! Registry settings of the node's configuration.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::process::Puller;
use crate::Reference;

/// Default time without received data after which a pull is aborted.
const DEFAULT_PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether this build supports pulling from registries.
pub const CAN_PULL: bool = cfg!(feature = "pull");

/// Settings for one registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RegistryConfig {
    /// Host of the registry, with the port unless it is the default, such as `registry.example.com:5000`. Required.
    pub host: String,
    /// Whether to use plain HTTP. An attacker on the network can then read user names and passwords, but cannot modify
    /// an image that is pinned by digest. Default: `false`.
    #[serde(default)]
    pub insecure: bool,
    /// PEM file with the CA certificates that verify the registry. Default: the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// The registries of a node and the settings for pulling from them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registries {
    /// `husk.registries`: explicitly configured registries. They take precedence over built-in aliases such as
    /// `busybox`.
    pub known: Vec<RegistryConfig>,
    /// `husk.registryCredentials`: a credentials file in the format that `docker login` writes.
    pub credentials: Option<PathBuf>,
    /// `husk.imagePullProgressTimeout`: time without received data after which a pull is aborted.
    pub patience: Duration,
    /// `serializeImagePulls` and `maxParallelImagePulls`: maximum number of parallel pulls, or `None` for no limit.
    pub parallel: Option<NonZeroU32>,
    /// The program that pulls. With `None`, a thread of this process pulls without a memory limit.
    pub puller: Option<Puller>,
}

impl Default for Registries {
    fn default() -> Self {
        Self {
            known: Vec::new(),
            credentials: None,
            patience: DEFAULT_PROGRESS_TIMEOUT,
            parallel: NonZeroU32::new(1),
            puller: None,
        }
    }
}

impl Registries {
    /// Returns the settings of a registry, or the defaults if it is not configured.
    pub(crate) fn config_for(&self, host: &str) -> RegistryConfig {
        let known = self.known.iter().find(|registry| registry.host == host).cloned();
        known.unwrap_or_else(|| RegistryConfig { host: host.to_owned(), ..RegistryConfig::default() })
    }

    /// Returns whether the registry is explicitly configured.
    pub(crate) fn is_configured(&self, host: &str) -> bool {
        self.known.iter().any(|registry| registry.host == host)
    }

    /// Validates the settings and returns one message per invalid field.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (n, registry) in self.known.iter().enumerate() {
            let (field, host) = (format!("husk.registries[{n}]"), &registry.host);
            // A valid host is one that parses as the registry part of an image name, and not as a path under the
            // default registry.
            let named = format!("{host}/name").parse::<Reference>();
            if !named.is_ok_and(|reference| reference.registry() == host) {
                let remedy = "use a host with an optional port, such as registry.example.com:5000";
                problems.push(format!("{field}.host: `{host}` is not a valid registry: {remedy}"));
            }
            if self.known[..n].iter().any(|before| before.host == *host) {
                problems.push(format!("{field}.host: `{host}` is listed twice"));
            }
            if registry.insecure && registry.ca_file.is_some() {
                problems.push(format!("{field}.caFile: cannot be used with `insecure: true`; remove one of them"));
            }
        }
        if self.patience < Duration::from_secs(1) {
            problems.push("husk.imagePullProgressTimeout: must be at least 1s".into());
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(host: &str) -> RegistryConfig {
        RegistryConfig { host: host.into(), ..RegistryConfig::default() }
    }

    #[test]
    fn registry_hosts_are_validated() {
        for (host, is_valid) in [
            ("registry.example.com", true),
            ("localhost:5000", true),
            ("localhost", true),
            ("docker.io", true),
            ("[::1]:5000", true),
            ("", false),
            ("registry", false),
            ("https://registry.example.com", false),
            ("registry.example.com/team", false),
            ("registry.example.com:http", false),
            ("a b.c", false),
        ] {
            let registries = Registries { known: vec![registry(host)], ..Registries::default() };
            assert_eq!(registries.problems().is_empty(), is_valid, "{host}: {:?}", registries.problems());
        }
    }

    #[test]
    fn contradictory_settings_are_rejected() {
        let with = |known: Vec<RegistryConfig>| Registries { known, ..Registries::default() }.problems();
        assert!(
            with(vec![registry("a.b"), registry("a.b")])[0].contains("husk.registries[1].host: `a.b` is listed twice")
        );
        let both = RegistryConfig { insecure: true, ca_file: Some("ca.pem".into()), ..registry("a.b") };
        assert!(with(vec![both])[0].contains("husk.registries[0].caFile"));
        let zero_timeout = Registries { patience: Duration::ZERO, ..Registries::default() };
        assert!(zero_timeout.problems()[0].contains("husk.imagePullProgressTimeout"));
    }

    #[test]
    fn unlisted_registry_uses_defaults() {
        let insecure = RegistryConfig { insecure: true, ..registry("localhost:5000") };
        let registries = Registries { known: vec![insecure.clone()], ..Registries::default() };
        assert_eq!(registries.config_for("localhost:5000"), insecure);
        assert!(registries.is_configured("localhost:5000") && !registries.is_configured("localhost:5001"));
        assert_eq!(registries.config_for("ghcr.io"), registry("ghcr.io"));
    }
}
