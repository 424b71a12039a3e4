//! Writes the entries of a backup, and collects the messages for its summary.

use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use husk_util::spare;
use tar::{Builder, EntryType, Header};

use super::retry::Retries;
use super::salvage;

/// Size of a tar block in bytes.
const TAR_BLOCK: usize = 512;
/// Maximum size of one list of messages in bytes. Both lists must fit into the summary after JSON has escaped them.
const MAX_MESSAGES: usize = 200 << 10;

/// A list of messages with a limited size. The log has those that do not fit.
#[derive(Default)]
pub(super) struct Messages {
    kept: Vec<String>,
    bytes: usize,
    omitted: usize,
}

impl Messages {
    pub(super) fn push(&mut self, message: String) {
        tracing::warn!("backup: {message}");
        if self.bytes + message.len() > MAX_MESSAGES {
            self.omitted += 1;
        } else {
            self.bytes += message.len();
            self.kept.push(message);
        }
    }

    pub(super) fn take(&mut self) -> Vec<String> {
        if self.omitted > 0 {
            self.kept.push(format!("{} more; see the agent's log", self.omitted));
        }
        std::mem::take(self).kept
    }
}

/// A backup in progress. Its methods fail only if the output does.
pub(super) struct Writer<'a> {
    pub(super) archive: Builder<&'a mut dyn Write>,
    pub(super) data_dir: &'a Path,
    pub(super) retries: Retries,
    /// Descriptions of the data that the backup lacks.
    pub(super) missing: Messages,
    pub(super) warnings: Messages,
}

impl<'a> Writer<'a> {
    pub(super) fn new(output: &'a mut dyn Write, data_dir: &'a Path) -> Self {
        Self {
            archive: Builder::new(output),
            data_dir,
            retries: Retries::default(),
            missing: Messages::default(),
            warnings: Messages::default(),
        }
    }

    pub(super) fn add_bytes(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.start_entry(header(EntryType::Regular, bytes.len() as u64, None), Path::new(name))?;
        self.archive.get_mut().write_all(bytes)?;
        self.finish_entry(bytes.len() as u64)
    }

    /// Writes a header. If it has a size, the caller writes the content and then calls [`Self::finish_entry`].
    pub(super) fn start_entry(&mut self, mut header: Header, path: &Path) -> io::Result<()> {
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Pads the content of an entry to whole blocks.
    pub(super) fn finish_entry(&mut self, size: u64) -> io::Result<()> {
        let padding = size.next_multiple_of(TAR_BLOCK as u64) - size;
        self.archive.get_mut().write_all(&[0; TAR_BLOCK][..padding as usize])
    }

    /// Records that a file or a directory is absent from the backup, unless it does not exist.
    pub(super) fn skip(&mut self, path: &Path, error: &io::Error) {
        if error.kind() != io::ErrorKind::NotFound {
            self.missing.push(format!("{path:?}, which cannot be read: {error}"));
        }
    }

    /// Opens a path in the data directory.
    pub(super) fn open(&mut self, name: &str) -> Option<File> {
        let path = self.data_dir.join(name);
        self.retries.run(|| File::open(&path)).inspect_err(|error| self.skip(Path::new(name), error)).ok()
    }

    /// Reads a small file of the agent, or its spare.
    pub(super) fn read(&mut self, name: &str) -> Option<Vec<u8>> {
        let path = self.data_dir.join(name);
        let content = self.retries.run(|| spare::read(&path)).and_then(|bytes| match bytes.contains(&0) {
            // All of these files are text, and the replacement could not start with a damaged key.
            true => Err(io::Error::other("it is damaged")),
            false => Ok(bytes),
        });
        content.inspect_err(|error| self.skip(Path::new(name), error)).ok()
    }

    /// Returns the paths in a directory of the agent, without hidden files.
    pub(super) fn list(&mut self, dir: &str) -> Vec<String> {
        let Some(opened) = self.open(dir) else { return Vec::new() };
        let (names, error) = salvage::list(&opened, &mut self.retries);
        if let Some(error) = error {
            self.skip(Path::new(dir), &error);
        }

        let visible = names.iter().filter_map(|name| name.to_str()).filter(|name| !name.starts_with('.'));
        visible.map(|name| format!("{dir}/{name}")).collect()
    }

    /// Adds small files of the agent.
    pub(super) fn add_files(&mut self, names: &[String]) -> io::Result<()> {
        for name in names {
            if self.data_dir.join(name).symlink_metadata().is_ok_and(|found| found.is_dir()) {
                let children = self.list(name);
                self.add_files(&children)?;
            } else if let Some(bytes) = self.read(name) {
                self.add_bytes(name, &bytes)?;
            }
        }
        Ok(())
    }
}

pub(super) fn header(kind: EntryType, size: u64, file: Option<&Metadata>) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(file.map_or(0o600, |file| file.mode() & 0o7777));
    header.set_uid(file.map_or(0, |file| file.uid().into()));
    header.set_gid(file.map_or(0, |file| file.gid().into()));
    header.set_mtime(file.and_then(|file| file.mtime().try_into().ok()).unwrap_or(0));
    header
}
