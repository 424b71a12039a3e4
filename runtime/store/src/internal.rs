//! Items for Husk's agent, without a promise of compatibility.

use std::path::Path;

use crate::error::OpenError;
use crate::medium::{FileMedium, Medium};
use crate::opening::{self, Opened, Options};
pub use crate::store::salvage::{abandon_unread, apply_unwritten, has_unread, is_incomplete, take_back, unlock};
pub use crate::store::upkeep::{Contents, contents, findings, maintain, needs_maintenance, seal, set_follow, unseal};

/// Name of the fact that describes a loss of data, until an administrator acknowledges it. See [`loss_fact`].
pub const LOSS_FACT: &str = "node.loss";

/// Name of the fact that exists while the store [is incomplete](is_incomplete). It has the form of [`LOSS_FACT`].
pub const UNREADABLE_FACT: &str = "journal.unreadable";

/// Maximum length of the description of losses in characters.
const MAX_LOSS_LENGTH: usize = 2000;

/// When the database, which is all that earlier agents read, is updated from the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follow {
    /// Before a transaction is acknowledged.
    EveryCommit,
    /// When the store is opened, maintained or closed.
    Periodically,
}

/// A result of verifying the files. Neither variant means that data was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Damage was found, and another copy was used.
    Repaired(String),
    /// A copy cannot be written.
    Unprotected(String),
}

/// Opens a store and gives it a journal. A new store is encrypted, unless `follow` shows that an earlier agent may return.
///
/// # Errors
/// Fails if another agent has the store open, or if the directory is unusable.
pub fn open(path: &Path, options: Options, follow: Follow) -> Result<Opened, OpenError> {
    open_on(Box::new(FileMedium::new(path)?), options, follow)
}

/// Like [`open`], but on any storage backend.
///
/// # Errors
/// Fails if the medium is unusable for another reason than a full, read-only or failing disk.
pub fn open_on(medium: Box<dyn Medium>, options: Options, follow: Follow) -> Result<Opened, OpenError> {
    opening::open_with(medium, options, follow == Follow::Periodically, Some(follow))
}

/// Returns the value of [`LOSS_FACT`] after a further loss: a new ID, a space, and the descriptions, newest first.
pub fn loss_fact(previous: Option<&[u8]>, description: &str) -> Vec<u8> {
    let id = u32::from_le_bytes(crate::cipher::random().unwrap_or_default());
    let previous = String::from_utf8_lossy(previous.unwrap_or_default());
    let earlier = previous.split_once(' ').map(|(_, text)| format!(". Earlier: {text}")).unwrap_or_default();
    format!("{id:08x} {description}{earlier}").chars().take(MAX_LOSS_LENGTH).collect::<String>().into_bytes()
}
