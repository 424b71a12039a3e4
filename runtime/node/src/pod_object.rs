//! The form in which the kubelet keeps a Pod.

use std::sync::Arc;

use husk_util::Interner;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The parts of a Pod. Pods with equal specs share one, because a typed spec takes several kilobytes. Clones are cheap.
#[derive(Clone)]
pub(crate) struct PodObject {
    pub(crate) metadata: Arc<ObjectMeta>,
    spec: Option<Arc<PodSpec>>,
    status: Option<Arc<PodStatus>>,
    /// The same Pod in one piece, until [`compact`](Self::compact) is called. Most steps of a start need it.
    whole: Option<Arc<Pod>>,
}

impl PodObject {
    pub(crate) fn new(pod: Pod, specs: &Interner<PodSpec>) -> Self {
        Self {
            metadata: Arc::new(pod.metadata.clone()),
            spec: pod.spec.as_ref().map(|spec| specs.share(spec)),
            status: pod.status.clone().map(Arc::new),
            whole: Some(Arc::new(pod)),
        }
    }

    pub(crate) fn spec(&self) -> Option<&PodSpec> {
        self.spec.as_deref()
    }

    pub(crate) fn status(&self) -> Option<&PodStatus> {
        self.status.as_deref()
    }

    pub(crate) fn set_status(&mut self, status: PodStatus) {
        if let Some(whole) = &mut self.whole {
            Arc::make_mut(whole).status = Some(status.clone());
        }
        self.status = Some(Arc::new(status));
    }

    /// Replaces everything but the status.
    pub(crate) fn update(&mut self, new: Self) {
        *self = Self { status: self.status.take(), whole: None, ..new };
    }

    /// Returns a compact object with the same metadata and spec.
    pub(crate) fn without_status(&self) -> Self {
        Self { metadata: self.metadata.clone(), spec: self.spec.clone(), status: None, whole: None }
    }

    /// Frees the pod's own copy of the spec. [`to_pod`](Self::to_pod) then copies all parts on each call.
    pub(crate) fn compact(&mut self) {
        self.whole = None;
    }

    /// Keeps the Pod in one piece again, so that the containers that start together share one copy.
    pub(crate) fn expand(&mut self) {
        self.whole = Some(self.to_pod());
    }

    /// Returns the Pod in one piece.
    pub(crate) fn to_pod(&self) -> Arc<Pod> {
        self.whole.clone().unwrap_or_else(|| {
            let metadata = ObjectMeta::clone(&self.metadata);
            Arc::new(Pod { metadata, spec: self.spec().cloned(), status: self.status().cloned() })
        })
    }
}

impl std::fmt::Debug for PodObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PodObject").field(&self.metadata.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, image: &str) -> Pod {
        let pod = json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": image}]}});
        serde_json::from_value(pod).expect("a pod")
    }

    #[test]
    fn only_equal_specs_are_shared() {
        let specs = Interner::default();
        let all = [pod("a", "one"), pod("b", "two"), pod("c", "one")].map(|pod| PodObject::new(pod, &specs));
        assert_eq!(all.each_ref().map(|object| object.spec.as_ref().map_or(0, Arc::strong_count)), [2, 1, 2]);
    }

    #[test]
    fn compaction_and_update_keep_the_status() {
        let specs = Interner::default();
        let status = PodStatus { pod_ip: Some("127.40.0.1".into()), ..PodStatus::default() };
        let mut object = PodObject::new(pod("a", "one"), &specs);
        object.set_status(status.clone());

        let before = object.to_pod();
        object.compact();
        assert_eq!((Arc::strong_count(&before), object.to_pod()), (1, before));

        object.update(PodObject::new(pod("a", "two"), &specs));
        assert_eq!(*object.to_pod(), Pod { status: Some(status), ..pod("a", "two") });
    }
}
