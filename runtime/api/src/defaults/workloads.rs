//! Defaults of the workload kinds, as the API server stores them.

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PodTemplate, ReplicationController};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{default_template, objects};

/// The Kubernetes defaults of a workload kind.
pub trait WorkloadDefaults {
    /// Sets the unset fields of the object and of its pod template. A second call changes nothing.
    fn apply_defaults(&mut self);
}

impl WorkloadDefaults for Deployment {
    fn apply_defaults(&mut self) {
        objects::deployment(self);
        default_template(&mut self.spec.template);
    }
}

impl WorkloadDefaults for ReplicaSet {
    fn apply_defaults(&mut self) {
        objects::replica_set(self);
        self.spec.template.iter_mut().for_each(default_template);
    }
}

impl WorkloadDefaults for DaemonSet {
    fn apply_defaults(&mut self) {
        objects::daemon_set(self);
        // Upstream's internal type has no unset values here, which shows with the strategy `OnDelete`.
        if let Some(rolling) = self.spec.update_strategy.as_mut().and_then(|update| update.rolling_update.as_mut()) {
            rolling.max_unavailable.get_or_insert(IntOrString::Int(0));
            rolling.max_surge.get_or_insert(IntOrString::Int(0));
        }
        default_template(&mut self.spec.template);
    }
}

impl WorkloadDefaults for StatefulSet {
    fn apply_defaults(&mut self) {
        objects::stateful_set(self);
        let spec = &mut self.spec;
        spec.service_name.get_or_insert_default();
        let strategy = spec.update_strategy.as_mut().filter(|update| update.type_.as_deref() == Some("RollingUpdate"));
        if let Some(rolling) = strategy.and_then(|strategy| strategy.rolling_update.as_mut()) {
            rolling.max_unavailable.get_or_insert(IntOrString::Int(1));
        }
        default_template(&mut spec.template);
    }
}

impl WorkloadDefaults for ControllerRevision {
    fn apply_defaults(&mut self) {
        self.revision.get_or_insert(0);
    }
}

impl WorkloadDefaults for Job {
    fn apply_defaults(&mut self) {
        // A Job inherits the labels of its template only after the API server has added the generated ones.
        let labels = self.metadata.labels.take();
        objects::job(self);
        self.metadata.labels = labels;
        self.spec.iter_mut().for_each(|spec| default_template(&mut spec.template));
    }
}

impl WorkloadDefaults for CronJob {
    fn apply_defaults(&mut self) {
        self.spec.job_template.metadata.get_or_insert_default();
        default_template(&mut self.spec.job_template.spec.get_or_insert_default().template);
        objects::cron_job(self);
    }
}

impl WorkloadDefaults for ReplicationController {
    fn apply_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        let Some(template) = &mut spec.template else { return };
        default_template(template);
        let Some(labels) = template.metadata.as_ref().and_then(|metadata| metadata.labels.as_ref()) else { return };
        for inherited in [&mut spec.selector, &mut self.metadata.labels] {
            if inherited.as_ref().is_none_or(|own| own.is_empty()) {
                *inherited = Some(labels.clone());
            }
        }
    }
}

impl WorkloadDefaults for PodTemplate {
    fn apply_defaults(&mut self) {
        default_template(self.template.get_or_insert_default());
    }
}
