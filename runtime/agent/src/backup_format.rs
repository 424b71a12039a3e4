//! The layout of a backup: [`HEADER`], [`STATE`], files under their paths in the data directory, and [`SUMMARY`].

pub(crate) mod state;

use std::io::{self, Read};
use std::path::{Component, Path};

use flate2::read::GzDecoder;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tar::{Archive, Entry, EntryType};

use self::state::State;

/// Format version of a backup.
pub(crate) const VERSION: u32 = 1;

pub(crate) const HEADER: &str = "husk-backup.json";
pub(crate) const STATE: &str = "state";
pub(crate) const SUMMARY: &str = "summary.json";

pub(crate) const AUTHORITY: &str = "authority.pem";
pub(crate) const CLUSTER: &str = "cluster";
/// The directories of images and bundles.
pub(crate) const IMAGE_DIRS: [&str; 2] = ["images", "bundle-pods"];
/// The directories that hold the data of claims.
pub(crate) const CLAIM_DIRS: [&str; 2] = [husk_api::storage::VOLUMES_DIR, "claims"];

/// Maximum size of the header and of the summary in bytes.
const MAX_DOCUMENT: u64 = 1 << 20;
/// Maximum size of the objects and records in bytes.
const MAX_STATE: u64 = 1 << 30;

#[derive(Deserialize, Serialize)]
pub(crate) struct Header {
    pub(crate) version: u32,
}

/// The description of a backup.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct BackupSummary {
    /// Name of the node.
    pub node: String,
    /// Time of the backup on the node's clock, in RFC 3339 format.
    pub created: String,
    /// Number of API objects.
    pub objects: usize,
    /// Whether the data of claims is included.
    pub claims: bool,
    /// Describes data that is absent or may be inconsistent.
    pub warnings: Vec<String>,
    /// The reason why the agent could not complete the backup. The response's status was already sent by then.
    pub error: Option<String>,
}

/// Reads a whole backup, and checks its structure and its checksum.
///
/// # Errors
/// Fails unless the input is a complete backup in a supported version.
pub fn verify_backup(input: &mut dyn Read) -> io::Result<BackupSummary> {
    read(input, |_| Ok(())).map(|(summary, _)| summary)
}

/// Like [`verify_backup`], and passes each file to `visit`. The files can be trusted only once this has succeeded.
pub(crate) fn read<R: Read>(
    input: R,
    mut visit: impl FnMut(&mut Entry<'_, GzDecoder<R>>) -> io::Result<()>,
) -> io::Result<(BackupSummary, State)> {
    let mut archive = Archive::new(GzDecoder::new(input));
    let mut entries = archive.entries()?;
    let mut next = || entries.next().unwrap_or_else(|| Err(invalid("it is truncated")));

    let header = next().and_then(|entry| document(entry, HEADER));
    let Header { version } =
        header.map_err(|_| invalid("it was not written by `husk backup`, or its start is damaged"))?;
    if version != VERSION {
        return Err(invalid(format!("it has format version {version}, which needs a newer husk")));
    }
    let state = State::decode(&content(next()?, STATE, MAX_STATE)?)?;

    let summary: BackupSummary = loop {
        let mut entry = next()?;
        let path = entry.path()?.into_owned();
        if path == Path::new(SUMMARY) {
            break document(entry, SUMMARY)?;
        }
        if !is_allowed(&path, entry.header().entry_type()) {
            return Err(invalid(format!("it has the unexpected entry {path:?}")));
        }
        visit(&mut entry)?;
    };

    // The decoder verifies the checksum at the end of its input.
    if io::copy(&mut archive.into_inner().take(MAX_DOCUMENT), &mut io::sink())? == MAX_DOCUMENT {
        return Err(invalid("it has data after its end"));
    }
    match summary.error {
        Some(error) => Err(invalid(format!("the agent could not complete it: {error}"))),
        None => Ok((summary, state)),
    }
}

/// Returns whether a backup may contain an entry. Only claims contain symlinks, which the agent never follows there.
fn is_allowed(path: &Path, kind: EntryType) -> bool {
    let is_in = |dirs: &[&str]| dirs.iter().any(|dir| path.starts_with(dir));
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let depth = path.components().count();
    let is_in_known_dir = is_in(&CLAIM_DIRS) || is_in(&IMAGE_DIRS) || is_in(&[CLUSTER]);
    is_plain
        && match kind {
            EntryType::Directory => is_in_known_dir,
            EntryType::Regular => (is_in_known_dir && depth > 1) || path == Path::new(AUTHORITY),
            EntryType::Symlink => is_in(&CLAIM_DIRS) && depth > 2,
            _ => false,
        }
}

fn document<T: DeserializeOwned>(entry: Entry<'_, impl Read>, name: &str) -> io::Result<T> {
    Ok(serde_json::from_slice(&content(entry, name, MAX_DOCUMENT)?)?)
}

fn content(mut entry: Entry<'_, impl Read>, name: &str, limit: u64) -> io::Result<Vec<u8>> {
    if entry.path()? != Path::new(name) || entry.size() > limit {
        return Err(invalid(format!("its entry {name} is missing or exceeds {} MiB", limit >> 20)));
    }
    let mut bytes = Vec::new();
    entry.read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(crate) fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_in_known_directories() {
        assert!(is_allowed(Path::new("volumes/pvc-1/link"), EntryType::Symlink));
        for path in ["/volumes/a", "volumes/../state.key", "state.key", "modules/a", "trust.d/a", "images"] {
            assert!(!is_allowed(Path::new(path), EntryType::Regular), "{path}");
        }
        for path in ["volumes/pvc-1", "images/blobs/sha256"] {
            assert!(!is_allowed(Path::new(path), EntryType::Symlink), "{path}");
        }
        assert!(!is_allowed(Path::new("volumes/pvc-1/a"), EntryType::Link));
    }
}
