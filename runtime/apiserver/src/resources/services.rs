//! Definition of the `services` resource for the generic request handlers.

use husk_api::{from_json, prepare_service};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::network::{self, items, label_pairs, or_none, plain_text};
use super::typed::{self, CREATED, age, text};
use crate::resource::{Column, Endpoint, Resource, Strategy, Subresource};

/// Services.
pub static SERVICES: Resource = Resource {
    short_names: &["svc"],
    categories: &["all"],
    subresources: &[Subresource::PROXY, Subresource::STATUS],
    strategy: Strategy {
        read: network::read::<Service>,
        prepare_create: |service| {
            service["status"] = Value::Null;
            prepare(service, None);
        },
        prepare_update: |old, new, endpoint| {
            let warnings = typed::keep_status(old, new, endpoint);
            if endpoint == Endpoint::Main && new["spec"]["type"] != "LoadBalancer" {
                new["status"]["loadBalancer"] = json!({});
            }
            prepare(new, from_json(old).ok().as_ref());
            warnings
        },
        ..typed::plain::<Service>()
    },
    columns: &[
        Column::text("Name", "Name of the Service"),
        Column::text("Type", "How the Service is exposed"),
        Column::text("Cluster-IP", "Address of the Service for pods"),
        Column::text("External-IP", "Addresses of the Service outside the cluster"),
        Column::text("Port(s)", "Ports and node ports of the Service"),
        Column::text("Age", "Time since creation"),
        Column::wide("Selector", "Labels of the pods that back the Service"),
    ],
    row,
    selectable: &["spec.clusterIP", "spec.type"],
    ..typed::resource::<Service>("service")
};

/// Applies the defaults. They depend on the stored Service, to which [`Strategy::default`] has no access.
fn prepare(object: &mut Value, old: Option<&Service>) {
    network::modify(object, |service: &mut Service| {
        service.status.get_or_insert_default().load_balancer.get_or_insert_default();
        prepare_service(service, old);
    });
}

fn row(service: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &service["spec"];
    let port = |port: &Value| {
        let node_port = port["nodePort"].as_i64().map(|number| format!(":{number}")).unwrap_or_default();
        format!("{}{node_port}/{}", port["port"], text(port, "/protocol", ""))
    };
    vec![
        json!(text(service, "/metadata/name", "")),
        json!(text(spec, "/type", "")),
        json!(text(spec, "/clusterIP", "<none>")),
        json!(external_ips(service)),
        json!(or_none(items(&spec["ports"]).iter().map(port).collect())),
        json!(age(service, CREATED, now)),
        json!(or_none(label_pairs(&spec["selector"]))),
    ]
}

fn external_ips(service: &Value) -> String {
    let explicit = items(&service["spec"]["externalIPs"]).iter().map(plain_text);
    match text(service, "/spec/type", "") {
        "ExternalName" => text(service, "/spec/externalName", "").into(),
        "LoadBalancer" => {
            let address = |ingress| text(ingress, "/ip", text(ingress, "/hostname", "")).to_owned();
            let mut all: Vec<_> = items(&service["status"]["loadBalancer"]["ingress"]).iter().map(address).collect();
            all.extend(explicit);
            if all.is_empty() { "<pending>".into() } else { all.join(",") }
        }
        _ => or_none(explicit.collect()),
    }
}
