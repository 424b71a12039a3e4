//! The steps of a pull: resolve the manifest through any multi-platform indexes, download the blobs that the store
//! lacks, and import the image.

use std::path::Path;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;

use super::client::Registry;
use super::failure::{PullErrorKind, PullFailure};
use super::partial::Partial;
use super::pull::{Progress, Pull};
use crate::digest::Digest;
use crate::gc::Disk;
use crate::import::MAX_NESTING;
use crate::layout::MAX_DOCUMENT;
use crate::oci::{Descriptor, Index, MANIFEST, Manifest};
use crate::staging::Staging;
use crate::store::layer_limit;
use crate::{ImageStore, Imported, Reference};

/// Maximum number of attempts to download a blob. The partial blob is kept for the next pull.
const MAX_ATTEMPTS: usize = 4;
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval for polling a partial blob that another process has locked.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Pulls the image.
pub(super) async fn pull(request: &Pull, progress: &mut dyn FnMut(Progress)) -> Result<Imported, PullFailure> {
    let image: Reference = request.image.parse().map_err(crate::StoreError::from)?;
    let store = ImageStore::at(&request.store);
    let (registry, top, text) = connect(request, &image).await?;
    let (digest, text) = select_platform(&registry, top, text).await?;
    let names = names(&image, top, digest);
    // Most update checks find the image that is already stored. A damaged one is downloaded again.
    if store.open_leased(&image.with_digest(digest)).is_ok_and(|held| held.is_some()) {
        store.add_names(digest, &names)?;
        return Ok(Imported { digest, names, notes: Vec::new() });
    }
    let manifest = Manifest::parse(&text).map_err(|detail| registry.refused(detail))?;
    let staging = Staging::begin(&store)?;
    staging.put(MANIFEST, &text)?;
    let missing_blobs = missing(&store, &registry, &manifest)?;
    let mut bytes = Progress { done: 0, total: missing_blobs.iter().map(|blob| blob.size).sum() };
    check_free_space(&store, &missing_blobs)?;
    for blob in missing_blobs {
        let before = bytes.done;
        let mut report = |done: u64| {
            bytes.done = before + done;
            progress(bytes);
        };
        fetch(&registry, &store, &staging, blob, &mut report).await?;
        report(blob.size);
    }
    let staged = store.validate(staging, digest, Path::new(&request.image), &names, None)?;
    let imported = staged.imported();
    store.commit(vec![staged], |_| Ok(()), || Ok(()))?;
    Ok(imported)
}

/// Tries each login in turn. Returns the client that the registry accepts, and the digest and bytes of the image's
/// top-level manifest.
async fn connect<'a>(request: &'a Pull, image: &'a Reference) -> Result<(Registry<'a>, Digest, Vec<u8>), PullFailure> {
    let logins: Vec<_> = match request.logins.as_slice() {
        [] => vec![None],
        logins => logins.iter().map(Some).collect(),
    };
    let mut denials: Vec<String> = Vec::new();
    for login in logins {
        let registry = Registry::new(request, image, login)?;
        let found = match registry.authenticate().await {
            Ok(()) => registry.manifest(None).await,
            Err(error) => Err(error),
        };
        match found {
            Ok((digest, text)) => return Ok((registry, digest, text)),
            Err(error) if error.why == PullErrorKind::Denied => denials.push(error.message),
            Err(error) => return Err(error),
        }
    }
    denials.extend(request.problems.iter().cloned());
    Err(PullFailure::new(PullErrorKind::Denied, denials.join("; ")))
}

/// Resolves a multi-platform image to the manifest for Wasm.
async fn select_platform(
    registry: &Registry<'_>,
    mut digest: Digest,
    mut text: Vec<u8>,
) -> Result<(Digest, Vec<u8>), PullFailure> {
    for _ in 0..MAX_NESTING {
        if !is_index(&text) {
            return Ok((digest, text));
        }
        let index: Index =
            serde_json::from_slice(&text).map_err(|error| registry.refused(format!("invalid OCI index: {error}")))?;
        let chosen = index.choose().map_err(|detail| registry.refused(detail))?.digest;
        (digest, text) = registry.manifest(Some(chosen)).await?;
    }
    Err(registry.refused("image indexes are nested too deeply"))
}

