//! PersistentVolumeClaims, PersistentVolumes and StorageClasses: the rules that the API server, the volume controller
//! and `husk run` share. The functions read objects as JSON.

mod matching;
mod volume;

use husk_core::quantity::Quantity;
use serde_json::Value;

pub use self::matching::{admits_node, mismatch};
pub use self::volume::{PersistentVolume, unsupported_source};
use crate::view;

/// Name of the provisioner that creates directories under the data directory.
pub const PROVISIONER: &str = "husk.dev/local";
/// Name of the StorageClass that the agent creates if there is none.
pub const DEFAULT_CLASS: &str = "husk-local";
/// Subdirectory of the data directory that holds the provisioned volumes.
pub const VOLUMES_DIR: &str = "volumes";
/// Finalizer that keeps a claim while a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Finalizer that keeps a volume while it is bound.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Annotation that names the provisioner of a volume.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation of a volume that holds the uid of its claim, once the deletion of that claim has been requested.
pub const CLAIM_DELETED: &str = "husk.dev/claim-deleted";
/// Annotation that marks the default StorageClass.
pub const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

const BETA_IS_DEFAULT_CLASS: &str = "storageclass.beta.kubernetes.io/is-default-class";
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The default classes of k3s, kind, minikube, MicroK8s, Docker Desktop and OpenEBS.
const IMPLIED_CLASSES: [&str; 5] = ["local-path", "standard", "microk8s-hostpath", "hostpath", "openebs-hostpath"];
/// Provisioners whose volumes are directories on the node.
const LOCAL_PROVISIONERS: [&str; 7] = [
    PROVISIONER,
    "rancher.io/local-path",
    "k8s.io/minikube-hostpath",
    "microk8s.io/hostpath",
    "docker.io/hostpath",
    "openebs.io/local",
    "hostpath.csi.k8s.io",
];

/// Returns whether a class name stands for local directories even if no StorageClass has that name.
pub fn is_implied_class(name: &str) -> bool {
    IMPLIED_CLASSES.contains(&name)
}

/// Returns whether the agent provisions the volumes of a class with this provisioner.
pub fn is_local_provisioner(name: &str) -> bool {
    LOCAL_PROVISIONERS.contains(&name)
}

/// Returns the class of a claim or a volume, or `None` if it is not set. An empty name requests no class.
pub fn class_name(object: &Value) -> Option<&str> {
    let object = view::PersistentVolumeClaim::new(object);
    object.meta().annotations().get(BETA_CLASS).or(object.spec().storage_class_name_opt())
}

/// Returns the name of the default class. If several classes are marked as the default, the newest one wins.
pub fn default_class<'a>(classes: impl IntoIterator<Item = &'a Value>) -> Option<&'a str> {
    let metadata = classes.into_iter().map(view::meta);
    let defaults = metadata.filter(|metadata| {
        [IS_DEFAULT_CLASS, BETA_IS_DEFAULT_CLASS].iter().any(|key| metadata.annotations().get(key) == Some("true"))
    });
    let newest = defaults.min_by_key(|metadata| (std::cmp::Reverse(metadata.creation_timestamp()), metadata.name()));
    newest.map(view::ObjectMeta::name)
}

/// Returns the number of bytes that a claim requests.
pub fn requested_bytes(claim: &Value) -> u64 {
    bytes(&claim["spec"]["resources"]["requests"]["storage"])
}

/// Returns the capacity of a volume in bytes.
pub fn capacity_bytes(volume: &Value) -> u64 {
    bytes(&volume["spec"]["capacity"]["storage"])
}

/// Returns the number of bytes in a quantity, or 0 if it is absent, malformed or negative.
pub fn bytes(quantity: &Value) -> u64 {
    let parsed = quantity.as_str().and_then(|text| Quantity::parse(text).ok());
    parsed.map_or(0, |quantity| u64::try_from(quantity.value()).unwrap_or(0))
}

/// Returns the name of a volume's directory in [`VOLUMES_DIR`], if the agent provisioned the volume.
///
/// The rest of the path is not compared, so that the data directory can be moved.
pub fn provisioned_directory(volume: &Value) -> Option<&str> {
    let name = volume["metadata"]["name"].as_str()?;
    let path = volume["spec"]["hostPath"]["path"].as_str()?;
    let is_provisioned = volume["metadata"]["annotations"][PROVISIONED_BY] == PROVISIONER
        && path.ends_with(&format!("/{VOLUMES_DIR}/{name}"));
    is_provisioned.then_some(name)
}

/// Returns whether a volume records that the deletion of its claim has been requested.
pub fn is_claim_deleted(volume: &Value) -> bool {
    let deleted = volume["metadata"]["annotations"][CLAIM_DELETED].as_str();
    deleted.is_some_and(|uid| volume["spec"]["claimRef"]["uid"] == uid)
}

/// Returns the path of a `hostPath` or `local` volume.
pub fn path(volume: &Value) -> Option<&str> {
    volume["spec"]["hostPath"]["path"].as_str().or(volume["spec"]["local"]["path"].as_str())
}
