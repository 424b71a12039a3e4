//! Preparation of `rename` and `link`. Both paths are resolved and checked before anything is copied.

use rustix::io::{Errno, Result};

use super::check_exists;
use crate::host::fs::copy_up::{Caller, Content};
use crate::host::fs::entry::Entry;
use crate::host::fs::intent::{At, Intent, New, Place};
use crate::host::fs::walk::{Found, Slash, View};

impl View {
    /// Returns the source and the destination of a rename, or `None` if both are the same entry of the image.
    pub(in crate::host::fs) fn prepare_rename(
        &self,
        from: &At,
        to: &At,
        caller: &Caller,
    ) -> Result<Option<[Place; 2]>> {
        let from = self.resolve(from, Intent::RenameFrom)?;
        let to = self.resolve(to, Intent::RenameTo)?;
        let has_slash = from.slash == Slash::Trailing || to.slash == Slash::Trailing;
        let (Found::Entry(from), Found::Entry(to)) = (from.found, to.found) else { return Err(Errno::BUSY) };

        self.check_writable(&from.parent)?;
        self.check_writable(&to.parent)?;
        if !from.exists() {
            return Err(Errno::NOENT);
        }
        if has_slash && !from.is_directory() {
            return Err(Errno::NOTDIR);
        }

        // The kernel makes the remaining checks, but does not see the image.
        if from.lower.is_some() || to.lower.is_some() {
            if is_within(&to, &from) && is_within(&from, &to) {
                return Ok(None);
            }
            self.check_rename_in_image(&from, &to)?;
        }

        let from = self.detach_from_image(&from, caller)?;
        // A new file covers that of the image, which stays visible if the rename fails.
        let to = if to.is_directory() { self.detach_from_image(&to, caller) } else { self.upper_place(&to) }?;
        Ok(Some([from, to]))
    }

    fn check_rename_in_image(&self, from: &Entry, to: &Entry) -> Result<()> {
        if is_within(to, from) {
            return Err(Errno::INVAL);
        }
        if is_within(from, to) {
            return Err(Errno::NOTEMPTY);
        }
        if to.exists() && from.is_directory() != to.is_directory() {
            return Err(if to.is_directory() { Errno::ISDIR } else { Errno::NOTDIR });
        }
        if from.is_image_directory() {
            return Err(Errno::XDEV);
        }
        self.check_empty_in_image(to)
    }

    /// Leaves an entry only in the upper layer. That has all that is visible, even if the operation then fails.
    fn detach_from_image(&self, entry: &Entry, caller: &Caller) -> Result<Place> {
        let place = self.change(entry, Content::Copy, caller)?;
        if entry.lower.is_some() {
            self.hide(entry);
        }
        Ok(place)
    }

    /// Returns the original and the new name of a hard link.
    pub(in crate::host::fs) fn prepare_link(&self, from: &At, to: &At, caller: &Caller) -> Result<[Place; 2]> {
        let from = self.resolve(from, Intent::Modify)?;
        check_exists(&from.found, from.slash)?;
        let to = self.resolve(to, Intent::Create(New::Link))?;
        let to = self.create(to.found, to.slash, New::Link)?;

        let from = match from.found {
            Found::Entry(entry) => entry,
            Found::Leaf(_) => return Err(Errno::XDEV),
            Found::Current(_) | Found::Parent(_) | Found::Pinned(_) => return Err(Errno::PERM),
        };
        // The new name would make a file of a read-only mount writable.
        if self.is_read_only(from.parent.mount) {
            return Err(Errno::XDEV);
        }
        if from.is_directory() {
            return Err(Errno::PERM);
        }
        Ok([self.change(&from, Content::Copy, caller)?, to])
    }
}

/// Returns whether an entry is known to be `outer` or below it.
fn is_within(entry: &Entry, outer: &Entry) -> bool {
    !entry.parent.is_anchored && !outer.parent.is_anchored && entry.path().starts_with(outer.path())
}
