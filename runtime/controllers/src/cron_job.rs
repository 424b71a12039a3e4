//! The CronJob controller.

use k8s_openapi::api::batch::v1::{CronJob, Job};

use crate::{Context, Plan};

/// Reconciles a CronJob.
pub fn reconcile(_: Context<'_>, _cron_job: &CronJob, _jobs: &[Job]) -> Plan {
    Plan::default()
}
