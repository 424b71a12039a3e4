//! Definition of the `events` resource for the generic request handlers.

mod v1;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde_json::{Value, json};

pub(crate) use self::v1::EVENTS_AS_V1;
pub(crate) use self::v1::EVENTS_V1;
use super::typed::{self, CREATED, age, text};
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
    let since = |pointers: &[&str]| {
        let known = pointers.iter().find(|pointer| !text(event, pointer, "").is_empty());
        age(event, known.unwrap_or(&CREATED), now)
    };
    let kind = text(event, "/involvedObject/kind", "").to_lowercase();
    let object = format!("{kind}/{}", text(event, "/involvedObject/name", ""));
    let host = text(event, "/source/host", "");
    let source = text(event, "/source/component", text(event, "/reportingComponent", ""));
    vec![
        json!(since(&["/series/lastObservedTime", "/lastTimestamp", "/eventTime"])),
        json!(text(event, "/type", "")),
        json!(text(event, "/reason", "")),
        json!(object),
        json!(text(event, "/involvedObject/fieldPath", "")),
        json!(if host.is_empty() { source.to_owned() } else { format!("{source}, {host}") }),
        json!(text(event, "/message", "").trim()),
        json!(since(&["/firstTimestamp", "/eventTime"])),
        json!(event["series"]["count"].as_i64().or(event["count"].as_i64()).unwrap_or(1)),
        json!(text(event, "/metadata/name", "")),
    ]
}
