//! Writes a downloaded update to the slot that is not running.

use std::io::{self, BufReader, Read as _};

use flate2::read::DeflateDecoder;

use super::Updater;
use crate::delta::Patched;
use crate::header::Blob;
use crate::range::{BUFFER_SIZE, at_most};
use crate::record::{State, System};
use crate::{Error, Header, Phase, Slot};

/// Name of the temporary copy of one of the update's bundles.
const BUNDLE: &str = "bundle.tar";
/// Number of bytes after which the slot is synced. This limits the dirty pages, for which the pods' writes would wait.
const SYNC_INTERVAL: u64 = 4 << 20;

impl Updater<'_> {
    /// Marks the update as staged if the other slot already holds it, and returns whether it does.
    pub(super) fn reuse_slot(&self, header: &Header) -> Result<bool, Error> {
        let (mut record, slot, image) = (self.load_idle()?, self.slots.running().other(), &header.manifest.image);
        let recorded = record.system_mut(slot).as_mut().filter(|system| system.image.as_ref() == Some(image));
        let Some(system) = recorded else { return Ok(false) };
        // The same image may come with bundles that its earlier file lacked.
        let has_new_bundles = !header.manifest.bundles.is_empty() && system.file != Some(header.into());
        if has_new_bundles || self.check_code(header.release()).is_err() || !self.holds(slot, image)? {
            return Ok(false);
        }
        self.end_fallback()?;
        (system.release, system.file) = (header.release().clone(), Some(header.into()));
        record.set_state(slot, &header.release().version, State::Staged);
        record.save(self.files)?;
        self.discard_download().map(|()| true)
    }

    /// Verifies the download of an admitted update, and writes its image. The slot is not touched if that check fails.
    pub(super) fn stage(&self, header: &Header) -> Result<(), Error> {
        let (release, image, slot) = (header.release(), &header.manifest.image, self.slots.running().other());
        self.publish_progress(header, Phase::Staging, 0, image.size);
        self.verify_download(header)?;
        for (part, _) in header.bundles() {
            let added = self.copy_bundle(part).and_then(|()| self.host.add_code(BUNDLE, &release.engine));
            let removed = self.files.remove(BUNDLE).map_err(Error::io(BUNDLE));
            // No later attempt can use the download.
            if matches!(added, Err(Error::Invalid(_))) {
                self.discard_download()?;
            }
            added.and(removed)?;
        }
        self.check_code(release)?;

        let mut record = self.load_idle()?;
        self.end_fallback()?;
        *record.system_mut(slot) = None;
        record.attempt = None;
        record.save(self.files)?;
        self.write_image(header, slot).map_err(Error::io(format!("cannot write the update to slot {slot}")))?;
        if !self.holds(slot, image)? {
            return Err(Error::Io(format!("slot {slot} does not contain the data that was written; replace the card")));
        }
        let (image, file) = (Some(image.clone()), Some(header.into()));
        *record.system_mut(slot) =
            Some(System { release: release.clone(), image, was_committed: false, trials: 0, file });
        record.set_state(slot, &release.version, State::Staged);
        record.save(self.files)?;
        self.discard_download()
    }

    /// Compares the download with its signed digests, and discards it if it is corrupt.
    fn verify_download(&self, header: &Header) -> Result<(), Error> {
        let (size, expected) = (self.download_size()?, header.file_size());
        if size < expected {
            return Err(Error::Truncated { size, expected });
        }
        for (part, blob) in [(header.payload(), &header.manifest.payload)].into_iter().chain(header.bundles()) {
            let found = Blob::from_reader(&mut self.read_download(part));
            if found.map_err(Error::io("cannot read the downloaded update"))? != *blob {
                self.discard_download()?;
                return Err(Error::Corrupt);
            }
        }
        Ok(())
    }

    fn copy_bundle(&self, part: std::ops::Range<u64>) -> Result<(), Error> {
        let (mut reader, mut buffer) = (self.read_download(part), vec![0; BUFFER_SIZE]);
        let mut copy = || -> io::Result<()> {
            self.files.remove(BUNDLE)?;
            loop {
                match reader.read(&mut buffer)? {
                    0 => return Ok(()),
                    length => self.files.append(BUNDLE, &buffer[..length])?,
                }
            }
        };
        copy().map_err(Error::io("cannot unpack a bundle of the update"))
    }

    fn write_image(&self, header: &Header, slot: Slot) -> io::Result<()> {
        let (manifest, running) = (&header.manifest, self.slots.running());
        let (size, base_size) = (manifest.image.size, manifest.base.as_ref().map_or(0, |base| base.image.size));
        let read_base = |offset: u64, buffer: &mut [u8]| self.slots.read_at(running, offset, buffer);
        let instructions = BufReader::new(DeflateDecoder::new(self.read_download(header.payload())));
        let mut image = Patched::new(instructions, size, &read_base, base_size);
        let (mut written, mut buffer) = (0, vec![0; BUFFER_SIZE]);
        while written < size {
            let chunk = &mut buffer[..at_most(size - written, BUFFER_SIZE)];
            image.read_exact(chunk)?;
            self.slots.write_at(slot, written, chunk)?;
            written += chunk.len() as u64;
            if written == size || written.is_multiple_of(SYNC_INTERVAL) {
                self.slots.sync(slot)?;
                self.publish_progress(header, Phase::Staging, written, size);
            }
        }
        Ok(())
    }
}
