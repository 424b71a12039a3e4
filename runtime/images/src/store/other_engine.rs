//! Prepares the store for a system update that changes the engine.
//!
//! An image can hold code for several engines, and each agent uses only its own. Adding code therefore changes no pod,
//! and the previous system still finds its code after a rollback.

use std::fs;

use husk_engine::Metering;

use super::ImageStore;
use crate::code::{AcceptedCode, metering_name, runs_under};
use crate::error::{StoreError, io_error_at};
use crate::index::Record;
use crate::staging::Staging;
use crate::{Digest, files, lease};

impl ImageStore {
    /// Returns the names of the images that a run-only binary with `engine` could not start, among those that belong to
    /// a bundle or are in use.
    pub fn images_without_code(&self, engine: &str, metering: Metering) -> Result<Vec<String>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        let is_needed = |digest: &Digest| {
            index.bundles.values().any(|bundle| bundle.images.contains(digest))
                || lease::is_held(&self.leases(), *digest)
        };
        let lacking = index.images.iter().filter(|(_, record)| !has_code(record, engine, metering_name(metering)));
        let name = |digest: &Digest| index.names(*digest).into_iter().next().unwrap_or_else(|| digest.to_string());
        Ok(lacking.map(|(digest, _)| digest).filter(|digest| is_needed(digest)).map(name).collect())
    }

    /// Adds trusted code, whose blobs are in `staging`, to the images that have other code for the same modules.
    pub(crate) fn add_code(&self, staging: &Staging, code: &[AcceptedCode]) -> Result<(), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        for new in code {
            let (staged, stored) = (staging.blob(new.blob), self.blob(new.blob));
            // Several images of a bundle can share a module.
            if staged.exists() {
                fs::rename(&staged, &stored).map_err(io_error_at(&stored))?;
            }
            let size = fs::metadata(&stored).map_err(io_error_at(&stored))?.len();
            index.images.values_mut().for_each(|record| add_to_record(record, new, size));
        }
        files::sync_dir(&self.blobs()).map_err(io_error_at(&self.blobs()))?;
        index.save(self.folder())?;
        self.sweep(&index);
        Ok(())
    }
}

/// Returns whether every module of an image has matching code. The modules are those for which it has any code.
fn has_code(record: &Record, engine: &str, metering: &str) -> bool {
    let matching =
        || record.code.iter().filter(move |code| code.engine == engine && runs_under(&code.metering, metering));
    let is_covered = |known: &AcceptedCode| matching().any(|code| code.module == known.module);
    record.signed_by.is_some() && !record.code.is_empty() && record.code.iter().all(is_covered)
}

fn add_to_record(record: &mut Record, new: &AcceptedCode, size: u64) {
    let of_module = || record.code.iter().filter(|code| code.module == new.module);
    if of_module().next().is_some()
        && !of_module().any(|code| code.engine == new.engine && code.metering == new.metering)
    {
        record.code.push(new.clone());
        record.blobs.push(new.blob);
        record.bytes += size;
    }
}
