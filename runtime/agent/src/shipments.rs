//! Finds the pods and revisions of bundles that an earlier release has created, so that they get their bindings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use husk_api::bundle::IMAGES_ANNOTATION;
use husk_api::{trial, view};
use husk_images::bundle::{ForNode, known_shipments, rebind};
use husk_images::{Shipment, StoreError};
use husk_store::{Scope, Store};

/// The resources whose objects can outlast their release, each with the path of its pod or pod template.
const RESOURCES: [(&str, &[&str]); 5] = [
    ("replicasets.apps", &["spec", "template"]),
    ("controllerrevisions.apps", &["data", "spec", "template"]),
    ("jobs.batch", &["spec", "template"]),
    ("pods", &[]),
    (trial::RECORDS, &["good", "pod"]),
];

/// Records the bindings that the image store lacks. Blocks on disk I/O.
pub(crate) fn bind(store: &Store, data_dir: &Path, node: &ForNode) -> Result<(), StoreError> {
    let Some(known) = known_shipments(data_dir)? else { return Ok(()) };
    rebind(data_dir, node, &oldest_shipments(store, &known))
}

/// Returns the shipment of the oldest object with each unknown digest. A client may have edited the names in a later one.
fn oldest_shipments(store: &Store, known: &BTreeSet<String>) -> Vec<Shipment> {
    let mut oldest: BTreeMap<String, (String, Shipment)> = BTreeMap::new();

    for (resource, path) in RESOURCES {
        for object in store.list(Scope { resource, namespace: None }).objects {
            let object = view::Encoded::new(&object.body);
            let pod = path.iter().fold(object.json(), |json, field| json.get(field)).view::<view::PodTemplateSpec>();
            let content = pod.meta().annotations().get(IMAGES_ANNOTATION);
            let Some(content) = content.filter(|content| !known.contains(*content)) else { continue };

            let created = object.view::<view::Object>().meta().creation_timestamp().unwrap_or_default();
            let is_older = |(known, _): &(String, Shipment)| !created.is_empty() && created < known.as_str();
            if oldest.get(content).is_none_or(is_older) {
                oldest.extend(shipment_of(pod).map(|it| (content.to_owned(), (created.to_owned(), it))));
            }
        }
    }
    oldest.into_values().map(|(_, shipment)| shipment).collect()
}

/// Returns the shipment of a pod or a pod template, if it comes from a bundle.
pub(crate) fn shipment_of(pod: view::PodTemplateSpec<'_>) -> Option<Shipment> {
    let containers = pod.spec().init_containers().chain(pod.spec().containers()).map(|container| container.image());
    let volumes = pod.spec().volumes().map(|volume| volume.image().reference()).filter(|name| !name.is_empty());

    let content = pod.meta().annotations().get(IMAGES_ANNOTATION)?;
    Shipment::new(content, &Vec::from_iter(containers.chain(volumes).map(str::to_owned)))
}
