//! The DaemonSet controller.

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;

use crate::{Context, Plan, PodInfo};

/// Reconciles a DaemonSet.
pub fn reconcile(
    _: Context<'_>,
    _set: &DaemonSet,
    _revisions: &[ControllerRevision],
    _pods: &[&PodInfo],
    _node: Option<&Node>,
) -> Plan {
    Plan::default()
}
