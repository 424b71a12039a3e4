//! Records in the image index which files of the watched bundle directory have been imported.
//!
//! A file is imported once, so a bundle that was replaced or removed does not return while its file stays in the
//! directory.

use std::path::Path;

use super::compare::Effect;
use super::error::BundleError;
use super::import::{Installer, TakenBundle};
use super::read::BundleHeader;
use super::trust::{Signed, Trust};
use crate::index::{Index, Waiting};
use crate::proof::Proof;
use crate::{Digest, ImageStore, StoreError};

impl Installer<'_> {
    /// Imports the bundle at `path` and records the file.
    ///
    /// Returns `None` if the file was imported before or the same bundle is installed. An installed bundle is imported
    /// again if its signature has become trusted.
    pub fn import_once(
        &self,
        path: &Path,
        header: &BundleHeader,
        trust: &Trust,
    ) -> Result<Option<(TakenBundle, Effect)>, BundleError> {
        let store = ImageStore::of(self.data_dir);
        let index = store.snapshot()?;
        let installed = index.bundles.get(&header.name).filter(|installed| installed.digest == header.digest);
        if installed.is_some_and(|it| it.signed_by.is_some() && index.lacks_proof(&it.images)) {
            // An earlier release has imported the bundle. After an error, the next scan tries again.
            let _ = store.change(|index| {
                index.add_proof(Proof::from_header(header));
                Ok(())
            });
        }

        // After a restore, a signed bundle may have images whose signatures the node could not verify.
        let is_unsigned = |image: &Digest| index.images.get(image).is_some_and(|record| record.signed_by.is_none());
        let became_trusted = installed.is_some_and(|installed| {
            installed.signed_by.is_none_or(|key| !trust.knows(key)) || installed.images.iter().any(is_unsigned)
        }) && matches!(trust.check_header(header), Ok(Signed::By(_)));
        if !became_trusted && index.inbox.get(&file_name(path)) == Some(&header.digest) {
            return Ok(None);
        }
        let record = |index: &mut Index, digest| {
            index.inbox.insert(file_name(path), digest);
        };
        if installed.is_some() && !became_trusted {
            store.change(|index| {
                record(index, header.digest);
                Ok(())
            })?;
            return Ok(None);
        }
        self.import_with(path, trust, &record).map(Some)
    }
}

/// Removes the records of a file, so that it is imported again if it returns.
pub fn forget(data_dir: &Path, path: &Path) -> Result<(), StoreError> {
    let name = file_name(path);
    change(data_dir, &|index| {
        index.inbox.remove(&name);
        index.inbox_waiting.remove(&name);
    })
}

/// Records a file as done without importing it.
pub fn give_up(data_dir: &Path, path: &Path, digest: Digest) -> Result<(), StoreError> {
    let name = file_name(path);
    change(data_dir, &|index| {
        index.inbox.insert(name.clone(), digest);
        index.inbox_waiting.remove(&name);
    })
}

/// Returns the record of a file that was rejected.
pub fn waiting(data_dir: &Path, path: &Path) -> Result<Option<Waiting>, StoreError> {
    Ok(ImageStore::of(data_dir).snapshot()?.inbox_waiting.get(&file_name(path)).cloned())
}

/// Sets or removes that record.
pub fn set_waiting(data_dir: &Path, path: &Path, waiting: Option<&Waiting>) -> Result<(), StoreError> {
    change(data_dir, &|index| match waiting {
        Some(waiting) => drop(index.inbox_waiting.insert(file_name(path), waiting.clone())),
        None => drop(index.inbox_waiting.remove(&file_name(path))),
    })
}

/// Edits the index. It takes the store's lock, which a backup holds for long, only if that has an effect.
fn change(data_dir: &Path, edit: &dyn Fn(&mut Index)) -> Result<(), StoreError> {
    let store = ImageStore::of(data_dir);
    let before = store.snapshot()?;
    let mut after = Index::clone(&before);
    edit(&mut after);
    if after == *before {
        return Ok(());
    }

    store.change(|index| {
        edit(index);
        Ok(())
    })
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
