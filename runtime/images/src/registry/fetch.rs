//! The steps of a pull: resolve the manifest through any multi-platform indexes, download the blobs that the store
//! lacks, and import the image.

use std::collections::BTreeMap;
use std::path::Path;

use husk_engine::{Target, can_compile};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::client::Registry;
use super::download::{download, lock_partial};
use super::failure::{Candidate, Failure, PullErrorKind, PullFailure};
use super::packed::Offer;
use super::pull::{Progress, Pull};
use super::transport::Transport;
use super::{finished, signatures};
use crate::access::{ImageAccess, Login};
use crate::bundle::trust::is_revoked;
use crate::bundle::{Trust, is_attested};
use crate::code::{CodeSelection, is_needed};
use crate::digest::Digest;
use crate::disk::Disk;
use crate::layout::{MAX_DOCUMENT, MAX_NESTING, Resolved};
use crate::message::json_error;
use crate::oci::{Descriptor, Index, MANIFEST, Manifest};
use crate::proof::Proof;
use crate::store::staging::Staging;
use crate::store::{LeasedImage, layer_limit};
use crate::{ImageStore, Imported, Reference};

/// The remedy for an image without a trusted signature.
const SIGN_AND_PUSH: &str = "publish it with `husk bundle build`, `husk bundle sign` and `husk bundle push`";

/// The top-level manifest that a name currently refers to.
enum Top {
    /// The store has an intact image, whose manifest is `manifest`, for the digest `top`.
    Stored { top: Digest, manifest: Digest },
    /// The digest and the bytes of the downloaded manifest or index.
    Fetched(Digest, Vec<u8>),
}

/// Pulls the image of `request` from the registry of `source`, which may be a mirror with its own name for it.
pub(super) async fn pull(
    request: &Pull,
    source: &Pull,
    progress: &mut dyn FnMut(Progress),
) -> Result<Imported, Failure> {
    let image: Reference = request.image.parse().map_err(crate::StoreError::from)?;
    let store = ImageStore::at(&request.store);
    if !request.trusted_keys.is_empty() {
        store.trust_only(request.trusted_keys.clone(), is_revoked);
    }
    let remote: Reference = source.image.parse().map_err(crate::StoreError::from)?;
    let transport = Transport::new(source, remote.registry())?;
    let (registry, login, top) = connect([request, source], &transport, [&image, &remote], &store).await?;
    let (top, (Resolved { digest, text, indexes }, annotations)) = match top {
        Top::Stored { top, manifest } => return add_names(&store, manifest, login, names(&image, top, manifest), &[]),
        Top::Fetched(top, text) => (top, select_platform(&registry, top, text).await?),
    };
    if let Some(query) = &request.signatures_of {
        return signatures::record(&registry, &store, &image, query, annotations).await;
    }

    let trust = Trust::read(&request.trusted_keys).0;
    let annotations = signatures::latest(&registry, &trust, &image, digest, annotations).await?;
    let (names, index_names) = (names(&image, top, digest), image.image_ids(&indexes));
    let signers = signers(request, &store, &annotations, &image, digest).map_err(|detail| registry.refused(detail))?;
    let signed_by = signers.first().copied();
    if signed_by.is_none() && stored(&store, &image, digest).is_some() {
        return add_names(&store, digest, login, names, &index_names);
    }
    let manifest = Manifest::parse(&text).map_err(|detail| registry.refused(detail))?;
    let code = CodeSelection::new(&manifest, signed_by.is_some()).map_err(|detail| registry.refused(detail))?;
    let usable_code = manifest.code().filter(|layer| code.usable().any(|code| code.blob == layer.digest));
    let needed_code =
        usable_code.filter(|layer| is_needed(&manifest, layer, &request.metering, request.fuel_counter()));
    let blobs: Vec<_> = manifest.blobs().chain(needed_code).collect();
    let (partials, missing_blobs) = (store.partials(), missing(&store, &registry, &blobs)?);
    let candidate = Candidate { manifest: digest, signed_by };
    let mut is_downloaded = false;
    let import = async {
        finished::touch(&partials, &missing_blobs);
        if let Some(refused) =
            request.refused.as_ref().filter(|refused| refused.unusable.as_deref() == Some(&candidate))
        {
            return Err(refused.reported.clone().into());
        }
        // These checks precede the first write, because waiting pods repeat the pull for as long as it fails.
        drop(store.lock_swept()?);
        check_free_space(&store, &missing_blobs)?;

        // Only `husk bundle push` publishes packed blobs.
        let offer = match is_attested(&annotations) {
            true => Offer::fetch(&registry, digest, &missing_blobs).await?,
            false => Offer::default(),
        };

        let staging = Staging::begin(&store)?;
        staging.put(MANIFEST, &text)?;
        let mut bytes =
            Progress { done: 0, total: missing_blobs.iter().map(|blob| blob.size).fold(0, u64::saturating_add) };
        for blob in &missing_blobs {
            let before = bytes.done;
            let mut report = |done: u64| {
                bytes.done = before + done;
                progress(bytes);
            };
            let is_layer = blob.digest != manifest.config.digest;
            fetch(&registry, &store, &staging, &offer, blob, is_layer, &mut report).await?;
            report(blob.size);

            if request.skips_linux && !is_layer && signed_by.is_none() {
                let config = std::fs::read(staging.blob(blob.digest)).unwrap_or_default();
                super::linux::check(&text, &config, bytes.total).map_err(|detail| registry.refused(detail))?;
            }
        }
        is_downloaded = true;
        let mut staged = store.validate(staging, digest, Path::new(&request.image), &names, signed_by)?;
        // An image that cannot run here must not replace one that does.
        if !can_compile() && !staged.has_code_named(&request.metering) {
            let flags = format!("--target {} --metering {}", Target::here(), request.metering);
            let remedy = format!("build it with `{flags}` and this version of husk");
            return Err(
                registry.refused(format!("this node has no compiler, and the image has no code for it; {remedy}"))
            );
        }
        let proof = Proof::from_annotations(&annotations, digest, &signers);
        staged.signers = signers;
        staged.access = ImageAccess::from_pull(digest, login);
        staged.index_names = index_names;
        let imported = staged.imported();
        let add_proof = |index: &mut crate::index::Index| {
            index.add_proof(proof);
            Ok(())
        };
        store.commit(vec![staged], add_proof, || Ok(()))?;
        Ok::<_, Failure>(imported)
    };
    let result = import.await.map_err(|failure| {
        let is_unusable = is_downloaded && failure.why() == PullErrorKind::Refused;
        Failure { unusable: is_unusable.then(|| Box::new(candidate)), ..failure }
    });
    match &result {
        Err(failure) if failure.why() != PullErrorKind::NoRoom => finished::touch(&partials, &missing_blobs),
        _ => finished::remove(&partials, blobs.iter().copied()),
    }
    result
}

