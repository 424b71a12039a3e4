//! Lists, switches and removes the bundles that are installed on a node.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::compare::Effect;
use super::error::BundleError;
use super::import::Installer;
use super::objects::Contents;
use super::pods::ForNode;
use super::pods_file::{ImportLock, PodsFile, notify_agent};
use super::status::{Release, SavedStatus};
use super::trust::Trust;
use crate::error::is_full;
use crate::index::{BundleRecord, Index};
use crate::request::{Order, Request};
use crate::{Digest, ImageStore, StoreError};

/// A bundle that is installed on a node.
#[derive(Clone, Debug)]
pub struct InstalledBundle {
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    /// Time of the import.
    pub imported: SystemTime,
    /// Number of images in the bundle.
    pub images: usize,
    /// ID of the trusted key that signed the bundle.
    pub signed_by: Option<Digest>,
}

/// Returns the bundles installed on a node, sorted by name.
pub fn installed(data_dir: &Path) -> Result<Vec<InstalledBundle>, BundleError> {
    let known = ImageStore::of(data_dir).bundles()?;
    let to_installed = |(name, record): (String, BundleRecord)| InstalledBundle {
        name,
        digest: record.digest,
        imported: UNIX_EPOCH + Duration::from_secs(record.imported),
        images: record.images.len(),
        signed_by: record.signed_by,
    };
    Ok(known.into_iter().map(to_installed).collect())
}

/// Returns the version of the last imported bundle of each name, if it had one. Removed bundles are included.
pub fn installed_versions(data_dir: &Path) -> Result<BTreeMap<String, semver::Version>, BundleError> {
    Ok(ImageStore::of(data_dir).bundle_versions()?)
}

/// Removes a bundle, which terminates its pods. Its images stay until disk space is needed. Returns `false` if there is
/// no such bundle.
pub fn remove(name: &str, data_dir: &Path) -> Result<bool, BundleError> {
    Ok(Installer::new(data_dir, &ForNode::default()).remove(name, &Trust::default())?.is_some())
}

impl Installer<'_> {
    /// Records the operator's command about a bundle, and returns its release. Returns `None` if there is no such bundle.
    ///
    /// # Errors
    /// Fails if `status` shows no release to roll back to, if `trust` requires a signature that the bundle lacks, or if
    /// the store cannot be written.
    pub fn request(
        &self,
        name: &str,
        order: Order,
        status: &SavedStatus,
        trust: &Trust,
    ) -> Result<Option<Release>, BundleError> {
        let find = || Ok::<_, StoreError>(status.installed(self.data_dir)?.into_iter().find(|it| it.name == name));
        if find()?.is_none() {
            return Ok(None);
        }

        let _lock = ImportLock::take(self.data_dir)?;
        let Some(release) = find()? else { return Ok(None) };
        if trust.is_signed_only() && !release.signed_by.is_some_and(|key| trust.knows(key)) {
            return Err(BundleError::NotSigned { path: name.into() });
        }

        let obstacle = match (order, release.request.order) {
            (Order::RollBack, Order::Stage) => {
                Some("its latest release is only staged: switch to it, or import the one that you want")
            }
            (Order::RollBack, Order::Run) if release.previous.is_none() => {
                Some("the node reports no release to return to: import one with --allow-downgrade")
            }
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            return Err(BundleError::refused(Path::new(name), obstacle));
        }

        ImageStore::of(self.data_dir).change(|index| {
            if let Some(record) = index.bundles.get_mut(name) {
                record.request = Request { number: record.request.number.wrapping_add(1), order };
            }
            Ok(())
        })?;

        notify_agent(self.data_dir);
        Ok(find()?)
    }

    /// Removes a bundle, and returns the effect. Returns `None` if there is no such bundle.
    ///
    /// # Errors
    /// Fails if `trust` requires a signature that the bundle lacks, or if the store cannot be written.
    pub fn remove(&self, name: &str, trust: &Trust) -> Result<Option<Effect>, BundleError> {
        let store = ImageStore::of(self.data_dir);
        if !store.bundles()?.contains_key(name) {
            return Ok(None);
        }

        let _lock = ImportLock::take(self.data_dir)?;
        self.settle()?;
        let index = store.snapshot()?;
        let Some(record) = index.bundles.get(name) else { return Ok(None) };
        if trust.is_signed_only() && !record.signed_by.is_some_and(|key| trust.knows(key)) {
            return Err(BundleError::NotSigned { path: name.into() });
        }

        let effect = self.compare(&index, name, &Contents::default()).effect;
        let file = PodsFile::new(self.data_dir, name);
        let forget = || {
            store.change(|index| {
                let signature = index.last_signature(name);
                index.bundle_signatures.extend(signature.map(|signature| (name.to_owned(), signature)));
                index.replace_bundle(name, None);
                Ok(())
            })
        };

        match file.prepare(None).and_then(|()| forget()) {
            // The manifests may be the only space that can be freed.
            Err(StoreError::Io { source, .. }) if is_full(&source) => file.commit(false).and_then(|()| forget())?,
            result => result.and_then(|()| file.commit(false))?,
        }

        notify_agent(self.data_dir);
        Ok(Some(effect))
    }
}

impl Index {
    /// Replaces or removes the record of a bundle, and returns the previous one. A tag that the bundle gives up returns
    /// to another bundle that has it.
    pub(super) fn replace_bundle(&mut self, name: &str, record: Option<BundleRecord>) -> Option<BundleRecord> {
        let before = self.bundles.remove(name);
        self.bundles.extend(record.map(|record| (name.to_owned(), record)));

        for (tag, image) in before.iter().flat_map(|before| before.names.iter().flatten()) {
            let users =
                self.bundles.values().filter_map(|bundle| Some((bundle.imported, *bundle.names.as_ref()?.get(tag)?)));
            let users = Vec::from_iter(users.filter(|(_, image)| self.images.contains_key(image)));

            let is_given_up = self.references.get(tag) == Some(image) && users.iter().all(|(_, used)| used != image);
            if let Some((_, latest)) = users.iter().max().filter(|_| is_given_up) {
                self.references.insert(tag.clone(), *latest);
            }
        }
        before
    }
}
