//! The layout of a backup: [`HEADER`], [`STATE`], files under their paths in the data directory, and [`SUMMARY`].

pub(crate) mod claims;
pub(crate) mod state;

use std::io::{self, Read, Write};
use std::path::{Component, Path};

use flate2::read::GzDecoder;
use husk_images::{Digest, SavedIndex, hash_output};
use husk_util::data_dir;
use husk_util::data_dir::{Backup, Kind, paths_in};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tar::{Archive, Entry, EntryType};

use self::claims::{ClaimData, SavedClaim};
use self::state::State;

/// Format version of a backup.
pub(crate) const VERSION: u32 = 1;

pub(crate) const HEADER: &str = "husk-backup.json";
pub(crate) const STATE: &str = "state";
pub(crate) const SUMMARY: &str = "summary.json";

pub(crate) const AUTHORITY: &str = "authority.pem";
pub(crate) const CLUSTER: &str = "cluster";
/// The directory with a subdirectory for each microcontroller.
pub(crate) const BOARDS: &str = "boards";
/// The file of a microcontroller that records its last firmware update.
pub(crate) const FIRMWARE_RECORD: &str = "update.json";
pub(crate) const INDEX: &str = "images/index.json";
pub(crate) const BLOBS: &str = "images/blobs/sha256";
/// The list of the uploads that image garbage collection must keep.
pub(crate) const RETAINED: &str = "images/retained";
pub(crate) const BUNDLE_PODS: &str = "bundle-pods";
/// The directories of images and bundles.
pub(crate) const IMAGE_DIRS: [&str; 2] = paths_in(Backup::Images);
/// The directories that hold the data of claims.
pub(crate) const CLAIM_DIRS: [&str; 2] = paths_in(Backup::Claims);

/// Maximum size of the header and of the summary in bytes.
const MAX_DOCUMENT: u64 = 1 << 20;
/// Maximum size of the objects and records in bytes.
const MAX_STATE: u64 = 1 << 30;
/// Maximum size in bytes of the image index, and of all keys and manifests together.
const MAX_SMALL_FILES: u64 = 64 << 20;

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
    /// Number of warnings, from the first on, that describe absent data.
    #[serde(default)]
    pub missing: usize,
    /// Describes the images that a replacement with the node's own requirement of signatures would reject, unless it
    /// has them already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unproven: Vec<String>,
    /// The reason why the agent could not complete the backup. The response's status was already sent by then.
    pub error: Option<String>,
    /// UID of the Node object. It is derived when a backup is read.
    #[serde(skip)]
    pub node_uid: Option<String>,
    /// The claims among the objects. They are derived when a backup is read.
    #[serde(skip)]
    pub volumes: Vec<SavedClaim>,
}

impl BackupSummary {
    /// Describes the data that a restore lacks because the backup was made without claims.
    pub fn omitted_claims(&self) -> Vec<String> {
        let omitted = self.volumes.iter().filter(|claim| !self.claims && claim.data == ClaimData::NoFiles);
        omitted
            .map(|it| format!("the files of the claim {}, because the backup was made without claims", it.name))
            .collect()
    }
}

/// A verified backup, without the files of claims and images.
pub(crate) struct Contents {
    pub(crate) summary: BackupSummary,
    /// The attachments include the keys and the pods of bundles.
    pub(crate) state: State,
    pub(crate) index: Option<SavedIndex>,
    /// The blobs that match their digests.
    pub(crate) intact_blobs: Vec<Digest>,
}

pub(crate) type BackupEntry<'a, 'b> = Entry<'a, GzDecoder<&'b mut dyn Read>>;

/// Receives the files of claims and images.
pub(crate) trait Destination {
    fn unpack_claim_entry(&mut self, name: &Path, entry: &mut BackupEntry<'_, '_>) -> io::Result<()>;

    fn create_image_file(&mut self, name: &Path) -> io::Result<Box<dyn Write>>;
}

impl Destination for io::Sink {
    fn unpack_claim_entry(&mut self, _: &Path, _: &mut BackupEntry<'_, '_>) -> io::Result<()> {
        Ok(())
    }

    fn create_image_file(&mut self, _: &Path) -> io::Result<Box<dyn Write>> {
        Ok(Box::new(*self))
    }
}

/// Reads a whole backup, and checks its structure, its checksum and the digests of its images.
///
/// # Errors
/// Fails unless the input is a whole backup in a supported version. The summary lists damaged images as absent data.
pub fn verify_backup(input: &mut dyn Read) -> io::Result<BackupSummary> {
    read(input, &mut io::sink()).map(|contents| contents.summary)
}

