//! The object kinds supported in a manifest.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Secret, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sha2::{Digest as _, Sha256};

/// An object of a manifest.
#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    /// `v1` Pod.
    Pod(Box<Pod>),
    /// `batch/v1` Job.
    Job(Box<Job>),
    /// `apps/v1` Deployment.
    Deployment(Box<Deployment>),
    /// `apps/v1` ReplicaSet.
    ReplicaSet(Box<ReplicaSet>),
    /// `apps/v1` DaemonSet.
    DaemonSet(Box<DaemonSet>),
    /// `apps/v1` StatefulSet.
    StatefulSet(Box<StatefulSet>),
    /// `v1` ConfigMap.
    ConfigMap(Box<ConfigMap>),
    /// `v1` Secret.
    Secret(Box<Secret>),
}

impl Object {
    /// Returns the object's `kind`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Pod(_) => "Pod",
            Self::Job(_) => "Job",
            Self::Deployment(_) => "Deployment",
            Self::ReplicaSet(_) => "ReplicaSet",
            Self::DaemonSet(_) => "DaemonSet",
            Self::StatefulSet(_) => "StatefulSet",
            Self::ConfigMap(_) => "ConfigMap",
            Self::Secret(_) => "Secret",
        }
    }

    /// Returns the object's `metadata`.
    pub fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Pod(object) => &object.metadata,
            Self::Job(object) => &object.metadata,
            Self::Deployment(object) => &object.metadata,
            Self::ReplicaSet(object) => &object.metadata,
            Self::DaemonSet(object) => &object.metadata,
            Self::StatefulSet(object) => &object.metadata,
            Self::ConfigMap(object) => &object.metadata,
            Self::Secret(object) => &object.metadata,
        }
    }

    /// Returns the pod template of a workload, or `None` for other kinds.
    pub fn template(&self) -> Option<&PodTemplateSpec> {
        match self {
            Self::Pod(_) | Self::ConfigMap(_) | Self::Secret(_) => None,
            Self::Job(object) => object.spec.as_ref().map(|spec| &spec.template),
            Self::Deployment(object) => Some(&object.spec.template),
            Self::ReplicaSet(object) => object.spec.template.as_ref(),
            Self::DaemonSet(object) => Some(&object.spec.template),
            Self::StatefulSet(object) => Some(&object.spec.template),
        }
    }
}

/// Namespace of objects that do not specify one.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Returns the pod itself, or a pod created from the workload's template and named after the workload. Returns `None`
/// if the object defines no pod. The pod of a StatefulSet mounts the claims of the first ordinal.
pub fn pod_of(object: &Object) -> Option<Pod> {
    let mut pod = match (object, object.template()) {
        (Object::Pod(pod), _) => (**pod).clone(),
        (_, None) => return None,
        (_, Some(template)) => {
            let owner = object.metadata();
            let metadata = ObjectMeta {
                name: owner.name.clone(),
                generate_name: owner.generate_name.clone(),
                namespace: owner.namespace.clone(),
                ..template.metadata.clone().unwrap_or_default()
            };
            Pod { metadata, spec: template.spec.clone(), status: None }
        }
    };
    if let Object::StatefulSet(set) = object {
        add_claim_volumes(&mut pod, set);
    }
    let namespace = pod.metadata.namespace.get_or_insert_default();
    if namespace.is_empty() {
        *namespace = DEFAULT_NAMESPACE.into();
    }
    Some(pod)
}

/// Adds a volume for each claim template. It replaces a volume of the same name, as upstream.
fn add_claim_volumes(pod: &mut Pod, set: &StatefulSet) {
    let Some(spec) = &mut pod.spec else { return };
    let owner = set.metadata.name.as_deref().or(set.metadata.generate_name.as_deref()).unwrap_or_default();
    let ordinal = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    for name in set.spec.volume_claim_templates.iter().flatten().filter_map(|claim| claim.metadata.name.clone()) {
        let claim =
            PersistentVolumeClaimVolumeSource { claim_name: format!("{name}-{owner}-{ordinal}"), read_only: None };
        let volume = Volume { name, persistent_volume_claim: Some(claim), ..Volume::default() };
        let volumes = spec.volumes.get_or_insert_default();
        match volumes.iter_mut().find(|known| known.name == volume.name) {
            Some(known) => *known = volume,
            None => volumes.push(volume),
        }
    }
}

/// Returns the field path of a kind's pod template, or `None` if the kind has none.
pub fn template_path(kind: &str) -> Option<&'static str> {
    match kind {
        "DaemonSet" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            Some("spec.template")
        }
        "CronJob" => Some("spec.jobTemplate.spec.template"),
        "PodTemplate" => Some("template"),
        _ => None,
    }
}

/// Returns a short hexadecimal digest that identifies a version of an object.
pub fn content_digest(json: &str) -> String {
    husk_text::text::hex(&Sha256::digest(json)[..16])
}
