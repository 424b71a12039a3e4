//! Writes OCI image layouts reproducibly: the same content always yields the same bytes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use husk_util::{Durability, FileMode, Replacement, StagedFile, parent_dir};

use super::build::io_error_at;
use super::error::BundleError;
use crate::files;
use crate::layout::{Layout, is_layout};

/// The files of a layout, keyed by their path within it.
pub(super) type Contents<'a> = BTreeMap<String, Content<'a>>;

/// Source of a file's bytes.
pub(super) enum Content<'a> {
    Bytes(Vec<u8>),
    File(PathBuf),
    /// The file with the same path in another layout.
    FromLayout(&'a Layout),
}

/// Writes a tar file if the name ends in `.tar`, otherwise a directory. The write is atomic and replaces an existing
/// layout. Only the owner can read the result, because manifests may hold Secrets.
pub(super) fn write(contents: &Contents<'_>, to: &Path) -> Result<(), BundleError> {
    match is_tar_name(to) {
        true => write_tar(contents, to, FileMode::PRIVATE),
        false => write_dir(contents, to),
    }
}

fn is_tar_name(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "tar")
}

pub(super) fn write_tar(contents: &Contents<'_>, to: &Path, mode: FileMode) -> Result<(), BundleError> {
    if to.is_dir() {
        return Err(BundleError::refused(to, "is a directory, but a name that ends in .tar must be a file"));
    }
    let mut fill = |file: &File| {
        let mut tar = tar::Builder::new(io::BufWriter::new(file));
        for (name, content) in contents {
            // The size of a member must be known before its header is written.
            let (size, mut bytes) = open(name, content)?;
            let mut header = tar::Header::new_ustar();
            header.set_size(size);
            header.set_mode(0o600);
            header.set_mtime(0);
            header.set_entry_type(tar::EntryType::Regular);
            tar.append_data(&mut header, name, &mut bytes)?;
        }
        tar.into_inner()?.flush()
    };
    let staged = Replacement::new(to, mode, Durability::New).stage(&mut fill);
    staged.and_then(StagedFile::commit).map_err(io_error_at(to))
}

fn write_dir(contents: &Contents<'_>, to: &Path) -> Result<(), BundleError> {
    let must_replace = match fs::symlink_metadata(to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => return Err(io_error_at(to)(error)),
        Ok(metadata) if metadata.is_dir() && (is_layout(to) || is_empty(to)) => true,
        Ok(_) => {
            let detail = "already exists and is not an OCI layout: choose another directory or a .tar file";
            return Err(BundleError::refused(to, detail));
        }
    };
    let write = || {
        let staging = tempfile::Builder::new().prefix(".").suffix(".new").tempdir_in(parent_dir(to))?;
        let new = staging.path().join("new");
        fs::DirBuilder::new().mode(0o700).create(&new)?;
        for (name, content) in contents {
            let path = new.join(name);
            if let Some(dir) = path.parent() {
                fs::create_dir_all(dir)?;
            }
            let (_, mut bytes) = open(name, content)?;
            let mut file = files::create(&path)?;
            io::copy(&mut bytes, &mut file)?;
            file.sync_all()?;
        }
        if must_replace {
            fs::rename(to, staging.path().join("old"))?;
        }
        fs::rename(&new, to)?;
        files::sync_dir(parent_dir(to))
    };
    write().map_err(io_error_at(to))
}

/// Returns the size of a file and a reader for its bytes.
fn open<'a>(name: &str, content: &'a Content<'_>) -> io::Result<(u64, Box<dyn Read + 'a>)> {
    match content {
        Content::Bytes(bytes) => Ok((bytes.len() as u64, Box::new(&**bytes))),
        Content::File(path) => {
            let mut file = files::open(path)?;
            let size = file.seek(SeekFrom::End(0))?;
            file.rewind()?;
            Ok((size, Box::new(file.take(size))))
        }
        Content::FromLayout(layout) => layout.member_with_size(name).map_err(io::Error::other),
    }
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}
