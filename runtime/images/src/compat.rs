//! Deprecated items that programs written against a release still use.

use std::path::{Path, PathBuf};

use crate::ImageTable;

impl ImageTable {
    #[doc(hidden)]
    #[deprecated(note = "use `resolve`, which returns a typed error")]
    pub fn file(&self, image: &str, base: &Path) -> Result<PathBuf, String> {
        self.resolve(image, base).map_err(|error| error.to_string())
    }
}
