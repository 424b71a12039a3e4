//! Problems with the manifests of static pods.

use std::fmt;
use std::sync::Arc;

use husk_api::Problem;
use husk_api::static_pod::{PodName, StaticPod};

/// A problem with a manifest, and the pods that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ManifestProblem {
    /// The problem and its location.
    pub problem: Problem,
    /// The pods that keep running, from an earlier version of the file or from another file. Empty if the file has no
    /// known pod.
    pub pods: Arc<[PodName]>,
}

impl fmt::Display for ManifestProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(f)
    }
}

impl ManifestProblem {
    /// Creates a problem that concerns the given running pods.
    pub(super) fn new<'a>(problem: Problem, pods: impl IntoIterator<Item = &'a StaticPod>) -> Self {
        Self { problem, pods: pods.into_iter().map(StaticPod::name).collect() }
    }
}
