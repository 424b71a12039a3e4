//! Image garbage collection. When the disk fills, removes images that no pod or bundle uses, least recently used first.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::disk::Disk;
use crate::error::{StoreError, io_error_at, is_full};
use crate::store::{ImageStore, StoredImage};
use crate::{files, partials};

/// Result of a garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// Digests of the removed images.
    pub removed: Vec<Digest>,
    /// Number of bytes freed.
    pub freed: u64,
    /// Number of bytes that could not be freed because the remaining images are in use or too young.
    pub missing: u64,
}

impl ImageStore {
    /// Removes images according to the disk thresholds and the maximum age. Images that are in use are kept, as are
    /// those in `wanted`, the image names that pods refer to.
    pub fn collect(&self, config: &ImagesConfig, wanted: &BTreeSet<String>) -> Result<Collected, StoreError> {
        if !self.folder().exists() {
            return Ok(Collected::default());
        }
        let disk = Disk::from_path(self.folder()).map_err(io_error_at(self.folder()))?;
        self.collect_on(disk, config, wanted)
    }

    /// Removes all unused images.
    pub fn prune(&self) -> Result<Collected, StoreError> {
        let unused: Vec<Digest> = self.list()?.iter().filter(|image| !image.in_use).map(|image| image.digest).collect();
        let (removed, freed) = self.remove_unused(&unused)?;
        Ok(Collected { removed, freed: freed + partials::sweep(&self.partials(), true), missing: 0 })
    }

    /// Removes all unused images if `error` was caused by a full disk. Returns whether space was freed, so that a retry
    /// is worthwhile.
    pub(crate) fn prune_if_disk_full(&self, error: &StoreError) -> bool {
        matches!(error, StoreError::Io { source, .. } if is_full(source))
            && self.release_copies_if_short() + self.prune().map_or(0, |collected| collected.freed) > 0
    }

    fn release_copies_if_short(&self) -> u64 {
        Disk::from_path(self.folder()).map_or(0, |disk| self.release_copies(disk))
    }

    /// Removes all unused images that have reached the minimum age, regardless of disk usage.
    pub(crate) fn collect_all(
        &self,
        config: &ImagesConfig,
        wanted: &BTreeSet<String>,
    ) -> Result<Collected, StoreError> {
        let mut collected = Collected::default();
        if self.folder().exists() {
            collected.freed += self.release_copies_if_short() + partials::sweep(&self.partials(), true);
            let mut unused = self.unused(wanted)?;
            unused.retain(|image| is_old_enough(image, config));
            self.remove_all(unused, u64::MAX, &mut collected)?;
        }
        Ok(collected)
    }

    /// Returns the images that are neither in use nor named in `wanted`, least recently used first.
    fn unused(&self, wanted: &BTreeSet<String>) -> Result<Vec<StoredImage>, StoreError> {
        let mut unused = self.list()?;
        let wanted = self.digests(wanted.iter().filter_map(|name| name.parse().ok()))?;
        unused.retain(|image| !image.in_use && !wanted.contains(&image.digest));
        unused.sort_by_key(|image| (image.last_used.unwrap_or(image.imported), image.imported));
        Ok(unused)
    }

    /// Runs garbage collection for the given disk usage.
    pub(crate) fn collect_on(
        &self,
        disk: Disk,
        config: &ImagesConfig,
        wanted: &BTreeSet<String>,
    ) -> Result<Collected, StoreError> {
        let now = SystemTime::now();
        let mut unused = self.unused(wanted)?;
        let mut collected = Collected::default();
        if !config.maximum_age.is_zero() {
            let (old, rest) = unused.into_iter().partition(|image| idle_time(image, now) > config.maximum_age);
            unused = rest;
            self.remove_all(old, u64::MAX, &mut collected)?;
        }
        if disk.excess(config) > collected.freed {
            collected.freed += self.release_copies(disk);
        }
        let excess = disk.excess(config).saturating_sub(collected.freed);
        if excess > 0 {
            unused.retain(|image| is_old_enough(image, config));
            let freed = self.remove_all(unused, excess, &mut collected)?;
            collected.missing = excess.saturating_sub(freed);
        }
        Ok(collected)
    }

    /// Removes images in order until the given number of bytes is freed. Returns the bytes freed.
    fn remove_all(
        &self,
        images: Vec<StoredImage>,
        bytes_to_free: u64,
        collected: &mut Collected,
    ) -> Result<u64, StoreError> {
        let mut total = 0;
        for image in images {
            if total >= bytes_to_free {
                break;
            }
            let (removed, freed) = self.remove_unused(&[image.digest])?;
            total += freed;
            collected.freed += freed;
            collected.removed.extend(removed);
        }
        Ok(total)
    }
}

impl Disk {
    /// Returns the number of bytes to free, computed as in the kubelet: none below the high threshold, otherwise enough
    /// to reach the low one.
    fn excess(self, config: &ImagesConfig) -> u64 {
        let Self { capacity, available } = self;
        if capacity == 0 {
            return 0;
        }
        let share = |percent: u8| u128::from(capacity) * u128::from(percent.min(100)) / 100;
        let used_percent = 100 - u128::from(available.min(capacity)) * 100 / u128::from(capacity);
        if used_percent < u128::from(config.high_threshold_percent) {
            return 0;
        }
        let target_free = share(100 - config.low_threshold_percent.min(100));
        u64::try_from(target_free.saturating_sub(u128::from(available))).unwrap_or(u64::MAX)
    }
}

fn is_old_enough(image: &StoredImage, config: &ImagesConfig) -> bool {
    files::age(image.imported) >= config.minimum_age
}

/// Returns the time since the image was last used, or imported if it was never used. Returns zero if the clock was set
/// back, because a node that boots without the time must not lose its images while it has room for them.
fn idle_time(image: &StoredImage, now: SystemTime) -> Duration {
    now.duration_since(image.last_used.unwrap_or(image.imported)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_threshold_triggers_collection_down_to_low() {
        let config = ImagesConfig::default();
        for (available, excess) in [(1000, 0), (200, 0), (160, 0), (159, 41), (150, 50), (100, 100), (0, 200)] {
            assert_eq!(Disk { capacity: 1000, available }.excess(&config), excess, "{available}");
        }
        assert_eq!(Disk { capacity: 0, available: 0 }.excess(&config), 0);
        let whole = Disk { capacity: u64::MAX, available: 0 };
        assert!(whole.excess(&config) > u64::MAX / 10);
    }
}
