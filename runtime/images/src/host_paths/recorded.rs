//! The paths that workloads used before the node limited them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use husk_api::workload_name;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::normalized;

/// The users of each path: workloads as `NAMESPACE/NAME`, and claims as `NAMESPACE/claim/NAME`.
///
/// `NAMESPACE/*` stands for all pods of a namespace. The agent never records that; the tests of boards do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct RecordedPaths(BTreeMap<PathBuf, BTreeSet<String>>);

impl RecordedPaths {
    /// Records a path of a pod or a workload. `node` is the pod's node.
    pub fn add_workload(&mut self, path: &Path, metadata: &ObjectMeta, node: &str) {
        self.0.entry(normalized(path)).or_default().insert(workload_name(metadata, node));
    }

    /// Records the path of a PersistentVolume, with the namespace and the name of its claim.
    pub fn add_volume(&mut self, path: &Path, bound_to: Option<(&str, &str)>) {
        self.0.entry(normalized(path)).or_default().extend(bound_to.map(|(namespace, name)| claim(namespace, name)));
    }

    /// Returns the recorded paths.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.keys().map(PathBuf::as_path)
    }

    /// Forgets the paths for which `is_kept` is false.
    pub fn retain(&mut self, is_kept: impl Fn(&Path) -> bool) {
        self.0.retain(|path, _| is_kept(path));
    }

    /// Returns the paths that were recorded for a pod's workload or for its claims.
    pub(super) fn for_pod(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>, node: &str) -> Vec<PathBuf> {
        let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let claims = claims.map(|source| claim(namespace(metadata), &source.claim_name));
        let own: BTreeSet<String> =
            claims.chain([workload_name(metadata, node), format!("{}/*", namespace(metadata))]).collect();

        self.0.iter().filter(|(_, users)| !users.is_disjoint(&own)).map(|(path, _)| path.clone()).collect()
    }
}

fn namespace(metadata: &ObjectMeta) -> &str {
    metadata.namespace.as_deref().unwrap_or(husk_api::DEFAULT_NAMESPACE)
}

fn claim(namespace: &str, name: &str) -> String {
    format!("{namespace}/claim/{name}")
}
