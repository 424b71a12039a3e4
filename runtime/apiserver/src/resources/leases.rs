//! Leases, which carry node heartbeats.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, json};

use super::typed::{self, age};
use crate::resource::{Column, Resource};

pub(crate) static LEASES: Resource = Resource {
    strategy: typed::plain::<Lease>(),
    columns: &[
        Column::text("Name", "Name of the lease"),
        Column::text("Holder", "Identity of the current holder"),
        Column::text("Age", "Time since creation"),
    ],
    row: |lease: &Value, now: Timestamp| {
        let name = view::meta(lease).name();
        vec![json!(name), json!(view::Lease::new(lease).spec().holder_identity()), json!(age(lease, now))]
    },
    ..typed::resource::<Lease>("lease")
};
