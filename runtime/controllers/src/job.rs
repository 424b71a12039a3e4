//! The Job controller.

use k8s_openapi::api::batch::v1::Job;

use crate::{Context, Plan, PodInfo};

/// Reconciles a Job.
pub fn reconcile(_: Context<'_>, _job: &Job, _pods: &[&PodInfo]) -> Plan {
    Plan::default()
}
