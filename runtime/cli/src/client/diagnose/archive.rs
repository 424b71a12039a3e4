//! Writes a gzip-compressed tar archive, which appears under its name only when it is complete.

use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use tempfile::NamedTempFile;

/// The file name that stands for standard output.
pub(super) const STDOUT: &str = "-";

/// An archive in a temporary file that only the user can read.
pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    /// The directory that contains all entries.
    root: String,
    destination: PathBuf,
}

impl Archive {
    /// Starts an archive. `output` is a file, [`STDOUT`], or a directory in which the file is named after `root`.
    pub(super) fn create(output: &Path, root: String) -> io::Result<Self> {
        let is_stdout = output == Path::new(STDOUT);
        let destination =
            if !is_stdout && output.is_dir() { output.join(format!("{root}.tar.gz")) } else { output.to_owned() };
        let file = if is_stdout {
            NamedTempFile::new()?
        } else if destination.symlink_metadata().is_ok_and(|existing| !existing.is_file()) {
            // Renaming would replace a device or a symlink, such as `/dev/stdout`.
            return Err(io::Error::other("it is not a regular file; use `-o -` for standard output"));
        } else {
            NamedTempFile::new_in(std::path::absolute(&destination)?.parent().unwrap_or(Path::new("/")))?
        };
        Ok(Self { tar: tar::Builder::new(GzEncoder::new(file, Compression::default())), root, destination })
    }

    /// Adds a file. The text must already be redacted.
    pub(super) fn add(&mut self, name: &str, text: &str) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or_default());
        self.tar.append_data(&mut header, format!("{}/{name}", self.root), text.as_bytes())
    }

    /// Completes the archive. Returns its path, or `None` if it was written to standard output.
    pub(super) fn finish(self) -> io::Result<Option<PathBuf>> {
        let mut file = self.tar.into_inner()?.finish()?;
        if self.destination == Path::new(STDOUT) {
            file.rewind()?;
            return io::copy(&mut file, &mut io::stdout().lock()).map(|_| None);
        }
        file.as_file().sync_all()?;
        file.persist(&self.destination)?;
        Ok(Some(self.destination))
    }
}
