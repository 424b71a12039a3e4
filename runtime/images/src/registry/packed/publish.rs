//! Computes and pushes the packed blobs of an image.

use std::collections::BTreeSet;

use hyper::Method;

use super::{BASE, MAX_BLOB, OF, PACKED, is_worth_packing, tag_of};
use crate::Digest;
use crate::bundle::SignedImage;
use crate::code::{CodeLayer, is_superseded};
use crate::oci::{CODE_LAYER, Descriptor, EMPTY_CONFIG, MANIFEST, Manifest};
use crate::registry::client::Registry;
use crate::registry::failure::Failure;
use crate::registry::fetch::select_platform;
use crate::registry::push::{local, read_blob, send, upload_bytes};
use crate::registry::tags::{self, TagList};

/// Number of earlier versions that get deltas by default. Each adds a few hundred bytes to every pull.
const DEFAULT_BASES: usize = 3;

/// Pushes the packed blobs, with deltas against the images that have the tags `bases`, or else the preceding tags.
/// Returns a warning if those could not all be listed.
pub(in crate::registry) async fn publish(
    registry: &Registry<'_>,
    image: &SignedImage<'_>,
    bases: &[String],
) -> Result<Option<String>, Failure> {
    let TagList { tags, gap } = match bases {
        [] => tags::list(registry).await?,
        named => TagList { tags: named.to_vec(), gap: None },
    };
    let tags = if bases.is_empty() { preceding(tags, image.name.tag()) } else { tags };
    let earlier = earlier_manifests(registry, tags).await?;

    let mut layers = Vec::new();
    for blob in
        image.manifest.layers.iter().filter(|blob| is_worth_packing(blob) && !is_superseded(image.manifest, blob))
    {
        let content = read_blob(image, blob)?;
        let mut limit = content.len();
        let counterparts = earlier.iter().filter_map(|manifest| counterpart(image.manifest, blob, manifest));
        let digests: BTreeSet<_> = counterparts.filter(|old| old.size <= MAX_BLOB).map(|old| old.digest).collect();

        for base in std::iter::once(None).chain(digests.into_iter().filter(|old| *old != blob.digest).map(Some)) {
            let old = match base {
                Some(base) => read_base(registry, base).await?,
                None => Vec::new(),
            };
            let packed = husk_update::pack(&old, &content).map_err(|error| local(error.to_string()))?;
            if packed.len() > limit / 10 * 9 {
                continue;
            }

            let mut layer = Descriptor::new(PACKED, Digest::of(&packed), packed.len() as u64);
            layer.annotations.insert(OF.into(), blob.digest.to_string());
            match base {
                Some(base) => drop(layer.annotations.insert(BASE.into(), base.to_string())),
                None => limit = packed.len(),
            }
            upload_bytes(registry, layer.digest, || Ok(packed)).await?;
            layers.push(layer);
        }
    }
    if layers.is_empty() {
        return Ok(None);
    }

    let config = Descriptor::new(EMPTY_CONFIG, Digest::of(b"{}"), 2);
    upload_bytes(registry, config.digest, || Ok(b"{}".to_vec())).await?;
    let listing =
        Manifest { schema_version: 2, media_type: MANIFEST.into(), artifact_type: Some(PACKED.into()), config, layers };
    let text = serde_json::to_vec(&listing).map_err(|error| local(error.to_string()))?;
    send(registry, Method::PUT, &registry.url("manifests", &tag_of(image.digest)), MANIFEST, text).await?;

    Ok(gap.map(|gap| {
        let host = &registry.session.transport.host;
        format!("deltas may be missing, because registry {host} did not list all tags: {gap}; name the bases with --delta-from")
    }))
}

/// Returns the manifests of the versions that devices are likely to have.
async fn earlier_manifests(registry: &Registry<'_>, tags: Vec<String>) -> Result<Vec<Manifest>, Failure> {
    let mut manifests = Vec::new();
    for tag in tags {
        let text = registry.tagged(&tag).await?;
        let text =
            text.ok_or_else(|| registry.refused(format!("the repository has no tag {tag:?} to take a delta from")))?;
        // Another kind of image may share the repository.
        if let Ok((resolved, _)) = select_platform(registry, Digest::of(&text), text).await {
            manifests.extend(Manifest::parse(&resolved.text));
        }
    }
    Ok(manifests)
}

/// Returns the last tags up to `current` in the order of versions. A tag that is pushed again is its own predecessor.
fn preceding(mut tags: Vec<String>, current: &str) -> Vec<String> {
    tags.retain(|tag| !tag.starts_with("sha256-") && version_key(tag) <= version_key(current));
    tags.sort_by_cached_key(|tag| std::cmp::Reverse(version_key(tag)));

    let own = usize::from(tags.first().is_some_and(|tag| tag == current));
    tags.truncate(DEFAULT_BASES + own);
    tags
}

/// Returns a key in which runs of digits compare as numbers, so that `1.9` precedes `1.10`.
fn version_key(tag: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = tag.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { usize::MAX }, run.to_vec())).collect()
}

/// Returns the layer that has the same role in an `earlier` version as `blob` has in `manifest`.
fn counterpart<'a>(manifest: &Manifest, blob: &Descriptor, earlier: &'a Manifest) -> Option<&'a Descriptor> {
    let role = |layer: &Descriptor| {
        let code = (layer.media_type == CODE_LAYER).then(|| CodeLayer::of(layer).ok()).flatten();
        code.map(|code| (code.target, code.metering, code.engine))
    };
    let has_role = |layer: &&Descriptor| role(layer) == role(blob);

    let position = manifest.layers.iter().filter(has_role).position(|layer| layer.digest == blob.digest)?;
    earlier.layers.iter().filter(has_role).nth(position)
}

async fn read_base(registry: &Registry<'_>, digest: Digest) -> Result<Vec<u8>, Failure> {
    let mut stream = registry.blob(digest, 0).await?;
    let mut content = Vec::new();
    while content.len() as u64 <= MAX_BLOB
        && let Some(bytes) = registry.next(&mut stream).await?
    {
        content.extend_from_slice(&bytes);
    }

    match Digest::of(&content) == digest {
        true => Ok(content),
        false => Err(registry.refused(format!("blob {digest} of an earlier version is damaged"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bases_are_the_preceding_versions() {
        let all = "1.10 1.2 latest 1.9 1.11 2.0 1.8 sha256-00.packed";
        let bases = |current| preceding(all.split(' ').map(String::from).collect(), current).join(" ");

        assert_eq!(bases("1.12"), "1.11 1.10 1.9");
        assert_eq!(bases("1.10"), "1.10 1.9 1.8 1.2");
        assert_eq!(bases("latest"), "latest 2.0 1.11 1.10");
        assert_eq!(bases("0.1"), "");
    }
}