/// Like [`verify_backup`], and passes files to `destination`. They can be trusted only once this has succeeded.
pub(crate) fn read(input: &mut dyn Read, destination: &mut dyn Destination) -> io::Result<Contents> {
    let mut archive = Archive::new(GzDecoder::new(input));
    let mut entries = archive.entries()?;
    let mut next = || entries.next().unwrap_or_else(|| Err(invalid("it is truncated")));

    let header = next().and_then(|entry| document(entry, HEADER));
    let Header { version } =
        header.map_err(|_| invalid("it was not written by `husk backup`, or its start is damaged"))?;
    if version != VERSION {
        return Err(invalid(format!("it has format version {version}, which needs a newer husk")));
    }
    let mut state = State::decode(&content(next()?, STATE, MAX_STATE)?)?;
    state.attachments.iter().try_for_each(|(name, bytes)| check_attachment(name, bytes))?;

    let mut index = None;
    let mut intact_blobs = Vec::new();
    let mut filled = Vec::new();
    let mut room = MAX_SMALL_FILES;
    let mut summary: BackupSummary = loop {
        let mut entry = next()?;
        let path = entry.path()?.into_owned();
        if path == Path::new(SUMMARY) {
            break document(entry, SUMMARY)?;
        }

        let kind = entry.header().entry_type();
        let is_link_in_claims = kind == EntryType::Link
            && is_inside_claim(&path)
            && entry.link_name()?.is_some_and(|target| is_inside_claim(&target));
        if !is_link_in_claims && !is_allowed(&path, kind) {
            return Err(invalid(format!("it has the unexpected entry {path:?}")));
        }

        if CLAIM_DIRS.iter().any(|dir| path.starts_with(dir)) {
            destination.unpack_claim_entry(&path, &mut entry)?;
            filled.extend(path.iter().nth(1).filter(|_| is_inside_claim(&path)).map(|dir| dir.display().to_string()));
            filled.dedup();
        } else if kind == EntryType::Directory {
            // The other directories are created for their files.
        } else if path == Path::new(INDEX) {
            index = Some(SavedIndex::parse(content(entry, INDEX, MAX_SMALL_FILES)?));
        } else if path.starts_with("images") && !path.starts_with(BLOBS) && path != Path::new(RETAINED) {
            // The store derives its other files from the blobs, and would use these without checking a signature.
        } else if path.starts_with("images") {
            let mut file = destination.create_image_file(&path)?;
            let digest = hash_output(&mut file, &mut |output| io::copy(&mut entry, output).map(drop))?;
            intact_blobs.extend((path == Path::new(BLOBS).join(digest.hex())).then_some(digest));
        } else {
            let name = path.to_string_lossy();
            let bytes = content(entry, &name, room)?;
            room -= bytes.len() as u64;
            state.attachments.push((name.into(), bytes.into()));
        }
    };

    // The decoder verifies the checksum at the end of its input.
    if io::copy(&mut archive.into_inner().take(MAX_DOCUMENT), &mut io::sink())? == MAX_DOCUMENT {
        return Err(invalid("it has data after its end"));
    }
    if let Some(error) = summary.error {
        return Err(invalid(format!("the agent could not complete it: {error}")));
    }

    // The agent of release 3 has copied images without verifying them.
    let damaged = match &index {
        Some(Ok(index)) => index.damaged_images(&intact_blobs),
        Some(Err(error)) => vec![format!("the images and bundles in {INDEX:?}, which is unusable: {error}")],
        None => Vec::new(),
    };
    summary.missing = summary.missing.min(summary.warnings.len());
    for message in damaged {
        if !summary.warnings.contains(&message) {
            summary.warnings.insert(summary.missing, message);
            summary.missing += 1;
        }
    }

    let node = state.objects.iter().find(|saved| saved.resource == "nodes" && saved.name == summary.node);
    summary.node_uid = node.map(|node| node.uid.to_string());
    summary.volumes = claims::list(&state, &filled);
    Ok(Contents { summary, state, index: index.and_then(Result::ok), intact_blobs })
}

/// Splits the name of an attachment into that of its microcontroller and the path in that board's directory.
pub(crate) fn split_board_path(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(BOARDS)?.strip_prefix('/')?.split_once('/')
}

fn check_attachment(name: &str, bytes: &[u8]) -> io::Result<()> {
    let is_plain = name.split('/').all(|part| !["", ".", ".."].contains(&part));
    match split_board_path(name).filter(|_| is_plain) {
        Some((_, STATE)) => State::decode(bytes).map(drop),
        Some((_, file)) if file == FIRMWARE_RECORD || Path::new(file).parent() == Some(Path::new(CLUSTER)) => Ok(()),
        _ => Err(invalid(format!("it has the unexpected entry {name:?}"))),
    }
}

/// Returns whether a path is below the directory of a claim.
pub(crate) fn is_inside_claim(path: &Path) -> bool {
    is_plain(path) && path.components().count() > 2 && CLAIM_DIRS.iter().any(|dir| path.starts_with(dir))
}

fn is_plain(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_)))
}

/// Returns whether a backup may contain an entry other than a hard link. Only claims contain symlinks, which the agent
/// never follows there.
fn is_allowed(path: &Path, kind: EntryType) -> bool {
    let top = path.iter().next().and_then(|name| data_dir::entry(Path::new(name)));
    let Some(top) = top.filter(|top| top.backup.is_some_and(|part| part != Backup::Objects)) else { return false };

    let is_top = path == Path::new(top.path);
    is_plain(path)
        && match kind {
            EntryType::Directory => top.kind != Kind::File,
            EntryType::Regular => is_top == (top.kind == Kind::File),
            EntryType::Symlink | EntryType::GNUSparse => is_inside_claim(path),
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

    #[test]
    fn links_and_attachments_stay_in_their_directories() {
        for target in ["state", "volumes/pvc-1_claim", "volumes/pvc-1/../../id", "/volumes/pvc-1/a", "images/blobs/a"] {
            assert!(!is_inside_claim(Path::new(target)), "{target}");
        }

        assert!(check_attachment("boards/chip/cluster/kubeconfig", b"").is_ok());
        for name in ["id", "boards/../update.json", "boards//update.json", "boards/a/state.key", "boards/a/state"] {
            assert!(check_attachment(name, b"").is_err(), "{name}");
        }
    }
}
