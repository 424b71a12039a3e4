//! Deprecated items that programs written against a release still use.

use std::path::{Path, PathBuf};

use crate::ImageTable;
use crate::bundle::{BuildOptions, Bundle, BundleError, Plan, build_with_options};

#[doc(hidden)]
#[deprecated(note = "use `build_with_options`")]
pub fn build_with_images(plan: Plan<'_>, added: &[String], to: &Path) -> Result<Bundle, BundleError> {
    build_with_options(plan, &BuildOptions { added, ..BuildOptions::default() }, to)
}

#[doc(hidden)]
#[deprecated(note = "use `build_with_options`")]
pub fn build_with_version(
    plan: Plan<'_>,
    added: &[String],
    version: Option<&semver::Version>,
    to: &Path,
) -> Result<Bundle, BundleError> {
    build_with_options(plan, &BuildOptions { added, version, ..BuildOptions::default() }, to)
}

impl ImageTable {
    #[doc(hidden)]
    #[deprecated(note = "use `resolve`, which returns a typed error")]
    pub fn file(&self, image: &str, base: &Path) -> Result<PathBuf, String> {
        self.resolve(image, base).map_err(|error| error.to_string())
    }
}
