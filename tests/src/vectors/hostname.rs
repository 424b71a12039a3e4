//! Family `hostname`: a pod's hostname and domain.

use husk_api::{k8s, pod_hostname};
use serde_json::{Value, json};

pub(super) fn answer(input: &Value) -> Value {
    let pod: k8s::Pod = serde_json::from_value(json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": input["name"], "namespace": "d"},
        "spec": {
            "containers": [],
            "hostname": input["hostname"],
            "subdomain": input["subdomain"],
            "hostnameOverride": input["hostnameOverride"],
        },
    }))
    .expect("the case has a valid pod");
    match pod_hostname(&pod, "cluster.local").map_err(|error| error.to_string()) {
        Ok(hostname) => json!({"hostname": hostname.name, "domain": hostname.domain}),
        Err(_) => json!({"error": true}),
    }
}
