//! Definitions of the `endpoints` and `endpointslices` resources for the generic request handlers.

use husk_api::{default_endpoint_slice, default_endpoints, view};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Endpoints;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Value, json};

use super::network::{self, items};
use super::typed::{self, age, or};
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
                new["metadata"]["generation"] = (view::meta(old).generation().unwrap_or(0) + 1).into();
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
    vec![json!(view::meta(endpoints).name()), json!(cell), json!(age(endpoints, now))]
}

fn host_port(address: &Value, port: &Value) -> String {
    match (view::EndpointAddress::new(address).ip(), view::EndpointPort::new(port).port()) {
        (ip, None) => ip.into(),
        (ip, Some(port)) if ip.contains(':') => format!("[{ip}]:{port}"),
        (ip, Some(port)) => format!("{ip}:{port}"),
    }
}

fn slice_row(slice: &Value, now: Timestamp) -> Vec<Value> {
    let fields = view::EndpointSlice::new(slice);
    let ports = fields.ports().map(|port| port.port().map_or_else(|| or(port.name(), "*").into(), |n| n.to_string()));
    let addresses = fields.endpoints().flat_map(|endpoint| endpoint.addresses());
    let cell = |parts: Vec<String>| match parts.len() {
        0 => json!("<unset>"),
        count => json!(abbreviate(parts, count)),
    };
    vec![
        json!(view::meta(slice).name()),
        json!(fields.address_type()),
        cell(ports.collect()),
        cell(addresses.map(str::to_owned).collect()),
        json!(age(slice, now)),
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
