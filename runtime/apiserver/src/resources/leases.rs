//! Leases, which carry node heartbeats.

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, json};

use super::typed::{self, CREATED, age, text};
use crate::resource::{Column, Resource};

pub(crate) static LEASES: Resource = Resource {
    strategy: typed::plain::<Lease>(),
    columns: &[
        Column::text("Name", "Name of the lease"),
        Column::text("Holder", "Identity of the current holder"),
        Column::text("Age", "Time since creation"),
    ],
    row: |lease: &Value, now: Timestamp| {
        let name = text(lease, "/metadata/name", "");
        vec![json!(name), json!(text(lease, "/spec/holderIdentity", "")), json!(age(lease, CREATED, now))]
    },
    ..typed::resource::<Lease>("lease")
};
