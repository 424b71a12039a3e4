//! Keeps the containers that a node had before Husk 0.7 running as they did.
//!
//! The built-in images are replaced together with the agent, and their defaults are stricter since that release. An
//! exempt container gets the variables that opt out of those defaults, and its image name keeps its alias. No spec is
//! changed, so no controller starts a rollout.

use std::collections::BTreeSet;
use std::path::Path;

use husk_api::{containers, workload_name};
use husk_images::{Digest, former_alias, guest_name};
use k8s_openapi::api::core::v1::{Container, PodSpec, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::json;

const BRIDGE: &str = "mqtt-bridge";
const MODBUS: &str = "modbus";
const WEB: &str = "web";

/// The mount that a cluster adds to each pod, from a volume with a random name.
const ACCOUNT_MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The variable that the controller of an indexed Job adds to each pod.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// The containers and register maps to which the defaults of Husk 0.6 apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exemptions {
    /// The fingerprints of the containers.
    containers: BTreeSet<Digest>,
    /// The CRC-32 of each register map in a ConfigMap. Only the guest can compare them, because it reloads its map.
    maps: BTreeSet<u32>,
}

impl Exemptions {
    /// Exempts the containers of a pod or a pod template. Returns whether one of them reads a register map.
    pub fn add_pod(&mut self, metadata: &ObjectMeta, spec: &PodSpec) -> bool {
        let is_affected = |it: &&Container| {
            [BRIDGE, MODBUS, WEB].contains(&guest_name(image(it))) || former_alias(image(it)).is_some()
        };
        let affected = containers(Some(spec)).filter(is_affected);
        self.containers.extend(affected.map(|container| fingerprint(metadata, spec, container)));

        containers(Some(spec)).any(|container| guest_name(image(container)) == MODBUS)
    }

    /// Exempts the register map with this CRC-32.
    pub fn add_map(&mut self, checksum: u32) {
        self.maps.insert(checksum);
    }

    /// Returns the image names of a pod that keep an alias which they would no longer match.
    pub(crate) fn aliased_images(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Vec<String> {
        let is_aliased = |it: &&Container| former_alias(image(it)).is_some() && self.contains(metadata, spec, it);
        containers(spec).filter(is_aliased).map(|container| image(container).to_owned()).collect()
    }

    /// Adds the opt-outs of an exempt container to its environment. The container's own values take precedence.
    pub(crate) fn add_variables(
        &self,
        env: &mut Vec<(String, String)>,
        metadata: &ObjectMeta,
        spec: Option<&PodSpec>,
        container: &Container,
    ) {
        let mut set = |name: &str, value: &str| {
            // The images treat a blank variable as unset.
            env.retain(|(known, value)| known != name || !value.trim().is_empty());
            if env.iter().all(|(known, _)| known != name) {
                env.push((name.to_owned(), value.to_owned()));
            }
        };
        let is_exempt = || self.contains(metadata, spec, container);

        match guest_name(image(container)) {
            BRIDGE if is_exempt() => {
                set("LOCAL_ANONYMOUS", "true");
                set("LOCAL_COMMANDS", "true");
            }
            WEB if is_exempt() => set("IGNORE_CONFIG", "true"),
            // The content of any other volume is unknown, so the exemption lasts until the container changes.
            MODBUS if is_exempt() && !has_map_in_config_map(spec, container) => set("UINT16_MAPS", "*"),
            MODBUS if !self.maps.is_empty() => {
                set("UINT16_MAPS", &Vec::from_iter(self.maps.iter().map(u32::to_string)).join(","));
            }
            _ => {}
        }
    }

    fn contains(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>, container: &Container) -> bool {
        !self.containers.is_empty()
            && spec.is_some_and(|spec| self.containers.contains(&fingerprint(metadata, spec, container)))
    }
}

fn image(container: &Container) -> &str {
    container.image.as_deref().unwrap_or_default()
}

/// Returns a digest that is equal for a container of a template and of all its pods. It is stored, and must not change.
fn fingerprint(metadata: &ObjectMeta, spec: &PodSpec, container: &Container) -> Digest {
    let words = |list: &Option<Vec<String>>| list.clone().unwrap_or_default();
    let env = container.env.iter().flatten().filter(|variable| variable.name != INDEX_VARIABLE);
    let env = env.map(|variable| [variable.name.as_str(), variable.value.as_deref().unwrap_or_default()]);
    let mounts = container.volume_mounts.iter().flatten().filter(|mount| mount.mount_path != ACCOUNT_MOUNT);
    let mounts = mounts.map(|mount| {
        let volume = volume(spec, mount);
        let config_map = volume.and_then(|volume| Some(&volume.config_map.as_ref()?.name));
        let secret = volume.and_then(|volume| volume.secret.as_ref()?.secret_name.as_ref());
        json!([mount.name, mount.mount_path, mount.sub_path.as_deref().unwrap_or_default(), config_map, secret])
    });
    let sources = container.env_from.iter().flatten().map(|source| {
        [source.config_map_ref.as_ref().map(|it| &it.name), source.secret_ref.as_ref().map(|it| &it.name)]
    });

    let fields = json!([
        workload_name(metadata, spec.node_name.as_deref().unwrap_or_default()),
        container.name,
        image(container),
        words(&container.command),
        words(&container.args),
        Vec::from_iter(env),
        Vec::from_iter(sources),
        Vec::from_iter(mounts),
    ]);
    Digest::of(fields.to_string().as_bytes())
}

/// Returns whether a container of `modbus` is known to read its register map from a ConfigMap.
fn has_map_in_config_map(spec: Option<&PodSpec>, container: &Container) -> bool {
    let variable = container.env.iter().flatten().rfind(|variable| variable.name == "MAP_FILE");
    let file = variable.map_or("/etc/modbus/map.yaml", |variable| variable.value.as_deref().unwrap_or_default());

    let mounts = container.volume_mounts.iter().flatten().filter(|it| Path::new(file).starts_with(&it.mount_path));
    let Some(mount) = mounts.max_by_key(|mount| mount.mount_path.len()) else { return false };

    spec.and_then(|spec| volume(spec, mount)).is_some_and(|volume| volume.config_map.is_some())
}

fn volume<'a>(spec: &'a PodSpec, mount: &VolumeMount) -> Option<&'a Volume> {
    spec.volumes.iter().flatten().find(|volume| volume.name == mount.name)
}

