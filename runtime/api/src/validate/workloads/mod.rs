//! Validation of the workload kinds. The rules expect an object with its [defaults](crate::WorkloadDefaults).

mod cron_job;
mod job;
mod job_policies;
mod replicas;
mod rollouts;
mod stateful_set;
mod template;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PodTemplate, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use super::equality::equal;
use super::errors::{Errors, FieldError, Path};
use super::pod::text;
use super::{ObjectRules, metadata, update};
use crate::gates::Gates;

pub use job::{JOB_NAME_LABELS, JOB_UID_LABELS};

const IMMUTABLE: &str = "field is immutable";

/// The validation rules of a workload kind, whose pod template depends on feature gates.
///
/// The methods of [`ObjectRules`] apply the same rules with the default gates.
pub trait WorkloadRules: ObjectRules {
    /// Returns the errors that prevent the object from being created or, if `old` is set, from replacing it.
    fn validate_with(&self, old: Option<&Self>, gates: &Gates) -> Vec<FieldError>;
}

/// Implements the validation traits for each kind with the function that checks everything but its metadata.
macro_rules! workload_rules {
    ($($kind:ty => $check:path,)*) => {$(
        impl WorkloadRules for $kind {
            fn validate_with(&self, old: Option<&Self>, gates: &Gates) -> Vec<FieldError> {
                let mut errors = metadata_errors(&self.metadata, old.map(|old| &old.metadata));
                $check(self, old, gates, &mut errors);
                errors.into_sorted()
            }
        }

        impl ObjectRules for $kind {
            fn validate(&self) -> Vec<FieldError> {
                self.validate_with(None, &Gates::default())
            }

            fn validate_update(&self, old: &Self) -> Vec<FieldError> {
                self.validate_with(Some(old), &Gates::default())
            }

            fn object_meta(&self) -> &ObjectMeta {
                &self.metadata
            }
        }
    )*};
}

workload_rules! {
    ControllerRevision => stateful_set::controller_revision,
    CronJob => cron_job::cron_job,
    DaemonSet => rollouts::daemon_set,
    Deployment => rollouts::deployment,
    Job => job::job,
    PodTemplate => template::pod_template,
    ReplicaSet => replicas::replica_set,
    ReplicationController => replicas::replication_controller,
    StatefulSet => stateful_set::stateful_set,
}

fn metadata_errors(new: &ObjectMeta, old: Option<&ObjectMeta>) -> Errors {
    let (mut errors, path) = (Errors::default(), Path::new("metadata"));
    if let Some(old) = old {
        update::object_meta(old, new, &path, &mut errors);
    } else {
        let mut new = ObjectMeta { name: Some(name(new)), ..new.clone() };
        new.namespace.get_or_insert_with(|| crate::DEFAULT_NAMESPACE.into());
        metadata::validate(&new, &path, &mut errors);
    }
    errors
}

/// Returns the object's name or, if the name has yet to be generated, one of the same length.
fn name(metadata: &ObjectMeta) -> String {
    match (text(&metadata.name), text(&metadata.generate_name)) {
        ("", prefix) if !prefix.is_empty() => prefix.chars().take(58).chain("xxxxx".chars()).collect(),
        (name, _) => name.into(),
    }
}

/// Checks that the optional numbers, which are fields of the object at `path`, are not negative.
fn not_negative(fields: &[(Option<i32>, &str)], path: &Path, errors: &mut Errors) {
    for (value, field) in fields {
        errors.not_negative(value.unwrap_or_default().into(), &path.child(field));
    }
}

/// Checks that an update leaves a field of `spec` unchanged.
fn immutable<T: Serialize>(new: &T, old: &T, field: &str, errors: &mut Errors) {
    errors.invalid_if(!equal(new, old), &Path::new("spec").child(field), IMMUTABLE);
}
