//! Dynamic provisioning and expansion, and the recovery of directories whose volumes were lost.

use std::path::Path;

use husk_api::storage::{self, DEFAULT_CLASS, IS_DEFAULT_CLASS, PROVISIONED_BY, PROVISIONER};
use husk_api::view;
use serde_json::{Value, json};

use super::object::{name, owner, reference_to, text, uid};
use super::{Action, Object, Planner};

/// Returns the StorageClass that the agent creates if there is none.
pub fn default_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": DEFAULT_CLASS, "annotations": {IS_DEFAULT_CLASS: "true"}},
        "provisioner": PROVISIONER,
        "allowVolumeExpansion": true,
    })
}

impl<'a> Planner<'a> {
    pub(super) fn class_of(&self, claim: &Value) -> Option<&'a Object> {
        self.snapshot.classes.iter().find(|class| Some(name(class)) == storage::class_name(claim))
    }

    /// Creates a volume for a claim that no volume matches, or reports why that is impossible.
    pub(super) fn provision(&mut self, claim: &'a Object) {
        let (class, class_name) = (self.class_of(claim), storage::class_name(claim).unwrap_or_default());
        if class_name.is_empty() {
            let message = "no persistent volumes available for this claim and no storage class is set";
            return self.normal(claim, "FailedBinding", message.into());
        }
        let provisioner = class.map(|class| view::StorageClass::new(class).provisioner());
        let spec = view::PersistentVolumeClaim::new(claim).spec();
        let error = if class.is_none() && !storage::is_implied_class(class_name) {
            Some(format!(
                "storageclass.storage.k8s.io {class_name:?} not found; create it with provisioner: {PROVISIONER}, or \
                 create a matching PersistentVolume"
            ))
        } else if let Some(other) = provisioner.filter(|name| !storage::is_local_provisioner(name)) {
            Some(format!(
                "no PersistentVolume matches this claim and this node, and the provisioner {other:?} of class \
                 {class_name:?} creates none here; create a matching PersistentVolume, or recreate the class with \
                 provisioner: {PROVISIONER}"
            ))
        } else if spec.volume_mode() == "Block" {
            Some("volumeMode Block is not supported, because WASI can mount only directories; use Filesystem".into())
        } else if spec.selector().is_set() {
            Some("claim.Spec.Selector is not supported; create a matching PersistentVolume, or remove it".into())
        } else if spec.data_source().is_set() || spec.data_source_ref().is_set() {
            Some("dataSource is not supported; remove it, and copy the data with an init container".into())
        } else {
            self.size_error(claim)
        };
        let orphan = self.orphans_of(claim).next();
        match (error, orphan) {
            (Some(message), _) => self.warning(claim, "ProvisioningFailed", message),
            (None, Some(directory)) => self.recover(claim, directory),
            (None, None) => {
                let policy =
                    class.and_then(|class| view::StorageClass::new(class).reclaim_policy_opt()).unwrap_or("Delete");
                self.create_volume(claim, &format!("pvc-{}", uid(claim)), policy);
            }
        }
    }

    /// Returns the directories that a claim of this name owns and that no volume refers to.
    pub(super) fn orphans_of(&self, claim: &Value) -> impl Iterator<Item = &'a str> {
        let owner = Some(owner(claim));
        let owned = self.snapshot.directories.iter().filter(move |(_, known)| **known == owner);
        owned.map(|(directory, _)| directory.as_str()).filter(|directory| {
            !self.volumes_by_name.contains_key(directory) && self.other_volume_in(directory).is_none()
        })
    }

    /// Returns a volume of another name whose path is in a provisioned directory.
    pub(super) fn other_volume_in(&self, directory: &str) -> Option<&'a Object> {
        let parent = Path::new(&self.snapshot.root).join(directory);
        self.snapshot.volumes.iter().find(|volume| {
            name(volume) != directory && storage::path(volume).is_some_and(|path| Path::new(path).starts_with(&parent))
        })
    }

    /// Creates the volume of an existing directory. Its former reclaim policy is unknown, so the data is retained.
    pub(super) fn recover(&mut self, claim: &'a Object, directory: &str) {
        self.create_volume(claim, directory, "Retain");
        let message = format!("Recovered the data of volume {directory}, whose object was lost; its policy is Retain");
        self.then_record(false, "VolumeRecovered", message);
    }

    fn create_volume(&mut self, claim: &'a Object, name: &str, policy: &str) {
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: PROVISIONER}},
            "spec": {
                "accessModes": claim["spec"]["accessModes"],
                "capacity": {"storage": claim["spec"]["resources"]["requests"]["storage"]},
                "claimRef": reference_to(claim),
                "hostPath": {"path": format!("{}/{name}", self.snapshot.root), "type": "Directory"},
                "persistentVolumeReclaimPolicy": policy,
                "storageClassName": storage::class_name(claim),
            },
        });
        self.step(claim, Action::Create(volume));
    }

    /// Returns the reason why a volume cannot grow to the size that its claim requests.
    pub(super) fn expansion_error(&self, claim: &Value, volume: &Value) -> Option<String> {
        if storage::provisioned_directory(volume).is_some() {
            return self.size_error(claim);
        }
        Some(format!("volume {:?} was not provisioned by this node; increase its spec.capacity.storage", name(volume)))
    }

    fn size_error(&self, claim: &Value) -> Option<String> {
        let (request, disk) = (text(&claim["spec"]["resources"]["requests"]["storage"]), self.snapshot.disk_bytes);
        (storage::requested_bytes(claim) > disk).then(|| {
            let (root, size) = (&self.snapshot.root, disk >> 20);
            format!("the claim requests {request}, but the disk that holds {root} has only {size}Mi; request less")
        })
    }
}