/// Returns whether a document is an image index. Its media type is optional.
fn is_index(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Document {
        #[serde(default)]
        media_type: String,
        #[serde(default)]
        manifests: Option<Value>,
    }
    serde_json::from_slice(text).is_ok_and(|document: Document| {
        Descriptor::new(&document.media_type, Digest::of(text), 0).is_index()
            || document.media_type.is_empty() && document.manifests.is_some()
    })
}

/// Returns the names to record for the image: its tag, and the requested digest if that is the digest of an index.
fn names(image: &Reference, top: Digest, digest: Digest) -> Vec<String> {
    let tagged = image.has_tag().then(|| image.tagged());
    let pinned = (image.digest() == Some(top) && top != digest).then(|| image.image_id(top));
    tagged.into_iter().chain(pinned).collect()
}

/// Returns the blobs that the store lacks, without duplicates.
fn missing<'m>(
    store: &ImageStore,
    registry: &Registry<'_>,
    manifest: &'m Manifest,
) -> Result<Vec<&'m Descriptor>, PullFailure> {
    let mut missing_blobs: Vec<&Descriptor> = Vec::new();
    for (n, blob) in manifest.blobs().enumerate() {
        // The first blob is the config, and the others are layers.
        let limit = if n == 0 { MAX_DOCUMENT } else { layer_limit(blob).map_err(|detail| registry.refused(detail))? };
        if blob.size > limit {
            let detail = format!("blob {} is bigger than this node's limit of {limit} bytes", blob.digest);
            return Err(registry.refused(detail));
        }
        if !missing_blobs.iter().any(|known| known.digest == blob.digest) && store.checked_blob(blob.digest).is_err() {
            missing_blobs.push(blob);
        }
    }
    Ok(missing_blobs)
}

/// Checks for free space before the download starts, because a full disk affects the whole node.
fn check_free_space(store: &ImageStore, missing_blobs: &[&Descriptor]) -> Result<(), PullFailure> {
    let downloaded = |blob: &Descriptor| {
        let path = store.partials().join(blob.digest.hex());
        std::fs::metadata(path).map_or(0, |metadata| metadata.len()).min(blob.size)
    };
    let needed = missing_blobs.iter().fold(0_u64, |sum, blob| sum.saturating_add(blob.size - downloaded(blob)));
    let disk = Disk::from_path(store.folder()).map_err(|error| PullFailure::from_io(store.folder(), &error))?;
    if needed <= disk.available {
        return Ok(());
    }
    let remedy = "`husk image gc --all` removes unused images";
    let message = format!(
        "not enough disk space: the image needs {needed} more bytes, and {} has {} free; {remedy}",
        store.folder().display(),
        disk.available
    );
    Err(PullFailure::new(PullErrorKind::NoRoom, message))
}

