//! Definition of the `services` resource for the generic request handlers.

use husk_api::{from_json, prepare_service, view};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::network::{self, label_pairs, or_none};
use super::typed::{self, age, or, text_row};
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
            if endpoint == Endpoint::Main && view::Service::new(new).spec().type_() != "LoadBalancer" {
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

fn row(object: &Value, now: Timestamp) -> Vec<Value> {
    let service = view::Service::new(object);
    let spec = service.spec();
    let port = |port: view::ServicePort<'_>| {
        let node_port = port.node_port().map(|number| format!(":{number}")).unwrap_or_default();
        format!("{}{node_port}/{}", port.port().unwrap_or(0), port.protocol())
    };
    text_row(&[
        service.meta().name(),
        spec.type_(),
        or(spec.cluster_ip(), "<none>"),
        &external_ips(service),
        &or_none(spec.ports().map(port).collect()),
        &age(object, now),
        &or_none(label_pairs(spec.selector())),
    ])
}

fn external_ips(service: view::Service<'_>) -> String {
    let explicit = service.spec().external_ips();
    match service.spec().type_() {
        "ExternalName" => service.spec().external_name().into(),
        "LoadBalancer" => {
            let assigned = service.status().load_balancer().ingress().map(|point| or(point.ip(), point.hostname()));
            let all: Vec<&str> = assigned.chain(explicit).collect();
            if all.is_empty() { "<pending>".into() } else { all.join(",") }
        }
        _ => or_none(explicit.map(str::to_owned).collect()),
    }
}
