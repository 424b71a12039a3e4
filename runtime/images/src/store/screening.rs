//! Keeps private files out of an image that is packed from a directory.
//!
//! A node that copies one of its own directories does not screen it, because the copy stands for the directory itself.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_util::pem;
use husk_util::pem::Block;

use crate::files;
use crate::layout::is_layout;

/// The file in a directory that lists, one per line, the paths that are packed in any case.
const INCLUDE_FILE: &str = ".huskinclude";
/// The hidden directory that a web server is meant to publish (RFC 8615).
const WELL_KNOWN: &str = ".well-known";
/// Maximum size in bytes of the include file, and of a file that is searched for a key.
const MAX_FILE: u64 = 64 << 10;
/// Size in bytes of the smallest encoded private key, that of Ed25519.
const MIN_KEY: usize = 48;
/// Maximum number of files that a warning names.
const MAX_NAMED: usize = 5;

/// The outermost entries of a directory that its image omits, relative to the directory.
#[derive(Debug, Default)]
pub struct Omitted(Vec<PathBuf>);

impl Omitted {
    /// Finds the hidden entries of a directory. An OCI layout is already packed, so it has none.
    ///
    /// # Errors
    /// Fails if one of the other files holds a private key, or cannot be read.
    pub fn screen(dir: &Path) -> io::Result<Self> {
        let mut omitted = Self::default();
        if !is_layout(dir) {
            omitted.visit(dir, Path::new(""), &included(dir)?)?;
            omitted.0.sort();
        }
        Ok(omitted)
    }

    /// Returns a warning that names the entries, if there are any.
    pub fn warning(&self) -> Option<String> {
        let paths = self.0.iter().filter(|path| *path != Path::new(INCLUDE_FILE));
        let mut names = Vec::from_iter(paths.map(|path| path.display().to_string()));
        if names.len() > MAX_NAMED {
            let more = names.split_off(MAX_NAMED).len();
            names.push(format!("and {more} more"));
        }

        let names = names.join(", ");
        (!names.is_empty())
            .then(|| format!("the image omits hidden files ({names}): list any that it needs in {INCLUDE_FILE}"))
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.0.binary_search_by(|omitted| omitted.as_path().cmp(path)).is_ok()
    }

    fn visit(&mut self, root: &Path, dir: &Path, included: &[PathBuf]) -> io::Result<()> {
        for entry in fs::read_dir(root.join(dir))? {
            let entry = entry?;
            let (path, metadata) = (dir.join(entry.file_name()), entry.metadata()?);

            // An empty marker such as `.gitkeep` reveals nothing.
            let is_marker = metadata.is_file() && metadata.len() == 0;
            let is_included = included.iter().any(|listed| path.starts_with(listed) || listed.starts_with(&path));
            let may_be_key = metadata.is_file() && metadata.len() <= MAX_FILE && !included.contains(&path);

            if is_hidden(&path) && !is_marker && !is_included {
                self.0.push(path);
            } else if metadata.is_dir() {
                self.visit(root, &path, included)?;
            } else if may_be_key && pem::blocks(&files::read(&entry.path(), MAX_FILE)?).iter().any(is_private_key) {
                return Err(io::Error::other(format!(
                    "{} holds a private key, and an image is not encrypted: move it out of this directory, or list it in \
                     {INCLUDE_FILE}",
                    path.display()
                )));
            }
        }
        Ok(())
    }
}

/// Returns the paths in the include file of a directory.
fn included(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let bytes = match files::read(&dir.join(INCLUDE_FILE), MAX_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };

    let relative = |line: &str| {
        PathBuf::from_iter(Path::new(line.trim()).components().filter(|part| matches!(part, Component::Normal(_))))
    };
    Ok(String::from_utf8_lossy(&bytes).lines().map(relative).filter(|path| !path.as_os_str().is_empty()).collect())
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".") && name != WELL_KNOWN)
}

/// Returns whether a block is a whole private key, and not only a header that source code or a manual mentions.
fn is_private_key(block: &Block) -> bool {
    let body = String::from_iter(block.to_string().lines().filter(|line| !line.starts_with('-')));
    block.label().ends_with("PRIVATE KEY") && BASE64_STANDARD.decode(body).is_ok_and(|der| der.len() >= MIN_KEY)
}
