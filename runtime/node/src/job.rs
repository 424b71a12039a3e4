//! Recognition of the pods of Jobs. They are numerous and short-lived, so their bookkeeping dominates the flash wear.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The label that names a pod's Job.
pub const JOB_NAME_LABEL: &str = "batch.kubernetes.io/job-name";
/// Minimum number of digits of the scheduled time, in minutes since 1970, in the name of a CronJob's Job.
const TIME_DIGITS: usize = 8;

/// Returns the name of a pod's Job.
pub(crate) fn job_name(pod: &ObjectMeta) -> Option<&str> {
    pod.labels.as_ref()?.get(JOB_NAME_LABEL).map(String::as_str)
}

/// Returns `namespace/name` of a pod's CronJob. A node of a cluster has no Job objects, so the name decides.
pub(crate) fn cron_job(pod: &ObjectMeta) -> Option<String> {
    let name = cron_job_name(job_name(pod)?)?;
    Some(format!("{}/{name}", pod.namespace.as_deref().unwrap_or_default()))
}

/// Returns the name of the CronJob that has created the Job with this name.
pub(crate) fn cron_job_name(job: &str) -> Option<&str> {
    let (name, time) = job.rsplit_once('-')?;
    let is_scheduled = time.len() >= TIME_DIGITS && time.bytes().all(|byte| byte.is_ascii_digit());
    is_scheduled.then_some(name)
}
