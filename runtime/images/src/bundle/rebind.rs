//! Finds the images of the pods that Husk 0.5.0 or earlier has imported, which recorded no [`Binding`].
//!
//! Their tags may have moved since. The search therefore tries combinations of stored images, the likeliest first, and
//! accepts only the one that has the digest in the pod's annotation.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use husk_api::bundle::Head;
use sha2::{Digest as _, Sha256};

use super::objects::{Contents, read_installed};
use super::pods::ForNode;
use crate::binding::{Shipment, describe_content};
use crate::index::{Binding, BundleRecord, Index};
use crate::{Digest, ImageStore, StoreError};

/// Maximum number of combinations for one pod, which take about a second on a slow board.
const MAX_COMBINATIONS: usize = 1 << 18;

/// A stored image.
struct Candidate {
    digest: Digest,
    content: String,
    /// The file names of its layers, which rarely change between releases.
    titles: Vec<String>,
    imported: u64,
}

/// Records the missing bindings of the installed bundles, and of those `revisions` whose digests have none.
///
/// # Errors
/// Fails if the store cannot be read or written.
pub fn rebind(data_dir: &Path, node: &ForNode, revisions: &[Shipment]) -> Result<(), StoreError> {
    let store = ImageStore::of(data_dir);
    let index = store.snapshot()?;
    let is_unknown = |content: Digest| !index.is_bound(content) && !index.lost.contains(&content);
    if !index.bundles.values().any(BundleRecord::lacks_names) && !revisions.iter().any(|it| is_unknown(it.content)) {
        return Ok(());
    }
    if index.images.is_empty() {
        return Ok(());
    }

    store.change(|index| {
        let stored = candidates(&store, index)?;
        for (name, record) in index.bundles.clone().into_iter().filter(|(_, record)| record.lacks_names()) {
            rebind_installed(index, &stored, data_dir, node, &name, record);
        }

        let all = Vec::from_iter(&stored);
        for shipment in revisions {
            if index.is_bound(shipment.content) || index.lost.contains(&shipment.content) {
                continue;
            }
            match search(index, &all, shipment) {
                Some(binding) => index.bind(binding),
                None => drop(index.lost.insert(shipment.content)),
            }
        }
        Ok(())
    })
}

/// Returns the digests that have a binding, or for which the search has failed. Returns `None` for a node
/// without bundles.
///
/// # Errors
/// Fails if the store cannot be read.
pub fn known_shipments(data_dir: &Path) -> Result<Option<BTreeSet<String>>, StoreError> {
    let index = ImageStore::of(data_dir).snapshot()?;
    let known = index.bindings.iter().map(|binding| &binding.content).chain(&index.lost).map(Digest::to_string);
    Ok((!index.bundles.is_empty()).then(|| known.collect()))
}

fn rebind_installed(
    index: &mut Index,
    stored: &[Candidate],
    data_dir: &Path,
    node: &ForNode,
    name: &str,
    mut record: BundleRecord,
) {
    // The next start tries an unreadable file again.
    let Ok(text) = read_installed(data_dir, name, &record) else { return };
    let own = Vec::from_iter(stored.iter().filter(|image| record.images.contains(&image.digest)));

    let mut names = index.names_of(&record);
    for item in Contents::read(&text, None, node).items.values() {
        let shipment =
            Head::new(&text).images_digest(&item.key).and_then(|content| Shipment::new(content, &item.images));
        if let Some(binding) = shipment.and_then(|shipment| search(index, &own, &shipment)) {
            names.extend(binding.images.iter().cloned());
            index.bind(Binding { bundle: name.to_owned(), ..binding });
        }
    }

    record.names = Some(names);
    index.bundles.insert(name.to_owned(), record);
}

fn candidates(store: &ImageStore, index: &Index) -> Result<Vec<Candidate>, StoreError> {
    let mut all = Vec::new();
    for (&digest, record) in &index.images {
        let manifest = match store.manifest(digest) {
            Ok((_, manifest)) => manifest,
            // The image must not count as lost because of an error that may pass.
            Err(error @ StoreError::Io { .. }) => return Err(error),
            Err(_) => continue,
        };

        let titles = manifest.blobs().filter_map(|blob| blob.title()).map(str::to_owned).collect();
        all.push(Candidate { digest, content: describe_content(&manifest), titles, imported: record.imported });
    }
    Ok(all)
}

/// Returns the images in `pool` whose content has the digest of a shipment.
fn search(index: &Index, pool: &[&Candidate], shipment: &Shipment) -> Option<Binding> {
    let names = BTreeSet::from_iter(&shipment.names);
    let ranked = BTreeMap::from_iter(names.into_iter().map(|name| (name, rank(index, pool, name))));

    // The number of candidates per name grows for as long as their combinations are within the limit.
    let exponent = u32::try_from(ranked.len()).ok()?;
    let is_affordable = |width: &usize| width.checked_pow(exponent).is_some_and(|all| all <= MAX_COMBINATIONS);
    let widest = (1..=pool.len() + 1).take_while(is_affordable).last()?;

    let mut chosen = Vec::new();
    let is_found = [1, widest.min(4), widest]
        .into_iter()
        .any(|width| Search { shipment, ranked: &ranked, width }.extend(&mut chosen, &Sha256::new()));

    let images = shipment.names.iter().zip(chosen).filter_map(|(name, image)| Some((name.clone(), image?.digest)));
    is_found.then(|| Binding { content: shipment.content, bundle: String::new(), images: images.collect() })
}

/// Orders the candidates for a name. The last one stands for an image that the bundle did not contain.
fn rank<'a>(index: &Index, pool: &[&'a Candidate], name: &str) -> Vec<Option<&'a Candidate>> {
    let tagged = pool.iter().find(|image| index.references.get(name) == Some(&image.digest));
    let mut ranked = pool.to_vec();
    ranked.sort_by_key(|image| {
        let likeness = tagged.map(|tagged| (tagged.digest == image.digest, tagged.titles == image.titles));
        Reverse((likeness, image.imported))
    });

    ranked.into_iter().map(Some).chain([None]).collect()
}

/// A search among the first `width` candidates of each name.
struct Search<'a> {
    shipment: &'a Shipment,
    ranked: &'a BTreeMap<&'a String, Vec<Option<&'a Candidate>>>,
    width: usize,
}

impl<'a> Search<'a> {
    /// Completes the choice of images, whose content `hash` covers. Returns false, with the choice unchanged, if no
    /// completion has the wanted digest.
    fn extend(&self, chosen: &mut Vec<Option<&'a Candidate>>, hash: &Sha256) -> bool {
        let names = &self.shipment.names;
        let Some(name) = names.get(chosen.len()) else {
            return hash.clone().finalize()[..] == self.shipment.content.bytes();
        };

        let earlier = names.iter().zip(chosen.iter()).find(|(known, _)| *known == name).map(|(_, image)| [*image]);
        let options = earlier.as_ref().map_or(self.ranked[name].as_slice(), |image| image);

        options.iter().take(self.width).any(|image| {
            let hash = hash.clone().chain_update(image.map_or("", |image| &image.content));
            chosen.push(*image);

            let is_found = self.extend(chosen, &hash);
            chosen.truncate(chosen.len() - usize::from(!is_found));
            is_found
        })
    }
}
