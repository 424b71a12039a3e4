//! The state of a pod on this node.

use std::ops::Deref;

use husk_api::health;
use husk_api::health::Finding;
pub(crate) use husk_api::health::{Activity, ContainerState, Run};
use husk_apiserver::Object;

use crate::pod_object::node_uid;

/// An observation, with the questions that a trial asks of it.
#[derive(Default)]
pub(crate) struct Observation(pub(super) health::Observation);

impl Observation {
    /// Summarises a pod. `findings` may be about any pod.
    pub(crate) fn from_pod(pod: &Object, findings: &[Finding]) -> Self {
        let uid = node_uid(pod);
        let findings = Vec::from_iter(findings.iter().filter(|finding| finding.pod == uid));
        Self(health::Observation::new(pod.into(), &findings))
    }
}

impl Deref for Observation {
    type Target = health::Observation;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
