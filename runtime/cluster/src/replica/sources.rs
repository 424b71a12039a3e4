//! Keeps a pod from starting without a file or a variable that it requires.
//!
//! Release 0.6.0 started such pods. The node stores an *exemption* for each that it has, so that the pod's controller can
//! replace it. The exemption does not cover other images or further sources.

use husk_api::{ErrorKind, FieldError, missing_files, review_pod, view};
use husk_apiserver::{Objects, PODS, StorageError};
use serde_json::Value;

use super::admission::unsupported;
use super::copies::{self, CopyKind};
use crate::identity::digest;
use crate::json::Name;
use crate::report::status::Refusal;

/// Stores the exemptions of the node's replicas. It must be called before any of them is removed.
pub(super) async fn exempt_replicas(objects: &Objects) -> Result<(), StorageError> {
    for pod in objects.read_all(&PODS.scope(None)).await?.iter().filter(|pod| pod.is_replica()) {
        let pod = pod.without_managed_fields();
        let missing = missing_sources(&pod);
        if missing.is_empty() {
            continue;
        }

        // A full disk must not keep the node from following its pods.
        let name = exemption(&pod, &missing);
        if let Err(error) = copies::set(objects, CopyKind::Exemption, &name, Some(&copies::empty_copy(&name))).await {
            tracing::warn!(%error, "cannot store the exemption of a pod; its successor may not start");
        }
    }
    Ok(())
}

/// Returns the refusal of a pod that requires a source which the node cannot provide, unless it has an exemption.
pub(super) async fn refusal(objects: &Objects, pod: &Value) -> Result<Option<Refusal>, StorageError> {
    let missing = missing_sources(pod);
    let Some(first) = missing.first() else { return Ok(None) };

    let stored = copies::get(objects, CopyKind::Exemption, &exemption(pod, &missing)).await?;
    Ok(stored.is_none().then(|| unsupported(first)))
}

fn missing_sources(pod: &Value) -> Vec<FieldError> {
    let unknown = review_pod(pod).map(|(_, reading)| reading.unknown).unwrap_or_default();
    let unknown = unknown.into_iter().filter(|path| is_source(path)).map(|field| FieldError {
        field,
        kind: ErrorKind::Forbidden,
        detail: "this version does not know the source".into(),
    });
    missing_files::for_object(pod).into_iter().chain(unknown).collect()
}

/// Returns whether a field selects the source of a file or of variables. An unknown one would yield nothing.
fn is_source(path: &str) -> bool {
    let parent = path.rsplit('.').nth(1).and_then(|parent| parent.split('[').next());
    matches!(parent, Some("sources" | "valueFrom" | "envFrom"))
}

/// Returns the name of a pod's exemption.
fn exemption(pod: &Value, missing: &[FieldError]) -> Name {
    let pod = view::Pod::new(pod);
    let images = pod.spec().init_containers().chain(pod.spec().containers()).map(|container| container.image());
    let parts = Vec::from_iter(images.chain(missing.iter().map(|error| error.field.as_str())));
    (pod.meta().namespace().to_owned(), digest(parts.join("\n").as_bytes()))
}
