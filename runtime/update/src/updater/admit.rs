//! The checks that decide from its header whether an update is acceptable.

use super::Updater;
use crate::{Error, Header, Release};

/// Maximum number of images that an error lists.
const MAX_LISTED_IMAGES: usize = 5;

impl Updater<'_> {
    /// Returns the header at the start of `file` if the update is acceptable.
    pub(super) fn admit(&self, file: &[u8], allow_downgrade: bool) -> Result<Header, Error> {
        let header = Header::verify(file, &|key| self.host.trusts(key))?;
        let (manifest, update, running, slot) =
            (&header.manifest, header.release(), self.release, self.slots.running());
        if update.board != running.board {
            return Err(Error::WrongBoard { update: update.board.clone(), running: running.board.clone() });
        }
        if update.version.cmp_precedence(&running.version).is_lt() && !allow_downgrade {
            return Err(Error::Older { update: update.version.clone(), running: running.version.clone() });
        }
        if update == running && self.holds(slot, &manifest.image)? {
            return Err(Error::AlreadyRunning(running.version.clone()));
        }
        let capacity = self.slots.capacity(slot.other());
        if manifest.image.size > capacity {
            return Err(Error::TooLarge { size: manifest.image.size, capacity });
        }
        self.check_data_format(update)?;
        // The code in the update's bundles can be checked only after the download.
        if manifest.bundles.is_empty() {
            self.check_code(update)?;
        }
        if let Some(base) = &manifest.base
            && !self.holds(slot, &base.image)?
        {
            return Err(Error::WrongBase(base.version.clone()));
        }
        Ok(header)
    }

    /// Checks that `update` can read the data that the running system writes.
    pub(super) fn check_data_format(&self, update: &Release) -> Result<(), Error> {
        match update.data_format < self.release.data_format {
            true => Err(Error::OlderDataFormat(update.version.clone())),
            false => Ok(()),
        }
    }

    /// Checks that `update` can run every needed image that the running system can.
    pub(super) fn check_code(&self, update: &Release) -> Result<(), Error> {
        let running = self.release;
        if update.compiler || (!running.compiler && update.engine == running.engine) {
            return Ok(());
        }
        let mut images = self.host.images_without_code(&update.engine)?;
        if !running.compiler {
            let unrunnable = self.host.images_without_code(&running.engine)?;
            images.retain(|image| !unrunnable.contains(image));
        }
        if images.is_empty() {
            return Ok(());
        }
        if images.len() > MAX_LISTED_IMAGES {
            let more = images.split_off(MAX_LISTED_IMAGES).len();
            images.push(format!("and {more} more"));
        }
        Err(Error::MissingCode { engine: update.engine.clone(), images: images.join(", ") })
    }
}
