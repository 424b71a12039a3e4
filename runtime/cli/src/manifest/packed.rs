//! Recognises the bundles and image archives among the inputs, and explains those that a subcommand cannot use.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use husk_api::Problem;
use husk_images::bundle::{BundleError, BundleHeader};

use super::file_problem;

/// Length of a tar header.
const HEAD_BYTES: u64 = 512;
/// Offset of the magic number in a tar header.
const TAR_MAGIC_OFFSET: usize = 257;
/// The magic numbers of POSIX and GNU tar. Their NULs keep them apart from a word in a manifest.
const TAR_MAGICS: [&[u8]; 2] = [b"ustar\0", b"ustar  \0"];

/// An input that is neither a manifest nor a module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packed {
    /// A tar file or an OCI image layout, which may be a bundle for Linux.
    Layout,
    /// A bundle or a firmware update for a microcontroller.
    #[cfg(feature = "mcu")]
    Microcontroller,
}

impl Packed {
    /// Returns the format of a file that starts with these bytes.
    pub(super) fn from_head(head: &[u8]) -> Option<Self> {
        #[cfg(feature = "mcu")]
        if head.starts_with(husk_mcu_wire::bundle::MAGIC) {
            return Some(Self::Microcontroller);
        }

        let magic = head.get(TAR_MAGIC_OFFSET..)?;
        TAR_MAGICS.iter().any(|known| magic.starts_with(known)).then_some(Self::Layout)
    }

    /// Returns the format of a file or a directory.
    pub(super) fn from_path(path: &Path) -> Option<Self> {
        // A pipe can be read only once.
        if !path.is_file() {
            return husk_images::is_layout(path).then_some(Self::Layout);
        }

        let mut head = Vec::new();
        File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).ok()?;

        // Only the name identifies an archive that is compressed, or that ends within its first header.
        Self::from_head(&head).or(husk_images::archive_stem(path).map(|_| Self::Layout))
    }

    /// Returns the error for a subcommand that cannot use this input. `remedy` applies to a bundle for Linux.
    pub(super) fn rejection(self, path: &Path, remedy: &str) -> Problem {
        match self {
            Self::Layout => match BundleHeader::open(path) {
                Ok(_) => file_problem(path, format!("is a bundle, not a manifest: {remedy}")),
                Err(error) => problem(path, &error),
            },
            #[cfg(feature = "mcu")]
            Self::Microcontroller => {
                let message = "is for a microcontroller, and contains no manifests: pass those that it was built from, \
                               show it with `husk bundle inspect`, or install it with `husk --device ADDRESS board apply`";
                file_problem(path, message.into())
            }
        }
    }
}

/// Converts an error about the bundle at `path`.
pub(super) fn problem(path: &Path, error: &BundleError) -> Problem {
    let message = match error {
        BundleError::NoBundle { .. } => {
            "is an OCI image, not a bundle: pack it and a manifest with `husk bundle build \
                                         --image NAME=PATH`, or give it to an agent with `husk image import`"
                .to_owned()
        }
        _ => error.to_string(),
    };

    // The problem has the path already.
    file_problem(path, message.strip_prefix(&format!("{}: ", path.display())).unwrap_or(&message).into())
}
