//! Replay protection: a node rejects a bundle that is older than the last one of the same name.
//!
//! The version is an annotation of the bundle's index, so the signature covers it.

use std::path::Path;

use semver::Version;

use super::error::BundleError;
use super::read::Bundle;
use crate::layout::Layout;

/// Index annotation that holds the bundle's version.
pub(super) const VERSION: &str = "dev.husk.bundle.version";

impl Bundle {
    /// Returns the version of the bundle, if it was built with one.
    pub fn version(&self) -> Option<&Version> {
        self.header.version.as_ref()
    }

    /// Fails if the bundle is older than `installed`. A bundle without a version is older than any with one.
    pub(super) fn check_not_older(&self, installed: Option<&Version>) -> Result<(), BundleError> {
        let Some(installed) = installed else { return Ok(()) };
        if self.version().is_some_and(|version| version.cmp_precedence(installed).is_ge()) {
            return Ok(());
        }
        Err(BundleError::Older {
            path: self.path().into(),
            version: self.version().map_or_else(|| "no version".to_owned(), |version| format!("version {version}")),
            installed: installed.to_string(),
        })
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

#[cfg(test)]
mod tests {
    use husk_engine::Metering;

    use super::*;
    use crate::ImageTable;
    use crate::bundle::{BuildOptions, ForNode, Plan, Trust, build_with_options, installed_versions, remove, take};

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
            build_with_options(
                plan,
                &BuildOptions { added, version: version.as_ref(), ..BuildOptions::default() },
                &bundle,
            )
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
