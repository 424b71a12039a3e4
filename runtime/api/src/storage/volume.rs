//! Decoding and defaults of a PersistentVolume.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{DecodeError, amount, from_json_and_unknown};

/// The volume sources that need a driver.
const UNSUPPORTED_SOURCES: [&str; 20] = [
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "csi",
    "fc",
    "flexVolume",
    "flocker",
    "gcePersistentDisk",
    "glusterfs",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
];

/// A PersistentVolume. Unlike the type of `k8s_openapi`, it keeps the sources that Husk cannot mount as JSON, so that
/// the binary needs no code for them.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PersistentVolume {
    api_version: String,
    kind: String,
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Spec,
    status: Option<k8s::PersistentVolumeStatus>,
    #[serde(skip)]
    pub(crate) unsupported_sources: Vec<(&'static str, Value)>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) access_modes: Option<Vec<String>>,
    pub(crate) capacity: Option<BTreeMap<String, Quantity>>,
    claim_ref: Option<k8s::ObjectReference>,
    pub(crate) host_path: Option<k8s::HostPathVolumeSource>,
    pub(crate) local: Option<k8s::LocalVolumeSource>,
    mount_options: Option<Vec<String>>,
    pub(crate) node_affinity: Option<k8s::VolumeNodeAffinity>,
    pub(crate) persistent_volume_reclaim_policy: Option<String>,
    pub(crate) storage_class_name: Option<String>,
    volume_attributes_class_name: Option<String>,
    pub(crate) volume_mode: Option<String>,
}

impl PersistentVolume {
    /// Decodes a volume, and also returns the paths of unknown fields.
    ///
    /// # Errors
    /// Returns an error if a value has the wrong type.
    pub fn decode(json: &Value) -> Result<(Self, Vec<String>), DecodeError> {
        let (mut volume, mut unknown) = from_json_and_unknown::<Self>(json)?;
        unknown.retain(|path| !path.strip_prefix("spec.").is_some_and(|field| UNSUPPORTED_SOURCES.contains(&field)));
        let sources = UNSUPPORTED_SOURCES.into_iter().filter(|field| !json["spec"][field].is_null());
        volume.unsupported_sources = sources.map(|field| (field, json["spec"][field].clone())).collect();
        Ok((volume, unknown))
    }

    /// Applies the Kubernetes defaults.
    pub fn apply_defaults(&mut self) {
        let spec = &mut self.spec;
        if spec.persistent_volume_reclaim_policy.as_deref().unwrap_or_default().is_empty() {
            spec.persistent_volume_reclaim_policy = Some("Retain".into());
        }
        spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
        spec.storage_class_name.take_if(|name| name.is_empty());
        if let Some(source) = &mut spec.host_path {
            source.type_.get_or_insert_default();
        }
        spec.capacity.iter_mut().flat_map(BTreeMap::values_mut).for_each(amount::round_to_milli);
    }

    /// Returns the volume as JSON.
    pub fn to_json(&self) -> Value {
        let mut json = serde_json::to_value(self).unwrap_or_default();
        for (field, source) in &self.unsupported_sources {
            json["spec"][field] = source.clone();
        }
        let remove_nulls = |object: &mut Value| {
            if let Some(fields) = object.as_object_mut() {
                fields.retain(|_, value| !value.is_null());
            }
        };
        remove_nulls(&mut json["spec"]);
        remove_nulls(&mut json);
        json
    }
}

/// Returns the field name of a volume's source, if Husk cannot mount that source.
pub fn unsupported_source(volume: &Value) -> Option<&'static str> {
    UNSUPPORTED_SOURCES.into_iter().find(|field| !volume["spec"][field].is_null())
}
