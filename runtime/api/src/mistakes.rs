//! Mistakes that Kubernetes accepts, but through which a pod would leak data or ignore a setting.
//!
//! Each entrance refuses them in a new object. They are only warnings in one that a node already has, because an upgrade
//! must not stop it.

use serde_json::Value;

use crate::containers::TLS_ANNOTATION;
use crate::json::{items, text};
use crate::keys::{self, Warning, get, join};
use crate::parse_settings;
use crate::settings::spelling::Spelling;
use crate::typed_object::content_digest;
use crate::workload_name::workload_name;

/// The annotations whose values are YAML.
const YAML_ANNOTATIONS: [&str; 2] = [TLS_ANNOTATION, "husk.dev/udp"];
/// The file of a TLS volume that guests must not read.
const KEY_FILE: &str = "tls.key";

/// Returns the mistakes of an object of any kind.
pub fn find(object: &Value) -> Vec<Warning> {
    let mut found = keys::misplaced(object);
    if object["spec"]["type"] == "LoadBalancer" && !text(&object["spec"]["loadBalancerIP"]).is_empty() {
        let message = "the Service would be open on all addresses of the node; use loadBalancerSourceRanges instead";
        found.push(Warning { field: "spec.loadBalancerIP".into(), message: message.into() });
    }

    let Some(parent) = keys::pod_path(object) else { return found };
    let pod = get(object, parent);

    for key in YAML_ANNOTATIONS {
        let Some(value) = pod["metadata"]["annotations"][key].as_str() else { continue };
        let field = format!("{}[{key}]", join(parent, "metadata.annotations"));
        let first = Spelling::new(value).untyped_ambiguities().into_iter().next();
        found.extend(first.map(|ambiguity| Warning { field, message: ambiguity.to_string() }));
    }

    found.extend(mounted_keys(pod, parent));
    found
}

/// Returns the mistakes of an object, except for those that it keeps unchanged from `old`.
pub fn find_new(object: &Value, old: Option<&Value>) -> Vec<Warning> {
    let mut found = find(object);
    if let Some(old) = old.filter(|_| !found.is_empty()) {
        let known = find(old);
        found.retain(|it| !known.contains(it) || entry(object, &it.field) != entry(old, &it.field));
    }
    found
}

/// Returns a digest of a pod's mistake, which is the same for the pods that replace it.
pub fn fingerprint(pod: &Value, mistake: &Warning) -> String {
    let metadata = crate::from_json(&pod["metadata"]).unwrap_or_default();
    content_digest(&format!("{}/{}", workload_name(&metadata, text(&pod["spec"]["nodeName"])), mistake.field))
}

/// Returns the value at a path of the form `map[key]`.
fn entry<'a>(object: &'a Value, field: &str) -> Option<&'a Value> {
    let (map, key) = field.strip_suffix(']')?.split_once('[')?;
    get(object, map).get(key)
}

/// Returns the mounts through which a container could read a key that the node is meant to keep from it.
///
/// A volume of another type than `secret` may be mounted, because a container may write the certificate into it.
fn mounted_keys(pod: &Value, parent: &str) -> Vec<Warning> {
    let Some(declared) = pod["metadata"]["annotations"][TLS_ANNOTATION].as_str() else { return Vec::new() };
    let destinations: Value = parse_settings(declared).unwrap_or_default();
    let has_key = |volume: &&Value| {
        let files = items(&volume["secret"]["items"]);
        volume["secret"].is_object()
            && (files.is_empty() || files.iter().any(|file| file["path"] == KEY_FILE))
            && items(&destinations).iter().any(|destination| destination["volume"] == volume["name"])
    };
    let volumes = Vec::from_iter(items(&pod["spec"]["volumes"]).iter().filter(has_key).map(|volume| &volume["name"]));

    let mut found = Vec::new();
    for list in ["initContainers", "containers"] {
        for (index, container) in items(&pod["spec"][list]).iter().enumerate() {
            let exposes_key =
                |mount: &Value| volumes.contains(&&mount["name"]) && matches!(text(&mount["subPath"]), "" | KEY_FILE);
            if items(&container["volumeMounts"]).iter().any(exposes_key) {
                let message = format!(
                    "mounts a Secret of {TLS_ANNOTATION}, so the guest could read its key; remove the mount, or mount \
                     a second volume with the files of that Secret that the guest needs"
                );
                found.push(Warning { field: join(parent, &format!("spec.{list}[{index}].volumeMounts")), message });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn tls_pod(declaration: &str, volume: Value, mount: Value) -> Value {
        json!({"kind": "Pod", "metadata": {"annotations": {TLS_ANNOTATION: declaration}},
            "spec": {"volumes": [volume], "containers": [{"volumeMounts": [mount]}]}})
    }

    #[test]
    fn only_a_mounted_key_is_a_mistake() {
        let secret = json!({"name": "tls", "secret": {"secretName": "a"}});
        let only_ca = json!({"name": "tls", "secret": {"items": [{"key": "ca.crt", "path": "ca.crt"}]}});

        for (volume, mount, count) in [
            (&secret, json!({"name": "tls"}), 1),
            (&secret, json!({"name": "tls", "subPath": "tls.key"}), 1),
            (&secret, json!({"name": "tls", "subPath": "ca.crt"}), 0),
            (&secret, json!({"name": "other"}), 0),
            (&only_ca, json!({"name": "tls"}), 0),
            (&json!({"name": "tls", "emptyDir": {}}), json!({"name": "tls"}), 0),
        ] {
            let pod = tls_pod("[{host: a, port: 1, volume: tls}]", volume.clone(), mount);
            assert_eq!(find(&pod).len(), count, "{pod}");
        }
    }

    #[test]
    fn octal_tls_port_is_a_mistake() {
        let found = find(&tls_pod("[{host: a, port: 0443, ca: node}]", json!({}), json!({})));
        assert!(matches!(&found[..], [only] if only.message.contains("octal")), "{found:?}");
    }

    #[test]
    fn update_may_keep_a_mistake_but_not_edit_it() {
        let deployment = |value: &str, replicas: u32| json!({"kind": "Deployment", "metadata": {"annotations": {TLS_ANNOTATION: value}}, "spec": {"replicas": replicas}});

        assert_eq!(find_new(&deployment("a", 1), None).len(), 1);
        assert_eq!(find_new(&deployment("a", 2), Some(&deployment("a", 1))), []);
        assert_eq!(find_new(&deployment("b", 1), Some(&deployment("a", 1))).len(), 1);
    }

    #[test]
    fn fingerprint_follows_the_workload() {
        let digest = |kind: &str, owner: &str| {
            let pod = json!({"kind": "Pod", "metadata": {"labels": {TLS_ANNOTATION: "a"},
                "ownerReferences": [{"apiVersion": "v1", "kind": kind, "name": owner, "uid": "1", "controller": true}]}});
            fingerprint(&pod, &find(&pod)[0])
        };

        assert_eq!(digest("Job", "report-29000001"), digest("Job", "report-29000002"));
        assert_ne!(digest("DaemonSet", "meter-a"), digest("DaemonSet", "meter-b"));
    }
}
