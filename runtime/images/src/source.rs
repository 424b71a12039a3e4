//! Local sources that images are pulled from when they are not in the store or may have a newer version.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::digest::Digest;
use crate::error::{StoreError, at};
use crate::import::{Origin, is, named_after};
use crate::layout::{Layout, is_layout, is_tar};
use crate::oci::Descriptor;
use crate::reference::Reference;
use crate::store::ImageStore;

/// A local source of images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// A directory of OCI layouts (directories and tar files), Wasm files and directory images, or an OCI layout
    /// itself. Examples are a USB drive, a network share, or a directory that another tool keeps up to date.
    Folder(PathBuf),
}

/// Result of a pull from a source.
pub(crate) enum Answer {
    /// The image was pulled into the store.
    Pulled(Digest),
    /// The image was not found. Holds the errors of the entries that could not be searched.
    Unknown(Vec<String>),
}

/// An image found in a source.
enum Found {
    Layout(Box<Layout>, Descriptor),
    Module(PathBuf),
    Folder(PathBuf),
}

impl ImageSource {
    /// Pulls the image into the store, if the source has it.
    pub(crate) fn pull(&self, reference: &Reference, store: &ImageStore) -> Result<Answer, StoreError> {
        let mut troubles = Vec::new();
        let found = match self {
            Self::Folder(folder) => find_in_folder(folder, reference, &mut troubles),
        };
        match found {
            Some(found) => bring(&found, reference, store).map(Answer::Pulled),
            None => Ok(Answer::Unknown(troubles)),
        }
    }
}

/// Searches a directory for an image. Errors are collected, because an unavailable source or a corrupt file must not
/// prevent a pull from elsewhere.
fn find_in_folder(folder: &Path, reference: &Reference, troubles: &mut Vec<String>) -> Option<Found> {
    let mut look = |path: &Path| match find_at(path, reference) {
        Ok(found) => found,
        Err(error) => {
            troubles.push(error.to_string());
            None
        }
    };
    if is_layout(folder) {
        return look(folder);
    }
    match fs::read_dir(folder).and_then(|entries| entries.collect::<io::Result<Vec<_>>>()) {
        Ok(entries) => {
            let mut paths: Vec<PathBuf> = entries.iter().map(fs::DirEntry::path).collect();
            paths.sort();
            paths.iter().find_map(|path| look(path))
        }
        Err(error) => {
            troubles.push(format!("{}: {error}", folder.display()));
            None
        }
    }
}

fn find_at(path: &Path, reference: &Reference) -> Result<Option<Found>, StoreError> {
    let Ok(metadata) = fs::metadata(path) else { return Ok(None) };
    let ends = |ending: &str| path.extension().is_some_and(|found| found == ending);
    let layout = match metadata.is_dir() {
        true => is_layout(path),
        false => metadata.is_file() && ends("tar") && is_tar(path).map_err(at(path))?,
    };
    if layout {
        let (layout, wanted) = (Layout::open(path)?, Some(reference.clone()));
        let image = layout.images().into_iter().find(|(name, image)| is(&wanted, name.as_ref(), image));
        return Ok(image.map(|(_, descriptor)| Found::Layout(Box::new(layout), descriptor)));
    }
    let named = named_after(path).is_some_and(|name| name.tagged() == reference.tagged());
    let named = named && reference.digest().is_none();
    Ok(match (named, metadata.is_dir(), ends("wasm") || ends("wat")) {
        (true, true, _) => Some(Found::Folder(path.to_owned())),
        (true, false, true) => Some(Found::Module(path.to_owned())),
        _ => None,
    })
}

fn bring(found: &Found, reference: &Reference, store: &ImageStore) -> Result<Digest, StoreError> {
    let names = [reference.tagged()];
    let names = if reference.has_tag() { &names[..] } else { &[] };
    let origin = match found {
        Found::Layout(layout, descriptor) => Origin::Layout(layout, descriptor.clone()),
        Found::Module(path) => Origin::Module(path),
        Found::Folder(path) => Origin::Folder(path),
    };
    // Most update checks find the image that is already stored. A damaged one is imported again.
    if let Some(digest) = origin.digest()?
        && store.hold(&reference.of_content(digest)).is_ok_and(|held| held.is_some())
    {
        store.name(digest, names)?;
        return Ok(digest);
    }
    store.take(&origin, names)
}
