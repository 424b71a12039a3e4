//! Finds signatures that an image has gained since it was pulled or pinned.
//!
//! A further signature changes the digest of the image's index, so it is found only through the image's tag.

use std::collections::BTreeMap;

use super::client::Registry;
use super::failure::Failure;
use super::pull::SignatureQuery;
use crate::bundle::{Trust, signed_tags};
use crate::oci::{DOCUMENT, Index};
use crate::{Digest, ImageStore, Imported, Reference};

/// Maximum number of tags that are searched for one image.
const MAX_TAGS: usize = 4;

type Annotations = BTreeMap<String, String>;

/// Returns the annotations of a tagged index in which a trusted key signs a pinned image, or else the `own` ones.
pub(super) async fn latest(
    registry: &Registry<'_>,
    trust: &Trust,
    image: &Reference,
    manifest: Digest,
    own: Annotations,
) -> Result<Annotations, Failure> {
    let is_signed = |annotations: &Annotations| trust.check_image(annotations, image, manifest).is_ok();
    if image.digest().is_none() || trust.is_empty() || is_signed(&own) {
        return Ok(own);
    }

    // The names are unverified, but only select where a signature of the pinned content is searched.
    for tag in signed_tags(&own, image, manifest).into_iter().take(MAX_TAGS) {
        let Some(text) = registry.tagged(&tag).await? else { continue };
        let index: Index = husk_api::go_json::from_slice(&text, DOCUMENT).unwrap_or_default();
        if is_signed(&index.annotations) {
            return Ok(index.annotations);
        }
    }
    Ok(own)
}

/// Records which keys of the query have signed a stored image. Its names and its content stay unchanged.
pub(super) async fn record(
    registry: &Registry<'_>,
    store: &ImageStore,
    image: &Reference,
    (digest, keys): &SignatureQuery,
    annotations: Annotations,
) -> Result<Imported, Failure> {
    let trust = Trust::from_pem(keys);
    let annotations = latest(registry, &trust, image, *digest, annotations).await?;
    let signers = trust.check_image(&annotations, image, *digest);
    let signers = signers.map_err(|_| registry.refused("the node's copy has no signature by a remaining key there"))?;

    store.add_signers(*digest, &signers)?;
    Ok(Imported { digest: *digest, names: Vec::new(), notes: Vec::new() })
}
