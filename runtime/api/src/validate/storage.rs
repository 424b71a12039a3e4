//! Validation of PersistentVolumeClaims, PersistentVolumes and StorageClasses.

use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::errors::{Errors, Path};
use super::objects::{ObjectRules, Report};
use super::pod::text;
use super::{affinity, claims, names, paths};
use crate::storage::PersistentVolume;
use crate::{amount, view};

const IMMUTABLE: &str = "field is immutable";
/// Maximum number of parameters of a StorageClass.
const MAX_PARAMETERS: usize = 512;
/// Maximum total size of the parameters of a StorageClass.
const MAX_PARAMETER_BYTES: usize = 256 << 10;
const HOST_PATH_TYPES: [&str; 8] =
    ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

impl ObjectRules for k8s::PersistentVolumeClaim {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        claims::spec(self.spec.as_ref().unwrap_or(&Default::default()), &Path::new("spec"), errors);
        let capacity = self.status.iter().flat_map(|status| status.capacity.iter().flatten());
        for (name, quantity) in capacity {
            errors.not_negative(amount::parse_or_zero(quantity).value(), &Path::new("status.capacity").key(name));
        }
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        let (Some(spec), Some(old_spec)) = (&self.spec, &old.spec) else { return };
        let mut allowed = old_spec.clone();
        if text(&old_spec.volume_name).is_empty() {
            allowed.volume_name.clone_from(&spec.volume_name);
        }
        if old_spec.storage_class_name.is_none() {
            allowed.storage_class_name.clone_from(&spec.storage_class_name);
        }
        if old.status.as_ref().is_some_and(|status| text(&status.phase) == "Bound") {
            allowed.volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
            let requests = allowed.resources.get_or_insert_default().requests.get_or_insert_default();
            requests.extend(request(spec).map(|size| ("storage".to_owned(), size.clone())));
        }
        let rule =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        errors.forbidden_if(*spec != allowed, &Path::new("spec"), rule);
        let capacity = old.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
        let [size, old_size, capacity] =
            [request(spec), request(old_spec), capacity].map(|size| size.map(amount::parse_or_zero));
        let path = Path::new("spec.resources.requests.storage");
        errors.forbidden_if(size < old_size && size <= capacity, &path, "field can not be less than status.capacity");
        errors.invalid_if(spec.volume_mode != old_spec.volume_mode, &Path::new("volumeMode"), IMMUTABLE);
    }
}

fn request(spec: &k8s::PersistentVolumeClaimSpec) -> Option<&k8s_openapi::apimachinery::pkg::api::resource::Quantity> {
    spec.resources.as_ref()?.requests.as_ref()?.get("storage")
}

impl ObjectRules for PersistentVolume {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        let (spec, path) = (&self.spec, Path::new("spec"));
        match spec.access_modes.as_deref().unwrap_or_default() {
            [] => errors.required(&path.child("accessModes"), ""),
            modes => claims::access_modes(modes, &path.child("accessModes"), errors),
        }
        capacity(self, &path.child("capacity"), errors);
        let (policy, policy_path) =
            (text(&spec.persistent_volume_reclaim_policy), path.child("persistentVolumeReclaimPolicy"));
        errors.one_of(policy, &policy_path, &["Delete", "Recycle", "Retain"]);
        let is_root = spec.host_path.as_ref().is_some_and(|source| source.path == "/");
        let rule = "may not be 'recycle' for a hostPath mount of '/'";
        errors.forbidden_if(is_root && policy == "Recycle", &policy_path, rule);
        if let Some(affinity) = &spec.node_affinity {
            let path = path.child("nodeAffinity").child("required");
            match &affinity.required {
                Some(selector) => affinity::node_selector(selector, &path, errors),
                None => errors.required(&path, "must specify required node constraints"),
            }
        }
        sources(self, &path, errors);
        if let Some(class) = &spec.storage_class_name {
            errors.invalid_all(&path.child("storageClassName"), names::subdomain(class));
        }
        errors.one_of(text(&spec.volume_mode), &path.child("volumeMode"), &["Block", "Filesystem"]);
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        let (spec, old_spec) = (&self.spec, &old.spec);
        let is_same_source = spec.host_path == old_spec.host_path
            && spec.local == old_spec.local
            && self.unsupported_sources == old.unsupported_sources;
        let rule = "spec.persistentvolumesource is immutable after creation";
        errors.forbidden_if(!is_same_source, &Path::new("spec.persistentvolumesource"), rule);
        errors.invalid_if(spec.volume_mode != old_spec.volume_mode, &Path::new("volumeMode"), IMMUTABLE);
        let is_moved = old_spec.node_affinity.is_some() && spec.node_affinity != old_spec.node_affinity;
        errors.invalid_if(is_moved, &Path::new("nodeAffinity"), IMMUTABLE);
    }
}