/// Downloads a blob into the staging directory.
async fn fetch(
    registry: &Registry<'_>,
    store: &ImageStore,
    staging: &Staging,
    blob: &Descriptor,
    report: &mut dyn FnMut(u64),
) -> Result<(), PullFailure> {
    let dir = store.partials();
    let disk_error = |error: std::io::Error| PullFailure::from_io(&dir, &error);
    let mut partial = lock_partial(registry, &dir, blob).await?;
    // The previous holder of the lock may have committed the blob to the store.
    if store.checked_blob(blob.digest).is_ok() {
        return partial.discard().map_err(disk_error);
    }
    let mut attempts_left = MAX_ATTEMPTS;
    loop {
        let is_fresh_download = partial.len() == 0;
        match transfer(registry, &mut partial, blob, report).await {
            Ok(()) if partial.digest() == blob.digest => {
                return partial.finish(&staging.blob(blob.digest)).map_err(disk_error);
            }
            Ok(()) => {
                let found = partial.digest();
                partial.restart().map_err(disk_error)?;
                if is_fresh_download {
                    partial.discard().map_err(disk_error)?;
                    let (expected, size) = (blob.digest, blob.size);
                    let detail = format!(
                        "blob {expected} of {size} bytes arrived with the digest {found}: it was damaged or changed"
                    );
                    return Err(registry.refused(detail));
                }
                // The resumed part may have been corrupted by a power loss, so retry from the start.
            }
            Err(error) if error.is_transient() && attempts_left > 1 => {
                attempts_left -= 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => {
                // Do not leave the disk full.
                if error.why == PullErrorKind::NoRoom {
                    partial.discard().map_err(disk_error)?;
                }
                return Err(error);
            }
        }
    }
}

/// Locks the partial file of a blob, waiting for as long as another process makes progress on it.
async fn lock_partial(registry: &Registry<'_>, dir: &Path, blob: &Descriptor) -> Result<Partial, PullFailure> {
    let (mut last_size, mut last_progress) = (0, Instant::now());
    loop {
        let partial = Partial::try_open(dir, blob.digest, blob.size);
        if let Some(partial) = partial.map_err(|error| PullFailure::from_io(dir, &error))? {
            return Ok(partial);
        }
        let bytes = std::fs::metadata(dir.join(blob.digest.hex())).map_or(0, |metadata| metadata.len());
        if bytes != last_size {
            (last_size, last_progress) = (bytes, Instant::now());
        }
        if last_progress.elapsed() > registry.idle() {
            let detail =
                format!("another process is fetching blob {} with no progress for {:?}", blob.digest, registry.idle());
            return Err(PullFailure::new(PullErrorKind::Node, registry.refused(detail).message));
        }
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
}

/// Downloads the missing part of a blob.
async fn transfer(
    registry: &Registry<'_>,
    partial: &mut Partial,
    blob: &Descriptor,
    report: &mut dyn FnMut(u64),
) -> Result<(), PullFailure> {
    if partial.len() >= blob.size {
        return Ok(());
    }
    let mut content = registry.blob(blob.digest, partial.len()).await?;
    if !content.is_resumed && partial.len() > 0 {
        partial.restart().map_err(|error| PullFailure::from_io(partial.path(), &error))?;
    }
    while partial.len() < blob.size {
        let Some(bytes) = content.next().await? else {
            let detail = format!("blob {} ends after {} of {} bytes", blob.digest, partial.len(), blob.size);
            return Err(PullFailure::new(PullErrorKind::Away, registry.refused(detail).message));
        };
        // Ignore bytes beyond the declared size. A blob that really is longer then fails the digest check.
        let rest = usize::try_from(blob.size - partial.len()).unwrap_or(usize::MAX).min(bytes.len());
        partial.append(&bytes[..rest]).map_err(|error| PullFailure::from_io(partial.path(), &error))?;
        report(partial.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_is_detected_by_media_type_or_content() {
        for (text, expected) in [
            (r#"{"mediaType": "application/vnd.oci.image.index.v1+json", "manifests": []}"#, true),
            (r#"{"mediaType": "application/vnd.docker.distribution.manifest.list.v2+json"}"#, true),
            (r#"{"schemaVersion": 2, "manifests": []}"#, true),
            (r#"{"mediaType": "application/vnd.oci.image.manifest.v1+json", "manifests": []}"#, false),
            (r#"{"schemaVersion": 2, "config": {}, "layers": []}"#, false),
            ("[]", false),
            ("", false),
        ] {
            assert_eq!(is_index(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn image_keeps_its_requested_names() {
        let [index, manifest] = [Digest::of(b"index"), Digest::of(b"manifest")];
        let names = |image: String, top| super::names(&image.parse().expect("a name"), top, manifest);
        assert_eq!(names("a.b/c:1".into(), index), ["a.b/c:1"]);
        assert_eq!(names("a.b/c".into(), manifest), ["a.b/c:latest"]);
        assert_eq!(names(format!("a.b/c@{manifest}"), manifest), [""; 0]);
        assert_eq!(names(format!("a.b/c@{index}"), index), [format!("a.b/c@{index}")]);
        assert_eq!(names(format!("a.b/c:1@{index}"), index), ["a.b/c:1".to_owned(), format!("a.b/c@{index}")]);
    }
}
