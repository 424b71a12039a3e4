//! The settings for reaching registries that cannot change while the agent runs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use husk_util::Uplink;

use crate::Reference;

/// Whether the credential helpers of a Docker config are run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Helpers {
    /// They are reported as unsupported. An agent starts no program that a file names.
    #[default]
    Ignored,
    /// They are run, as for a user's own command.
    Run,
}

/// The uplink, mirrors and client certificates of pulls.
#[derive(Clone, Debug, Default)]
pub struct RegistryAccess {
    /// `husk.registryMirrors`: a host with an optional path, by the registry that it mirrors.
    pub mirrors: BTreeMap<String, String>,
    /// `husk.registryClientCertificates`: a PEM file with a certificate and its key, by registry.
    pub client_certificates: BTreeMap<String, PathBuf>,
    /// The way to other machines.
    pub uplink: Uplink,
    /// `husk.fuelCounter`, which selects the code that a pull downloads.
    pub fuel_counter: husk_engine::FuelCounter,
}

impl RegistryAccess {
    /// Returns the name of an image at the mirror of its registry, if there is one.
    pub(super) fn mirrored(&self, image: &Reference) -> Option<Reference> {
        let mirror = self.mirrors.get(image.registry())?.trim_end_matches('/');
        format!("{mirror}{}", image.to_string().strip_prefix(image.registry())?).parse().ok()
    }

    /// Returns a message for each invalid entry.
    pub fn problems(&self) -> Vec<String> {
        let has_own_host = |text: &str| {
            let host = text.split('/').next().unwrap_or_default();
            format!("{}/name", text.trim_end_matches('/'))
                .parse::<Reference>()
                .is_ok_and(|name| name.registry() == host)
        };
        let is_host = |text: &str| has_own_host(text) && !text.contains('/');

        let mirrors = self.mirrors.iter().filter(|(registry, mirror)| !is_host(registry) || !has_own_host(mirror));
        let mirrors = mirrors.map(|(registry, _)| {
            format!("husk.registryMirrors: `{registry}` is not valid; write it like `docker.io: cache.example/hub`")
        });
        let certificates = self.client_certificates.keys().filter(|registry| !is_host(registry)).map(|registry| {
            format!("husk.registryClientCertificates: `{registry}` is not a host with an optional port")
        });
        mirrors.chain(certificates).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_mirror(registry: &str, mirror: &str) -> RegistryAccess {
        RegistryAccess { mirrors: [(registry.into(), mirror.into())].into(), ..RegistryAccess::default() }
    }

    #[test]
    fn mirror_keeps_the_path_and_the_tag() {
        let access = with_mirror("docker.io", "cache.example:5000/hub/");
        let mirrored = |name: &str| access.mirrored(&name.parse().expect("a name")).map(|name| name.to_string());
        assert_eq!(mirrored("app:1").as_deref(), Some("cache.example:5000/hub/library/app:1"));
        assert_eq!(mirrored("other.example/app:1"), None);
        assert!(access.problems().is_empty());
    }

    #[test]
    fn invalid_mirrors_are_named() {
        for (registry, mirror) in
            [("docker.io", "https://a.example"), ("docker.io", "cache"), ("a.example/b", "c.example")]
        {
            assert_eq!(with_mirror(registry, mirror).problems().len(), 1, "{registry}: {mirror}");
        }
    }
}
