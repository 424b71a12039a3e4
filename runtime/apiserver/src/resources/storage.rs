//! Definitions of the resources `persistentvolumeclaims`, `persistentvolumes` and `storageclasses`.

use husk_api::storage::{self, PersistentVolume};
use husk_api::{FieldError, ObjectRules as _, view};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};

use super::typed::{self, age, or, text_row};
use crate::metadata::now;
use crate::resource::{Column, DecodedObject, Endpoint, Resource, Strategy, Subresource};

/// PersistentVolumeClaims.
pub static PERSISTENT_VOLUME_CLAIMS: Resource = Resource {
    short_names: &["pvc"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        read: read_claim,
        default: default_claim,
        prepare_create: |claim| claim["status"] = json!({"phase": "Pending"}),
        prepare_update: typed::keep_status,
        ..typed::plain::<PersistentVolumeClaim>()
    },
    columns: &[
        Column::text("Name", "Name of the claim"),
        Column::text("Status", "Pending, Bound, Lost or Terminating"),
        Column::text("Volume", "Name of the bound volume"),
        Column::text("Capacity", "Size of the bound volume"),
        Column::text("Access Modes", "Access modes of the bound volume"),
        Column::text("StorageClass", "Class that the claim requests"),
        Column::text("VolumeAttributesClass", "Attributes class that the claim requests"),
        Column::text("Age", "Time since creation"),
        Column::wide("VolumeMode", "Filesystem or Block"),
    ],
    row: claim_row,
    ..typed::resource::<PersistentVolumeClaim>("persistentvolumeclaim")
};

/// PersistentVolumes.
pub static PERSISTENT_VOLUMES: Resource = Resource {
    short_names: &["pv"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        read: read_volume,
        default: |json| {
            if let Ok((mut volume, _)) = PersistentVolume::decode(json) {
                volume.apply_defaults();
                *json = volume.to_json();
            }
            default_phase(json);
        },
        prepare_create: |volume| {
            volume["status"] = json!({"phase": "Pending", "lastPhaseTransitionTime": now().to_string()});
        },
        prepare_update: prepare_volume_update,

        validate: |volume, _| validate_volume(None, volume),
        validate_update: |old, new, _, _| validate_volume(Some(old), new),
        ..typed::READ_ONLY
    },
    columns: &[
        Column::text("Name", "Name of the volume"),
        Column::text("Capacity", "Size of the volume"),
        Column::text("Access Modes", "Ways in which the volume can be mounted"),
        Column::text("Reclaim Policy", "Treatment of the data after the claim is deleted"),
        Column::text("Status", "Pending, Available, Bound, Released, Failed or Terminating"),
        Column::text("Claim", "Claim that the volume is bound to"),
        Column::text("StorageClass", "Class of the volume"),
        Column::text("VolumeAttributesClass", "Attributes class of the volume"),
        Column::text("Reason", "Reason for a failure"),
        Column::text("Age", "Time since creation"),
        Column::wide("VolumeMode", "Filesystem or Block"),
    ],
    row: volume_row,
    ..typed::resource::<k8s_openapi::api::core::v1::PersistentVolume>("persistentvolume")
};

/// StorageClasses.
pub static STORAGE_CLASSES: Resource = Resource {
    short_names: &["sc"],
    strategy: Strategy {
        default: |class| {
            for (field, default) in [("reclaimPolicy", "Delete"), ("volumeBindingMode", "Immediate")] {
                if class[field].is_null() {
                    class[field] = default.into();
                }
            }
        },
        ..typed::plain::<StorageClass>()
    },
    columns: &[
        Column::text("Name", "Name of the class"),
        Column::text("Provisioner", "Provisioner that creates the volumes"),
        Column::text("ReclaimPolicy", "Reclaim policy of new volumes"),
        Column::text("VolumeBindingMode", "Whether binding waits for a pod"),
        Column::text("AllowVolumeExpansion", "Whether claims can grow"),
        Column::text("Age", "Time since creation"),
    ],
    row: class_row,
    ..typed::resource::<StorageClass>("storageclass")
};

/// Decodes a claim, with a warning for each field that keeps it from being provisioned or mounted.
fn read_claim(json: &Value) -> Result<DecodedObject, String> {
    let mut decoded = typed::read::<PersistentVolumeClaim>(json)?;
    let spec = &json["spec"];

    if let Some(field) = ["dataSource", "dataSourceRef"].into_iter().find(|field| !spec[field].is_null()) {
        let effect = "no data is copied, and the claim stays Pending unless a PersistentVolume matches";
        decoded.remarks.push(format!("spec.{field}: {effect}; remove it, and copy the data with an init container"));
    }
    if spec["volumeMode"] == "Block" {
        decoded.remarks.push("spec.volumeMode: a Husk node cannot mount a block device; use Filesystem".into());
    }
    Ok(decoded)
}

