//! The pods that `husk run` starts for a workload, in place of a controller.

use husk_api::k8s::Pod;
use husk_api::manifest::Entry;
use serde_json::{Value, json};

/// Maximum number of replicas of one workload.
const MAX_REPLICAS: u64 = 1000;

/// Returns one pod per replica, and adds the claims of a StatefulSet to `claims`.
///
/// A single replica has the name of its workload. Several replicas are numbered.
pub(super) fn expand(workload: &Entry, pod: Pod, claims: &mut Vec<Value>) -> Result<Vec<Pod>, String> {
    let spec = &workload.written.json["spec"];
    let replicas = count(&spec["replicas"]).unwrap_or(1);
    if replicas > MAX_REPLICAS {
        return Err(format!("`husk run` starts at most {MAX_REPLICAS} replicas; lower the number"));
    }
    let first = count(&spec["ordinals"]["start"]).unwrap_or(0);
    let replica = |ordinal: u64| {
        let (mut pod, name) = (pod.clone(), format!("{}-{ordinal}", workload.name));
        if workload.kind == "StatefulSet" {
            add_claims(&mut pod, &name, workload, claims);
        }
        if replicas > 1 {
            if workload.kind == "StatefulSet" {
                add_identity(&mut pod, &name, ordinal, spec["serviceName"].as_str());
            }
            pod.metadata.name = Some(name);
        }
        pod
    };
    Ok((first..first + replicas).map(replica).collect())
}

/// Returns a non-negative 32-bit integer, which a manifest may also write as `2.0`.
fn count(value: &Value) -> Option<u64> {
    value.as_f64().filter(|count| (0.0..=f64::from(i32::MAX)).contains(count)).map(|count| count as u64)
}

/// Gives the pod of a StatefulSet its labels and its DNS name.
fn add_identity(pod: &mut Pod, name: &str, ordinal: u64, service: Option<&str>) {
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert("statefulset.kubernetes.io/pod-name".into(), name.into());
    labels.insert("apps.kubernetes.io/pod-index".into(), ordinal.to_string());
    if let Some(spec) = &mut pod.spec {
        spec.hostname = Some(name.into());
        spec.subdomain = service.filter(|service| !service.is_empty()).map(Into::into);
    }
}

/// Makes a claim from each claim template, with the name that an agent would give it, and refers the pod to it.
fn add_claims(pod: &mut Pod, pod_name: &str, set: &Entry, claims: &mut Vec<Value>) {
    for template in set.written.json["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let volume_name = template["metadata"]["name"].as_str().unwrap_or_default();
        let name = format!("{volume_name}-{pod_name}");
        let volumes = pod.spec.iter_mut().flat_map(|spec| spec.volumes.iter_mut().flatten());
        for source in volumes
            .filter(|volume| volume.name == volume_name)
            .filter_map(|volume| volume.persistent_volume_claim.as_mut())
        {
            source.claim_name.clone_from(&name);
        }
        claims.push(json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": set.namespace},
            "spec": template["spec"],
        }));
    }
}