fn capacity(volume: &PersistentVolume, path: &Path, errors: &mut Errors) {
    let list = amount::list(volume.spec.capacity.as_ref());
    if list.is_empty() {
        errors.required(path, "");
    }
    if list.len() > 1 || !list.contains_key("storage") {
        errors.not_supported(path, &["storage"]);
    }
    for (name, quantity) in &list {
        errors.invalid_if(quantity.is_negative() || quantity.is_zero(), &path.key(name), "must be greater than zero");
    }
}

fn sources(volume: &PersistentVolume, path: &Path, errors: &mut Errors) {
    let spec = &volume.spec;
    let paths = [
        ("hostPath", spec.host_path.as_ref().map(|source| &source.path)),
        ("local", spec.local.as_ref().map(|source| &source.path)),
    ];
    let mut fields = Vec::new();
    for (field, source) in paths {
        let Some(source) = source else { continue };
        fields.push(field);
        errors.required_text(Some(source), &path.child(field).child("path"), "");
        paths::no_backsteps(source, &path.child(field).child("path"), errors);
    }
    fields.extend(volume.unsupported_sources.iter().map(|(field, _)| *field));
    if fields.is_empty() {
        errors.required(path, "must specify a volume type");
    }
    for field in fields.iter().skip(1) {
        errors.forbidden(&path.child(field), "may not specify more than 1 volume type");
    }
    if let Some(source) = &spec.host_path {
        errors.one_of(text(&source.type_), &path.child("hostPath").child("type"), &HOST_PATH_TYPES);
    }
    if spec.local.is_some() && spec.node_affinity.is_none() {
        errors.required(&path.child("nodeAffinity"), "Local volume requires node affinity");
    }
}

pub(super) fn class(object: &Value, errors: &mut Errors) {
    let class = view::StorageClass::new(object);
    match class.provisioner() {
        "" => errors.required(&Path::new("provisioner"), ""),
        name => errors.invalid_all(&Path::new("provisioner"), names::qualified(&name.to_lowercase())),
    }
    let (parameters, path) = (|| class.parameters().iter(), Path::new("parameters"));
    if parameters().count() > MAX_PARAMETERS {
        errors.too_long(&path, MAX_PARAMETERS);
    } else if parameters().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_PARAMETER_BYTES {
        errors.too_long(&path, MAX_PARAMETER_BYTES);
    }
    errors.invalid_if(parameters().any(|(key, _)| key.is_empty()), &path, "field can not be empty.");
    if !class.reclaim_policy().is_empty() {
        errors.one_of(class.reclaim_policy(), &Path::new("reclaimPolicy"), &["Delete", "Retain"]);
    }
    let modes = ["Immediate", "WaitForFirstConsumer"];
    errors.one_of(class.volume_binding_mode(), &Path::new("volumeBindingMode"), &modes);
    for (index, term) in class.allowed_topologies().enumerate() {
        for (n, requirement) in term.match_label_expressions().enumerate() {
            let path = Path::new("allowedTopologies").index(index).child("matchLabelExpressions").index(n);
            errors.invalid_all(&path.child("key"), names::qualified(requirement.key()));
            if requirement.values().is_empty() {
                errors.required(&path.child("values"), "");
            }
        }
    }
}

pub(super) fn class_update(new: &Value, old: &Value, errors: &mut Errors) {
    let [new, old] = [new, old].map(view::StorageClass::new);
    for (is_changed, field) in [
        (!new.parameters().iter().eq(old.parameters().iter()), "parameters"),
        (new.provisioner() != old.provisioner(), "provisioner"),
        (new.reclaim_policy_opt() != old.reclaim_policy_opt(), "reclaimPolicy"),
    ] {
        errors.forbidden_if(is_changed, &Path::new(field), &format!("updates to {field} are forbidden."));
    }
    let is_changed = new.volume_binding_mode_opt() != old.volume_binding_mode_opt();
    errors.invalid_if(is_changed, &Path::new("volumeBindingMode"), IMMUTABLE);
}
