//! Verifies the images of a backup for a node that requires signatures.
//!
//! The backup's index is not signed, so its signers and its list of native code are derived again from the proofs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use husk_engine::{ENGINE_VERSION, can_compile};

use super::trust::Trust;
use crate::binding::describe_content;
use crate::code::{AcceptedCode, CodeSelection};
use crate::index::{Index, Record};
use crate::oci::Manifest;
use crate::store::export::{Export, SavedIndex};
use crate::{Digest, ImageStore, files};

/// The facts that valid signatures of trusted keys establish.
#[derive(Default)]
struct Verified {
    /// The IDs of the keys by manifest digest.
    signers: BTreeMap<Digest, BTreeSet<Digest>>,
    code: Vec<AcceptedCode>,
}

impl Export {
    /// Describes the images that a node which runs only those signed by `trust` could not restore.
    pub fn unproven(&self, saved: &SavedIndex, trust: &Trust) -> Vec<String> {
        let mut index = saved.index.clone();
        let lost = restrict_all(&mut index, &self.store, trust);
        describe(&index, &lost, &self.store.retained_images(&index).unwrap_or_else(|_| lost.clone()))
    }
}

impl SavedIndex {
    /// Completes the store whose blobs were unpacked in the data directory `staged`.
    ///
    /// A node that runs only signed images passes its keys as `required`. The result describes the images that they do
    /// not confirm. The records of bundles and their versions are restored in any case.
    pub fn install(
        self,
        intact: &[Digest],
        staged: &Path,
        data_dir: &Path,
        required: Option<&Trust>,
    ) -> io::Result<Vec<String>> {
        self.install_with(intact, staged, data_dir, |index, staged, current| {
            required.map_or(Ok(Vec::new()), |trust| verify(index, staged, current, trust))
        })
    }
}

/// Makes an image in `staged` count as signed only if `trust` confirms it, or replaces it by the same content from the
/// `current` store. Returns a description of each bundle and image that can no longer run.
fn verify(index: &mut Index, staged: &ImageStore, current: &ImageStore, trust: &Trust) -> io::Result<Vec<String>> {
    let unusable = restrict_all(index, staged, trust);

    // A new card has its own bundle, which an earlier release may have imported on the old one without a proof.
    let own = current.snapshot().unwrap_or_default();
    let content = |store: &ImageStore, image| store.manifest(image).ok().map(|(_, it)| describe_content(&it));
    let mut lost = Vec::new();
    for image in unusable {
        let wanted = content(staged, image);
        let substitute = own.images.iter().find(|(digest, record)| {
            is_usable(record)
                && record.also_signed_by.iter().chain(&record.signed_by).any(|key| trust.knows(*key))
                && wanted.is_some()
                && content(current, **digest) == wanted
                && record.blobs.iter().all(|blob| current.checked_blob(*blob).is_ok())
        });
        let Some((digest, record)) = substitute else {
            lost.push(image);
            continue;
        };

        for blob in &record.blobs {
            files::remove(&staged.blob(*blob))?;
            fs::copy(current.repaired_blob(*blob), staged.blob(*blob))?;
        }
        index.images.insert(*digest, record.clone());
        own.proofs.iter().for_each(|proof| index.add_proof(proof.clone()));
        redirect(index, image, *digest);
    }

    let retained = staged.retained_images(index).map_err(io::Error::other)?;
    Ok(describe(index, &lost, &retained))
}

/// Removes all that no signature confirms from the records of images, and returns the images that this makes unusable.
fn restrict_all(index: &mut Index, store: &ImageStore, trust: &Trust) -> Vec<Digest> {
    let verified = Verified::new(index, store, trust);

    let mut unusable = Vec::new();
    for (image, record) in &mut index.images {
        let was_usable = is_usable(record);
        verified.restrict(*image, record);
        unusable.extend((was_usable && !is_usable(record)).then_some(*image));
    }
    unusable
}

impl Verified {
    fn new(index: &Index, store: &ImageStore, trust: &Trust) -> Self {
        let mut verified = Self::default();
        for (manifest, key) in index.proofs.iter().flat_map(|proof| proof.verify(trust)) {
            verified.signers.entry(manifest).or_default().insert(key);
        }

        let stored = index.images.keys().filter_map(|image| store.document(*image).ok());
        let attached = index.proofs.iter().flat_map(|proof| &proof.manifests).map(|text| text.as_bytes().to_vec());
        for text in stored.chain(attached).filter(|text| verified.signers.contains_key(&Digest::of(text))) {
            let selection = Manifest::parse(&text).and_then(|manifest| CodeSelection::new(&manifest, true));
            verified.code.extend(selection.into_iter().flat_map(|selection| selection.accepted));
        }
        verified
    }

    /// Removes the signers and the code from an image's record that no signature confirms.
    fn restrict(&self, image: Digest, record: &mut Record) {
        let mut signers = self.signers.get(&image).cloned().unwrap_or_default();
        record.signed_by = record.signed_by.and_then(|key| signers.take(&key)).or_else(|| signers.pop_first());
        record.also_signed_by = signers;

        let is_signed = record.signed_by.is_some();
        for code in record.code.extract_if(.., |code| !is_signed || !self.code.contains(code)) {
            record.blobs.retain(|blob| *blob != code.blob);
        }
    }
}

fn is_usable(record: &Record) -> bool {
    record.signed_by.is_some() && (can_compile() || record.code.iter().any(|code| code.engine == ENGINE_VERSION))
}

/// Makes the names, the bindings and the bundles of one image refer to another.
fn redirect(index: &mut Index, from: Digest, to: Digest) {
    let mut places = Vec::from_iter(index.references.values_mut());
    places.extend(index.bindings.iter_mut().flat_map(|binding| &mut binding.images).map(|(_, image)| image));
    for bundle in index.bundles.values_mut() {
        places.extend(&mut bundle.images);
        places.extend(bundle.names.iter_mut().flat_map(BTreeMap::values_mut));
    }
    places.into_iter().filter(|image| **image == from).for_each(|image| *image = to);
}

/// Describes the lost images, except those of earlier releases that no object refers to.
fn describe(index: &Index, lost: &[Digest], retained: &[Digest]) -> Vec<String> {
    const CAUSE: &str = "the backup has no signature by a key that the node trusts";

    let mut messages = Vec::new();
    for (name, bundle) in &index.bundles {
        if bundle.images.iter().any(|image| lost.contains(image)) {
            messages.push(format!("the images of the bundle {name}, for which {CAUSE}; import the bundle again"));
        }
    }

    for image in lost.iter().filter(|image| index.bundles.values().all(|bundle| !bundle.images.contains(image))) {
        if retained.contains(image) || !index.is_from_bundle(*image) {
            let name = index.names(*image).pop().unwrap_or_else(|| image.to_string());
            messages.push(format!("the image {name}, for which {CAUSE}; import its bundle, or remove the image"));
        }
    }
    messages
}