#[cfg(test)]
mod tests {
    use husk_api::static_pod::FILE_ANNOTATION;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::Value;

    use super::*;

    fn pod(metadata: Value, mut spec: Value, container: Value) -> Pod {
        spec["containers"] = json!([container]);
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("a pod")
    }

    fn exempt(pod: &Pod) -> Exemptions {
        let mut exemptions = Exemptions::default();
        exemptions.add_pod(&pod.metadata, pod.spec.as_ref().expect("a spec"));
        exemptions
    }

    fn variables(exemptions: &Exemptions, pod: &Pod, own: &[(&str, &str)]) -> String {
        let mut env = Vec::from_iter(own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let container = containers(pod.spec.as_ref()).next().expect("a container");
        exemptions.add_variables(&mut env, &pod.metadata, pod.spec.as_ref(), container);
        Vec::from_iter(env.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    fn owned_by(kind: &str, name: &str, hash: &str) -> Value {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": "1", "controller": true});
        json!({"name": format!("{name}-x"), "labels": {"pod-template-hash": hash}, "ownerReferences": [owner]})
    }

    #[test]
    fn replacements_of_a_pod_stay_exempt() {
        let web = json!({"name": "app", "image": "nginx"});
        let with_token = |volume: &str| json!({"name": "app", "image": "nginx", "volumeMounts": [{"name": volume, "mountPath": ACCOUNT_MOUNT}]});
        let job = |name: &str| pod(owned_by("Job", name, "none"), json!({"restartPolicy": "Never"}), web.clone());
        let static_pod = |node: &str| {
            let metadata = json!({"name": format!("site-{node}"), "annotations": {FILE_ANNOTATION: "site.yaml"}});
            pod(metadata, json!({"nodeName": node}), web.clone())
        };

        for (before, after) in [
            (
                pod(owned_by("ReplicaSet", "site-a1", "a1"), json!({}), with_token("kube-api-access-1")),
                pod(owned_by("ReplicaSet", "site-b2", "b2"), json!({}), with_token("kube-api-access-2")),
            ),
            (job("site-29000000"), job("site-29000001")),
            (static_pod("edge"), static_pod("renamed")),
        ] {
            assert_eq!(variables(&exempt(&before), &after, &[]), "IGNORE_CONFIG=true", "{after:?}");
        }
    }

    #[test]
    fn changed_or_copied_container_is_not_exempt() {
        let site = json!({"name": "site", "namespace": "a"});
        let image = "registry.example.com/acme/nginx:2.0";
        let web = json!({"name": "app", "image": image});
        let old = pod(site.clone(), json!({}), web.clone());
        let exemptions = exempt(&old);
        assert_eq!(exemptions.aliased_images(&old.metadata, old.spec.as_ref()), [image]);

        for (metadata, container) in [
            (json!({"name": "site-2", "namespace": "a"}), web.clone()),
            (json!({"name": "site", "namespace": "b"}), web),
            (site.clone(), json!({"name": "app", "image": "registry.example.com/acme/nginx:2.1"})),
            (site.clone(), json!({"name": "app", "image": image, "env": [{"name": "PORT", "value": "81"}]})),
            (site, json!({"name": "app", "image": image, "volumeMounts": [{"name": "v", "mountPath": "/www"}]})),
        ] {
            let new = pod(metadata, json!({}), container);
            assert_eq!(variables(&exemptions, &new, &[]), "", "{new:?}");
            assert_eq!(exemptions.aliased_images(&new.metadata, new.spec.as_ref()), [""; 0]);
        }
    }

    #[test]
    fn own_values_take_precedence() {
        let bridge = pod(json!({"name": "bridge"}), json!({}), json!({"name": "app", "image": BRIDGE}));
        let own = [("LOCAL_ANONYMOUS", "false"), ("LOCAL_COMMANDS", " ")];
        assert_eq!(variables(&exempt(&bridge), &bridge, &own), "LOCAL_ANONYMOUS=false LOCAL_COMMANDS=true");
    }

    #[test]
    fn map_in_a_config_map_is_exempt_by_its_content() {
        let poller = |name: &str, volume: Value| {
            let mounts = json!([{"name": "map", "mountPath": "/etc/modbus"}]);
            let container = json!({"name": "app", "image": MODBUS, "volumeMounts": mounts});
            pod(json!({"name": name}), json!({"volumes": [volume]}), container)
        };
        let config_map = json!({"name": "map", "configMap": {"name": "map"}});
        let host_path = json!({"name": "map", "hostPath": {"path": "/map"}});

        let mut exemptions = exempt(&poller("old", config_map.clone()));
        exemptions.add_map(7);
        assert_eq!(variables(&exemptions, &poller("old", config_map.clone()), &[]), "UINT16_MAPS=7");
        assert_eq!(variables(&exemptions, &poller("new", config_map), &[]), "UINT16_MAPS=7");

        let on_host = poller("old", host_path);
        assert_eq!(variables(&exemptions, &on_host, &[]), "UINT16_MAPS=7");
        assert_eq!(variables(&exempt(&on_host), &on_host, &[]), "UINT16_MAPS=*");
    }
}
