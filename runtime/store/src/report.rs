//! Reports about the condition of a store's files.

/// Name of the fact that describes a loss of data, until an administrator acknowledges it. See [`loss_fact`].
pub const LOSS_FACT: &str = "node.loss";

/// Name of the fact that exists while the store lacks the rows of unreadable files. It has the form of [`LOSS_FACT`].
pub const UNREADABLE_FACT: &str = "journal.unreadable";

/// Maximum length of the description of losses in characters.
const MAX_LOSS_LENGTH: usize = 2000;

/// A result of verifying the files. Neither variant means that data was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Damage was found, and another copy was used.
    Repaired(String),
    /// A copy cannot be written.
    Unprotected(String),
}

/// Returns the value of [`LOSS_FACT`] after a further loss: a new ID, a space, and the descriptions, newest first.
pub fn loss_fact(previous: Option<&[u8]>, description: &str) -> Vec<u8> {
    let id = u32::from_le_bytes(crate::cipher::random().unwrap_or_default());
    let previous = String::from_utf8_lossy(previous.unwrap_or_default());
    let earlier = previous.split_once(' ').map(|(_, text)| format!(". Earlier: {text}")).unwrap_or_default();
    format!("{id:08x} {description}{earlier}").chars().take(MAX_LOSS_LENGTH).collect::<String>().into_bytes()
}
