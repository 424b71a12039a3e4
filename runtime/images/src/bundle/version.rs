//! Replay protection: a node rejects a bundle that is older than the last one of the same name.
//!
//! Bundles are ordered by their version, and then by their signing time. Both are annotations of the bundle's index, so
//! the signatures cover them, and the node's own clock plays no part.

use std::cmp::Ordering;
use std::path::Path;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use semver::Version;

use super::error::BundleError;
use super::read::Bundle;
use super::trust::{Signed, Trust};
use crate::index::{Index, SignatureRecord};
use crate::layout::Layout;

/// Index annotation that holds the bundle's version.
pub(super) const VERSION: &str = "dev.husk.bundle.version";
/// Index annotation that holds the bundle's signing time, in RFC 3339.
pub const SIGNED_AT: &str = "dev.husk.bundle.signed-at";

impl Bundle {
    /// Returns the version of the bundle, if it was built with one.
    pub fn version(&self) -> Option<&Version> {
        self.header.version.as_ref()
    }

    /// Returns the signing time of the bundle, if it has one.
    pub fn signed_at(&self) -> Option<Timestamp> {
        self.header.signed_at
    }

    /// Fails if the bundle is older than the last one of its name. A missing version or time is older than any other.
    pub(super) fn check_not_older(&self, index: &Index, signed: &Signed, trust: &Trust) -> Result<(), BundleError> {
        // The signer of a bundle that Husk 0.6.0 has removed is unknown. Any bundle with a time was signed later.
        let unknown = SignatureRecord { signed_at: None, trusted: self.signed_at().is_none() };
        let last = index.last_signature(self.name()).unwrap_or(unknown);

        // A bundle that the node would no longer accept must not block one that it does.
        if signed.key().is_some() && !last.trusted && !trust.is_opted_out() {
            return Ok(());
        }

        let installed = index.bundle_versions.get(self.name());
        let order = match (self.version(), installed) {
            (Some(version), Some(installed)) => version.cmp_precedence(installed),
            (version, installed) => version.cmp(&installed),
        };

        match (order, installed, last.signed_at.map(|time| time.0)) {
            (Ordering::Less, Some(installed), _) => Err(BundleError::Older {
                path: self.path().into(),
                version: self.version().map_or_else(|| "no version".to_owned(), |version| format!("version {version}")),
                installed: installed.to_string(),
            }),
            // A node that accepts unsigned bundles cannot order them.
            (Ordering::Equal, _, Some(installed)) if *signed != Signed::Not && self.signed_at() < Some(installed) => {
                Err(BundleError::SignedEarlier { path: self.path().into(), signed_at: self.signed_at(), installed })
            }
            _ => Ok(()),
        }
    }
}

impl Index {
    /// Returns the signature of the last imported bundle of a name, if it is known.
    pub(super) fn last_signature(&self, name: &str) -> Option<SignatureRecord> {
        let installed = self.bundles.get(name);
        let derived = installed.map(|bundle| SignatureRecord { signed_at: None, trusted: bundle.signed_by.is_some() });
        self.bundle_signatures.get(name).cloned().or(derived)
    }

    /// Makes `bundle` the one that the next bundle of its name is compared with.
    pub(super) fn record_release(&mut self, bundle: &Bundle, signed: &Signed) {
        let name = bundle.name();
        self.bundle_versions.remove(name);
        self.bundle_versions.extend(bundle.version().map(|version| (name.to_owned(), version.clone())));

        let signature =
            SignatureRecord { signed_at: bundle.signed_at().map(MicroTime), trusted: signed.key().is_some() };
        self.bundle_signatures.insert(name.to_owned(), signature);
    }
}

/// Parses the version in the index of the bundle at `path`.
pub(super) fn read(layout: &Layout, path: &Path) -> Result<Option<Version>, BundleError> {
    let parse = |text: &String| {
        Version::parse(text).map_err(|error| {
            BundleError::refused(path, format!("{VERSION} is not a semantic version ({error}): build the bundle again"))
        })
    };
    layout.index().annotations.get(VERSION).map(parse).transpose()
}

/// Parses the signing time in the index of a bundle.
pub(super) fn read_signed_at(layout: &Layout) -> Result<Option<Timestamp>, BundleError> {
    let time = layout.index().annotations.get(SIGNED_AT).map(|text| text.parse()).transpose();
    time.map_err(|_| BundleError::refused(layout.path(), format!("{SIGNED_AT} is not a time: build the bundle again")))
}

#[cfg(test)]
mod tests {
    use husk_engine::Metering;

    use super::*;
    use crate::ImageTable;
    use crate::bundle::{BuildOptions, ForNode, Plan, Trust, build, installed_versions, remove, take};

    #[test]
    fn older_bundle_needs_permission() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (module, bundle, data) = (dir.path().join("app.wasm"), dir.path().join("a.tar"), dir.path().join("data"));
        std::fs::write(&module, wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module"))
            .expect("written");
        let images = ImageTable::new([("app".to_owned(), module)]);
        let import = |name: &str, version: &str, allow_downgrade: bool| {
            let plan = Plan {
                name,
                pods: Vec::new(),
                images: &images,
                targets: &[],
                metering: Metering::Fuel,
                compile: &|_, _, _| Ok(Vec::new()),
            };
            let added = &["app:1".to_owned()];
            let version = Version::parse(version).ok();
            build(plan, &BuildOptions { added, version: version.as_ref(), ..BuildOptions::default() }, &bundle)
                .expect("a bundle");
            let trust = Trust::default().allow_downgrade(allow_downgrade);
            take(&bundle, &data, &trust, &ForNode::default()).map(drop).map_err(|error| error.to_string())
        };
        for version in ["", "1.9.0", "1.10.0", "1.10.0"] {
            assert_eq!(import("edge", version, false), Ok(()), "{version}");
        }
        assert!(remove("edge", &data).expect("removed"));
        for (version, expected) in [("1.9.0", "has version 1.9.0"), ("1.10.0-rc.1", "rc.1"), ("", "has no version")] {
            let error = import("edge", version, false).expect_err(version);
            assert!(error.contains(expected) && error.contains("has imported version 1.10.0"), "{error}");
        }
        assert_eq!(import("other", "0.1.0", false), Ok(()));
        assert_eq!(import("edge", "1.0.0", true), Ok(()));
        assert_eq!(installed_versions(&data).expect("versions")["edge"], Version::new(1, 0, 0));
        assert_eq!((import("edge", "", true), import("edge", "", false)), (Ok(()), Ok(())));
    }
}
