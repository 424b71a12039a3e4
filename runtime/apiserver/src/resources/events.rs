//! Definition of the `events` resource for the generic request handlers.

mod v1;

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde_json::Value;

pub(crate) use self::v1::{EVENTS_AS_V1, EVENTS_V1};
use super::typed::{self, or, since};
use crate::resource::{Column, Resource};

pub(crate) static EVENTS: Resource = Resource {
    short_names: &["ev"],
    strategy: typed::plain::<Event>(),
    columns: COLUMNS,
    row,
    selectable: &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source.component",
        "type",
    ],
    ..typed::resource::<Event>("event")
};

const COLUMNS: &[Column] = &[
    Column::text("Last Seen", "Time since the latest occurrence"),
    Column::text("Type", "Normal or Warning"),
    Column::text("Reason", "Machine-readable reason"),
    Column::text("Object", "The involved object"),
    Column::wide("Subobject", "The involved part of the object"),
    Column::wide("Source", "The reporting component"),
    Column::text("Message", "Human-readable description"),
    Column::wide("First Seen", "Time since the first occurrence"),
    Column { wide: true, ..Column::number("Count", "Number of occurrences") },
    Column::wide("Name", "Name of the event"),
];

fn row(event: &Value, now: Timestamp) -> Vec<Value> {
    let event = view::Event::new(event);
    let elapsed = |time: Option<&str>| since(time.or(event.event_time()).or(event.meta().creation_timestamp()), now);
    let object = event.involved_object();
    let host = event.source().host();
    let source = or(event.source().component(), event.reporting_component());
    vec![
        elapsed(event.series().last_observed_time().or(event.last_timestamp())).into(),
        event.type_().into(),
        event.reason().into(),
        format!("{}/{}", object.kind().to_lowercase(), object.name()).into(),
        object.field_path().into(),
        if host.is_empty() { source.into() } else { format!("{source}, {host}").into() },
        event.message().trim().into(),
        elapsed(event.first_timestamp()).into(),
        event.series().count().or(event.count()).unwrap_or(1).into(),
        event.meta().name().into(),
    ]
}
