//! The record of the inputs that a node had before it began to refuse mistakes, such as a misplaced `husk.dev/` key.
//!
//! The agent reads its configuration and its manifests again at each start, and a cluster replaces its pods. Those in the
//! record keep their meaning, so that an upgrade stops nothing.

use std::collections::BTreeSet;
use std::path::Path;

use husk_api::replica::is_replica;
use husk_api::{Ambiguity, mistakes};
use husk_apiserver::{NODES, PODS};
use husk_store::{Batch, LOSS_FACT, Opened, Scope, Store};
use serde_json::Value;

use crate::sources::static_pods::manifest_digests;

/// The fact with the record: a JSON list of the digests of manifests, and of the fingerprints of mistakes.
const FACT: &str = "node.accepted";

/// Returns the record, unless the store has none.
pub(crate) fn load(store: &Store) -> Option<BTreeSet<String>> {
    serde_json::from_slice(&store.fact(FACT)?).ok()
}

/// Returns the record. If the store has none, the present inputs of a node that has run before become the record.
pub(crate) fn load_or_create(opened: &Opened, manifests: Option<&Path>, settings: &[Ambiguity]) -> BTreeSet<String> {
    let store = &opened.store;
    if let Some(record) = load(store) {
        return record;
    }

    let stored = |resource| store.list(Scope { resource, namespace: None }).objects;
    let mut record = BTreeSet::new();
    if !stored(NODES.plural).is_empty() || store.fact(LOSS_FACT).is_some() || store.is_incomplete() {
        record.extend(manifests.into_iter().flat_map(manifest_digests));
        record.extend(settings.iter().map(|ambiguity| ambiguity.fingerprint.clone()));

        let pods =
            stored(PODS.plural).into_iter().filter_map(|pod| serde_json::from_slice(&store.load(&pod).ok()?.body).ok());
        for pod in pods.filter(|pod: &Value| is_replica(pod)) {
            record.extend(mistakes::find(&pod).iter().map(|mistake| mistakes::fingerprint(&pod, mistake)));
        }
    }

    commit(opened, Batch::new().fact(FACT, serde_json::to_vec(&record).unwrap_or_default()));
    record
}

/// Removes the record of a restored state, which does not cover the files that this machine has kept.
pub(crate) fn forget(opened: &Opened) {
    commit(opened, Batch::new().drop_fact(FACT));
}

fn commit(opened: &Opened, batch: Batch) {
    if let Err(error) = opened.store.commit(opened.now, batch.essential()) {
        tracing::warn!(%error, "cannot record the accepted manifests and settings");
    }
}
