//! Definitions of the `endpoints` and `endpointslices` resources for the generic request handlers.

use husk_api::{default_endpoint_slice, default_endpoints};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Endpoints;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Value, json};

use super::network::{self, items, plain_text};
use super::typed::{self, CREATED, age, text};
use crate::resource::{Column, Resource, Strategy};
use crate::types::{Stage, Type, canonicalize};

/// Maximum number of addresses or ports that a table cell lists.
const MAX_LISTED: usize = 3;

/// Endpoints.
pub static ENDPOINTS: Resource = Resource {
    short_names: &["ep"],
    strategy: Strategy {
        read: network::read::<Endpoints>,
        default: |endpoints| network::modify(endpoints, default_endpoints),
        ..typed::plain::<Endpoints>()
    },
    columns: &[
        Column::text("Name", "Name of the object"),
        Column::text("Endpoints", "Ready addresses and their ports"),
        Column::text("Age", "Time since creation"),
    ],
    row: endpoints_row,
    ..typed::resource::<Endpoints>("endpoints")
};

/// EndpointSlices.
pub static ENDPOINT_SLICES: Resource = Resource {
    strategy: Strategy {
        read: network::read::<EndpointSlice>,
        prepare_create: |slice| {
            network::modify(slice, default_endpoint_slice);
            slice["metadata"]["generation"] = 1.into();
        },
        prepare_update: |old, new, _| {
            network::modify(new, default_endpoint_slice);
            canonicalize(Type::from_resource(&ENDPOINT_SLICES), new, Stage::Stored);
            if ["/endpoints", "/ports", "/metadata/labels"].iter().any(|field| old.pointer(field) != new.pointer(field))
            {
                new["metadata"]["generation"] = (old["metadata"]["generation"].as_i64().unwrap_or(0) + 1).into();
            }
            Vec::new()
        },
        ..typed::plain::<EndpointSlice>()
    },
    columns: &[
        Column::text("Name", "Name of the slice"),
        Column::text("AddressType", "Type of the addresses in the slice"),
        Column::text("Ports", "Ports of each endpoint"),
        Column::text("Endpoints", "Addresses of the endpoints"),
        Column::text("Age", "Time since creation"),
    ],
    row: slice_row,
    ..typed::resource::<EndpointSlice>("endpointslice")
};

fn endpoints_row(endpoints: &Value, now: Timestamp) -> Vec<Value> {
    let subsets = items(&endpoints["subsets"]);
    let (mut listed, mut count) = (Vec::new(), 0);
    for subset in subsets {
        let (addresses, ports) = (items(&subset["addresses"]), items(&subset["ports"]));
        let ports = if ports.is_empty() { &[Value::Null][..] } else { ports };
        count += addresses.len() * ports.len();
        for port in ports.iter().take(MAX_LISTED) {
            listed.extend(addresses.iter().take(MAX_LISTED).map(|address| host_port(address, port)));
        }
    }
    let cell = if subsets.is_empty() { "<none>".into() } else { abbreviate(listed, count) };
    vec![json!(text(endpoints, "/metadata/name", "")), json!(cell), json!(age(endpoints, CREATED, now))]
}

fn host_port(address: &Value, port: &Value) -> String {
    match (text(address, "/ip", ""), port["port"].as_i64()) {
        (ip, None) => ip.into(),
        (ip, Some(port)) if ip.contains(':') => format!("[{ip}]:{port}"),
        (ip, Some(port)) => format!("{ip}:{port}"),
    }
}

fn slice_row(slice: &Value, now: Timestamp) -> Vec<Value> {
    let port = |port: &Value| port["port"].as_i64().map_or_else(|| text(port, "/name", "*").into(), |n| n.to_string());
    let addresses = items(&slice["endpoints"]).iter().flat_map(|endpoint| items(&endpoint["addresses"]));
    let cell = |parts: Vec<String>| match parts.len() {
        0 => json!("<unset>"),
        count => json!(abbreviate(parts, count)),
    };
    vec![
        json!(text(slice, "/metadata/name", "")),
        json!(text(slice, "/addressType", "")),
        cell(items(&slice["ports"]).iter().map(port).collect()),
        cell(addresses.map(plain_text).collect()),
        json!(age(slice, CREATED, now)),
    ]
}

/// Joins the first few of `count` parts, and states how many are omitted.
fn abbreviate(mut parts: Vec<String>, count: usize) -> String {
    parts.truncate(MAX_LISTED);
    match count - parts.len() {
        0 => parts.join(","),
        omitted => format!("{} + {omitted} more...", parts.join(",")),
    }
}
