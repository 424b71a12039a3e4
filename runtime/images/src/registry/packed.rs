//! Smaller forms of an image's blobs: each one compressed, and as deltas against the blobs of earlier versions.
//!
//! They are the layers of a second manifest, whose tag is derived from the image's digest. The image itself does not
//! change, so every client can pull it. That manifest needs no signature, because each result is checked against the
//! digest of the blob.

pub(super) mod publish;

use std::fs::File;
use std::io::{self, Write};

use super::client::Registry;
use super::download::{download, lock_partial};
use super::failure::{Failure, PullErrorKind};
use super::partial::Partial;
use crate::oci::{DOCUMENT, Descriptor, Manifest};
use crate::{Digest, ImageStore, files};

/// Media type of a packed blob, and artifact type of the manifest that lists them.
const PACKED: &str = "application/vnd.husk.packed.v1";
/// The annotations of a layer: the digest of the blob that it produces, and of the one that it needs for that.
const OF: &str = "dev.husk.of";
const BASE: &str = "dev.husk.base";
/// Maximum size of a blob that is packed, and of a base. Both are held in memory.
const MAX_BLOB: u64 = 32 << 20;
/// Minimum size of a blob that is packed. Below it, the further requests would cost more than they save.
const MIN_BLOB: u64 = 8 << 10;

/// Returns the tag of the packed blobs of the image with this manifest.
fn tag_of(manifest: Digest) -> String {
    format!("sha256-{}.packed", manifest.hex())
}

fn is_worth_packing(blob: &Descriptor) -> bool {
    (MIN_BLOB..=MAX_BLOB).contains(&blob.size)
}

/// The packed blobs that a registry offers for one image.
#[derive(Default)]
pub(super) struct Offer(Vec<Descriptor>);

impl Offer {
    /// Asks the registry, unless none of the `missing` blobs can have a packed form.
    pub(super) async fn fetch(
        registry: &Registry<'_>,
        manifest: Digest,
        missing: &[&Descriptor],
    ) -> Result<Self, Failure> {
        if !missing.iter().any(|blob| is_worth_packing(blob)) {
            return Ok(Self::default());
        }

        let text = registry.tagged(&tag_of(manifest)).await?.unwrap_or_default();
        let listing = husk_api::go_json::from_slice::<Manifest>(&text, DOCUMENT);
        let layers = listing.map(|listing| listing.layers).unwrap_or_default();
        Ok(Self(layers.into_iter().filter(|layer| layer.media_type == PACKED).collect()))
    }

    /// Fills `partial` from the smallest usable form of `blob`, if there is one. The caller checks the digest, and
    /// downloads the blob itself if it is incomplete or wrong.
    pub(super) async fn fill(
        &self,
        registry: &Registry<'_>,
        store: &ImageStore,
        blob: &Descriptor,
        partial: &mut Partial,
        report: &mut dyn FnMut(u64),
    ) -> Result<(), Failure> {
        let Some((layer, base)) = self.choose(store, blob, blob.size.saturating_sub(partial.len())) else {
            return Ok(());
        };

        let started = lock_partial(registry, &store.partials(), layer).await?;
        let before = started.len();
        let mut has_advanced = false;
        let mut scaled = |done: u64| {
            has_advanced |= done > before;
            report(done * blob.size / layer.size.max(1));
        };

        let packed = match download(registry, started, layer, &mut scaled).await {
            Ok(packed) => packed,
            // The next pull resumes this download, which is shorter than that of the blob. Without any progress, the
            // registry may fail for this form alone.
            Err(failure) if failure.why() == PullErrorKind::Away && has_advanced => return Err(failure),
            Err(_) => return Ok(()),
        };

        let unpacked = partial
            .restart()
            .and_then(|()| husk_update::unpack(File::open(packed.path())?, &base, blob.size, &mut Appender(partial)));
        // A failure of the disk recurs in the caller's download, which reports it.
        let _ = packed.discard();
        let _ = unpacked.or_else(|_| partial.restart());
        Ok(())
    }

    /// Returns the smallest layer below `limit` bytes that produces `blob`, with the content of its base.
    fn choose(&self, store: &ImageStore, blob: &Descriptor, limit: u64) -> Option<(&Descriptor, Vec<u8>)> {
        let wanted = blob.digest.to_string();
        let is_candidate = |layer: &&Descriptor| {
            layer.annotations.get(OF) == Some(&wanted) && layer.size < limit && layer.digest != blob.digest
        };
        let mut candidates: Vec<_> = self.0.iter().filter(is_candidate).filter(|_| is_worth_packing(blob)).collect();
        candidates.sort_by_key(|layer| layer.size);

        candidates.into_iter().find_map(|layer| match layer.annotations.get(BASE) {
            None => Some((layer, Vec::new())),
            Some(base) => Some((layer, files::read(&store.checked_blob(base.parse().ok()?).ok()?, MAX_BLOB).ok()?)),
        })
    }
}

struct Appender<'a>(&'a mut Partial);

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
