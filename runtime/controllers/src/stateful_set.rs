//! The StatefulSet controller.

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::{Context, Plan, PodInfo};

/// Reconciles a StatefulSet.
pub fn reconcile(
    _: Context<'_>,
    _set: &StatefulSet,
    _revisions: &[ControllerRevision],
    _pods: &[&PodInfo],
    _claims: &[&ObjectMeta],
) -> Plan {
    Plan::default()
}