/// Returns the trusted key that signed the image, if any. Fails if there is none and the node cannot do without.
fn signers(
    request: &Pull,
    store: &ImageStore,
    annotations: &BTreeMap<String, String>,
    image: &Reference,
    manifest: Digest,
) -> Result<Vec<Digest>, String> {
    let (trust, problems) = Trust::read(&request.trusted_keys);
    let (cause, rule) = match trust.check_image(annotations, image, manifest) {
        Ok(keys) => return Ok(keys),
        Err(cause) if store.is_signed_only() => {
            (cause, "this node runs only signed images (husk.requireSignedBundles)")
        }
        Err(cause) if !can_compile() => (cause, "this node has no compiler and runs only signed code"),
        Err(_) => return Ok(Vec::new()),
    };
    let problems = problems.iter().map(ToString::to_string);
    Err([format!("{cause}, and {rule}; {SIGN_AND_PUSH}")].into_iter().chain(problems).collect::<Vec<_>>().join("; "))
}

/// Tries each login in turn. Returns the client and the login that the registry accepts, and the image's top-level manifest.
async fn connect<'a>(
    [request, source]: [&'a Pull; 2],
    transport: &'a Transport,
    [image, remote]: [&'a Reference; 2],
    store: &ImageStore,
) -> Result<(Registry<'a>, Option<&'a Login>, Top), Failure> {
    let mut denials: Vec<String> = Vec::new();
    for login in source.logins_to_try() {
        let registry = Registry::new(transport, remote, login, request.idle);
        match top_manifest(request, &registry, login, image, store).await {
            Ok(top) => return Ok((registry, login, top)),
            Err(failure) if failure.why() == PullErrorKind::Denied => denials.push(failure.reported.message),
            Err(failure) => return Err(failure),
        }
    }
    denials.extend(request.problems.iter().cloned());
    Err(Failure::new(PullErrorKind::Denied, denials.join("; ")))
}

/// Looks up the image's name in the registry. If the store has that name, a HEAD request is tried first.
async fn top_manifest(
    request: &Pull,
    registry: &Registry<'_>,
    login: Option<&Login>,
    image: &Reference,
    store: &ImageStore,
) -> Result<Top, Failure> {
    registry.authenticate().await?;
    let current = store.digests([image.clone()])?;
    if !current.is_empty()
        && request.signatures_of.is_none()
        && let Some(top) = registry.head().await?
        && let Some(held) = stored(store, image, top)
        // Any registry can claim a digest. For a new login, it must show that it has the manifest.
        && held.access.accepts(held.digest, login.map(std::slice::from_ref).unwrap_or_default())
    {
        // A signature is bound to a name, and an index may have one that was not trusted at the last pull.
        let needs_signature_check = match (held.is_signed, store.is_signed_only()) {
            (true, signed_only) => signed_only && !current.contains(&held.digest),
            (false, true) => true,
            (false, false) => top != held.digest && !Trust::read(&request.trusted_keys).0.is_empty(),
        };
        if !needs_signature_check {
            return Ok(Top::Stored { top, manifest: held.digest });
        }
    }
    let (top, text) = registry.manifest(None).await?;
    Ok(Top::Fetched(top, text))
}

/// Returns the stored image that has this manifest or index, unless it is missing or damaged.
fn stored(store: &ImageStore, image: &Reference, digest: Digest) -> Option<LeasedImage> {
    store.open_leased(&image.with_digest(digest)).ok()?
}

/// Completes the pull of an image that is already stored.
fn add_names(
    store: &ImageStore,
    digest: Digest,
    login: Option<&Login>,
    names: Vec<String>,
    index_names: &[String],
) -> Result<Imported, Failure> {
    store.add_names(digest, &[&names, index_names].concat(), ImageAccess::from_pull(digest, login))?;
    Ok(Imported { digest, names, notes: Vec::new() })
}

/// Resolves a multi-platform image to the manifest for Wasm. Also returns the annotations of its indexes.
pub(super) async fn select_platform(
    registry: &Registry<'_>,
    mut digest: Digest,
    mut text: Vec<u8>,
) -> Result<(Resolved, BTreeMap<String, String>), Failure> {
    let (mut indexes, mut annotations) = (Vec::new(), BTreeMap::new());
    for _ in 0..MAX_NESTING {
        if !is_index(&text) {
            return Ok((Resolved { digest, text, indexes }, annotations));
        }
        indexes.push(digest);
        let index: Index = husk_api::go_json::from_slice(&text, crate::oci::DOCUMENT)
            .map_err(|error| registry.refused(format!("invalid OCI index: {}", json_error(&error))))?;
        let chosen = index.choose().map_err(|detail| registry.refused(detail))?.digest;
        annotations.extend(index.annotations);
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
        manifests: Option<IgnoredAny>,
    }
    husk_api::go_json::from_slice(text, crate::oci::DOCUMENT).is_ok_and(|document: Document| {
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
    blobs: &[&'m Descriptor],
) -> Result<Vec<&'m Descriptor>, Failure> {
    let mut missing_blobs: Vec<&Descriptor> = Vec::new();
    for (n, blob) in blobs.iter().enumerate() {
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
    let rest = |blob: &Descriptor| blob.size - finished::downloaded(&store.partials(), blob);
    let needed = missing_blobs.iter().fold(0_u64, |sum, blob| sum.saturating_add(rest(blob)));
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

/// Puts a blob into the staging directory. A layer is also kept for the next pull, in case this one fails.
async fn fetch(
    registry: &Registry<'_>,
    store: &ImageStore,
    staging: &Staging,
    offer: &Offer,
    blob: &Descriptor,
    is_layer: bool,
    report: &mut dyn FnMut(u64),
) -> Result<(), Failure> {
    let (dir, staged) = (store.partials(), staging.blob(blob.digest));
    let disk_error = |error: std::io::Error| Failure::from(PullFailure::from_io(&dir, &error));
    let mut partial = lock_partial(registry, &dir, blob).await?;
    // An earlier pull, or the previous holder of the lock, may have downloaded the blob or committed it to the store.
    if finished::reuse(&dir, blob.digest, &staged).map_err(disk_error)? || store.checked_blob(blob.digest).is_ok() {
        return partial.discard().map_err(disk_error);
    }

    offer.fill(registry, store, blob, &mut partial, report).await?;
    let complete = download(registry, partial, blob, report).await?;
    if !is_layer {
        return complete.finish(&staged).map_err(disk_error);
    }
    finished::keep(&dir, blob.digest, complete, &staged).map_err(disk_error)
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
