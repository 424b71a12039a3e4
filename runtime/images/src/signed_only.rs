//! Image resolution on a node with `requireSignedBundles`. A name may resolve only to an image from a signed bundle, to
//! a mapping in the node's own configuration, or to a guest that ships with this program. Nothing is pulled.

use std::path::Path;

use husk_core::reasons;

use crate::names::{ImageTable, Resolution};
use crate::pull::{ImageUnavailable, ResolvedImage, damaged, open, present};
use crate::store::ImageStore;

/// Returns the named image if it is from one of the permitted sources.
pub(super) fn find(
    name: &str,
    base: &Path,
    table: &ImageTable,
    store: &ImageStore,
) -> Result<ResolvedImage, ImageUnavailable> {
    if let Some(path) = table.user_mapping(name) {
        return open(path.clone());
    }
    let reference = match table.classify(name, base) {
        Resolution::Name(reference) => reference,
        Resolution::File(_) | Resolution::MissingFile(_) => return Err(refused(name, "is a file")),
        Resolution::InvalidReference { invalid, .. } => {
            return Err(ImageUnavailable { reason: reasons::INVALID_IMAGE_NAME, message: invalid });
        }
    };
    match store.open_leased(&reference) {
        Ok(Some(held)) if held.is_signed => Ok(present(&reference, held)),
        Ok(Some(_)) => Err(refused(name, "is not signed")),
        Ok(None) => table.guest_of_node(name).map_err(|_| refused(name, "is not on the node")).and_then(open),
        Err(error) => Err(damaged(&error)),
    }
}

fn refused(name: &str, why: &str) -> ImageUnavailable {
    let message = format!(
        "`{name}` {why}, and this node runs images of signed bundles only (husk.requireSignedBundles): create one with \
         `husk bundle build` and `husk bundle sign`"
    );
    ImageUnavailable { reason: reasons::SIGNATURE_VALIDATION_FAILED, message }
}
