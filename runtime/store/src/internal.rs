//! Items for Husk's agent, without a promise of compatibility.

use std::path::Path;

pub use crate::bodies::Summarize;
pub use crate::contents::Contents;
pub use crate::disk::Follow;
use crate::error::OpenError;
pub use crate::error::ReadError;
use crate::medium::{FileMedium, Medium};
pub use crate::report::{Finding, LOSS_FACT, UNREADABLE_FACT, loss_fact};
pub use crate::store::opening::Bounds;
use crate::store::opening::{self, Opened, Options};
pub use crate::store::salvage::{abandon_unread, apply_unwritten, has_unread, is_incomplete, take_back, unlock};
pub use crate::store::upkeep::{contents, findings, maintain, needs_maintenance, seal, set_follow, unseal};
pub use crate::value::ReadFailure;

/// Opens a store and gives it a journal. A new store is encrypted, unless `follow` shows that an earlier agent may return.
///
/// # Errors
/// Fails if another agent has the store open, or if the directory is unusable.
pub fn open(path: &Path, options: Options, follow: Follow, bounds: Bounds) -> Result<Opened, OpenError> {
    open_on(Box::new(FileMedium::new(path)?), options, follow, bounds)
}

/// Like [`open`], but on any storage backend.
///
/// # Errors
/// Fails if the medium is unusable for another reason than a full, read-only or failing disk.
pub fn open_on(medium: Box<dyn Medium>, options: Options, follow: Follow, bounds: Bounds) -> Result<Opened, OpenError> {
    opening::open_with(medium, options, follow == Follow::Periodically, Some(follow), bounds)
}