fn default_claim(claim: &mut Value) {
    let Some(defaulted) = husk_api::default_claim_json(claim) else { return };
    *claim = defaulted;
    let spec = &mut claim["spec"];
    if spec["volumeName"] == "" {
        typed::put(spec, "volumeName", Value::Null);
    }
    // The two fields mirror each other, unless the source is in another namespace.
    if spec["dataSourceRef"].is_null() {
        let source = spec["dataSource"].clone();
        typed::put(spec, "dataSourceRef", source);
    } else if spec["dataSource"].is_null() && spec["dataSourceRef"]["namespace"].is_null() {
        spec["dataSource"] = spec["dataSourceRef"].clone();
    }
}

fn default_phase(volume: &mut Value) {
    if view::PersistentVolume::new(volume).status().phase().is_empty() {
        volume["status"]["phase"] = "Pending".into();
    }
}

/// Keeps the time of a volume's last change of phase, unless the client sets it.
fn prepare_volume_update(old: &Value, new: &mut Value, endpoint: Endpoint) -> Vec<String> {
    const TIME: &str = "lastPhaseTransitionTime";
    let warnings = typed::keep_status(old, new, endpoint);
    default_phase(new);

    let (before, after) = (&old["status"], &mut new["status"]);
    if after[TIME].is_null() || after[TIME] == before[TIME] {
        after[TIME] = if after["phase"] == before["phase"] { before[TIME].clone() } else { now().to_string().into() };
    }
    warnings
}

fn read_volume(json: &Value) -> Result<DecodedObject, String> {
    let (volume, unknown) = PersistentVolume::decode(json).map_err(|error| error.to_string())?;
    let unsupported = storage::unsupported_source(json)
        .map(|field| format!("spec.{field}: a Husk node cannot mount this kind of volume; use hostPath or local"));
    Ok(DecodedObject { object: volume.to_json(), unknown, remarks: Vec::from_iter(unsupported), refused: Vec::new() })
}

fn validate_volume(old: Option<&Value>, new: &Value) -> Vec<FieldError> {
    match (old.map(PersistentVolume::decode).transpose(), PersistentVolume::decode(new)) {
        (Ok(None), Ok((new, _))) => new.validate(),
        (Ok(Some((old, _))), Ok((new, _))) => new.validate_update(&old),
        (Err(error), _) | (_, Err(error)) => vec![typed::malformed(&error)],
    }
}

fn claim_row(claim: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::PersistentVolumeClaim::new(claim).spec();
    let status = view::PersistentVolumeClaim::new(claim).status();
    text_row(&[
        view::meta(claim).name(),
        phase(claim, status.phase()),
        spec.volume_name(),
        size(status.capacity()).unwrap_or(if spec.volume_name().is_empty() { "" } else { "0" }),
        &access_modes(status.access_modes()),
        storage::class_name(claim).unwrap_or_default(),
        or(spec.volume_attributes_class_name(), "<unset>"),
        &age(claim, now),
        or(spec.volume_mode(), "<unset>"),
    ])
}

fn volume_row(volume: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::PersistentVolume::new(volume).spec();
    let status = view::PersistentVolume::new(volume).status();
    let claim = spec.claim_ref();
    let claim = if claim.is_set() { format!("{}/{}", claim.namespace(), claim.name()) } else { String::new() };
    text_row(&[
        view::meta(volume).name(),
        size(spec.capacity()).unwrap_or("0"),
        &access_modes(spec.access_modes()),
        spec.persistent_volume_reclaim_policy(),
        phase(volume, status.phase()),
        &claim,
        storage::class_name(volume).unwrap_or_default(),
        or(spec.volume_attributes_class_name(), "<unset>"),
        status.reason(),
        &age(volume, now),
        or(spec.volume_mode(), "<unset>"),
    ])
}

fn class_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let class = view::StorageClass::new(object);
    let suffix = if storage::default_class([object]).is_some() { " (default)" } else { "" };
    vec![
        format!("{}{suffix}", class.meta().name()).into(),
        class.provisioner().into(),
        or(class.reclaim_policy(), "Delete").into(),
        or(class.volume_binding_mode(), "Immediate").into(),
        class.allow_volume_expansion().unwrap_or(false).into(),
        age(object, now).into(),
    ]
}

fn phase<'a>(object: &Value, phase: &'a str) -> &'a str {
    if view::meta(object).is_terminating() { "Terminating" } else { phase }
}

fn size<'a>(capacity: view::Map<'a, view::Json<'a>>) -> Option<&'a str> {
    capacity.get("storage")?.as_str()
}

/// Abbreviates the `accessModes` of a spec or a status.
fn access_modes<'a>(modes: view::List<'a, &'a str>) -> String {
    let all =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let present = all.into_iter().filter(|(mode, _)| modes.contains(mode));
    present.map(|(_, short)| short).collect::<Vec<_>>().join(",")
}
