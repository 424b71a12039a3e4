//! Definition of `events.events.k8s.io`, which serves the core events with other field names and stricter validation.

use husk_api::{ErrorKind, FieldError};
use serde_json::Value;

use super::{COLUMNS, EVENTS, row};
use crate::resource::{DecodedObject, Endpoint, NodeInfo, Resource, Strategy};
use crate::resources::typed::{self, put, text};
use crate::resources::versions::Conversion;
use crate::types::{Stage, Type, canonicalize};

pub(crate) static EVENTS_AS_V1: Conversion = Conversion {
    served: &EVENTS_V1,
    stored: &EVENTS,
    to_served: |event| convert(&event, &EVENTS_V1).into(),
    to_stored: |event, _| convert(&event, &EVENTS),
};

/// The fields whose names differ, each with its name in the core group and in `events.k8s.io`.
const RENAMED: [(&str, &str); 7] = [
    ("count", "deprecatedCount"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("involvedObject", "regarding"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
];

/// Maximum length of `action`, `reason` and `reportingInstance`.
const MAX_WORD_LENGTH: usize = 128;
const MAX_NOTE_LENGTH: usize = 1024;

pub(crate) static EVENTS_V1: Resource = Resource {
    short_names: &["ev"],
    strategy: Strategy { read, validate, validate_update, ..typed::plain::<k8s_openapi::api::core::v1::Event>() },
    columns: COLUMNS,
    row: |event, now| row(&convert(event, &EVENTS), now),
    selectable: &[
        "regarding.kind",
        "regarding.namespace",
        "regarding.name",
        "regarding.uid",
        "regarding.apiVersion",
        "regarding.resourceVersion",
        "regarding.fieldPath",
        "reason",
        "reportingController",
        "type",
    ],
    ..typed::resource::<k8s_openapi::api::events::v1::Event>("event")
};

/// Converts an event of one group to the other, `to`.
///
/// The names are swapped, so that a field of the wrong group remains an unknown field.
fn convert(event: &Value, to: &Resource) -> Value {
    let mut converted = event.clone();
    for (core, renamed) in RENAMED {
        put(&mut converted, core, event[renamed].clone());
        put(&mut converted, renamed, event[core].clone());
    }
    put(&mut converted, "apiVersion", to.api_version().into());
    canonicalize(Type::from_resource(to), &mut converted, Stage::Stored);
    converted
}

/// Swaps the field name at the start of a path or of an error message.
fn convert_path(path: &str) -> String {
    let (first, rest) = path.split_at(path.find(['.', ':']).unwrap_or(path.len()));
    let mut swaps = RENAMED.iter().flat_map(|&(core, renamed)| [(core, renamed), (renamed, core)]);
    format!("{}{rest}", swaps.find(|(from, _)| *from == first).map_or(first, |(_, to)| to))
}

fn read(json: &Value) -> Result<DecodedObject, String> {
    let core = (EVENTS.strategy.read)(&convert(json, &EVENTS)).map_err(|error| convert_path(&error))?;
    let unknown = core.unknown.iter().map(|path| convert_path(path)).collect();
    Ok(DecodedObject { object: convert(&core.object, &EVENTS_V1), unknown, ..core })
}

// As upstream, the errors have the field names of the core group, except for `reportingController`.

fn validate(event: &Value, node: &NodeInfo) -> Vec<FieldError> {
    let core = convert(event, &EVENTS);
    let mut errors = (EVENTS.strategy.validate)(&core, node);
    check_namespace(&core, &mut errors);
    check_series(event, &mut errors);
    for field in ["eventTime", "reportingController", "reportingInstance", "action", "reason"] {
        if event[field].as_str().is_none_or(str::is_empty) {
            errors.push(FieldError { field: field.into(), kind: ErrorKind::Required, detail: String::new() });
        }
    }
    let limits = ["reportingInstance", "action", "reason"].map(|field| (field, MAX_WORD_LENGTH));
    for (field, limit) in limits.into_iter().chain([("message", MAX_NOTE_LENGTH)]) {
        if core[field].as_str().is_some_and(|text| text.len() > limit) {
            errors.push(invalid(field, &format!("can have at most {limit} characters")));
        }
    }
    let event_type = text(event, "/type", "");
    if !matches!(event_type, "Normal" | "Warning") {
        errors.push(invalid("type", &format!("has invalid value: {event_type}")));
    }
    let deprecated = ["firstTimestamp", "lastTimestamp", "count", "source"];
    let set = deprecated.into_iter().filter(|field| !is_zero(&core[field]));
    errors.extend(set.map(|field| invalid(field, "needs to be unset")));
    errors
}

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let (old, new) = (convert(old, &EVENTS), convert(new, &EVENTS));
    let mut errors = (EVENTS.strategy.validate_update)(&old, &new, endpoint, node);
    check_namespace(&new, &mut errors);
    if old["series"] != new["series"] {
        check_series(&new, &mut errors);
    }
    let others = ["reason", "type", "eventTime", "action", "related", "reportingInstance"];
    for field in RENAMED.map(|(core, _)| core).into_iter().chain(others) {
        if old[field] != new[field] && !(is_zero(&old[field]) && is_zero(&new[field])) {
            let field = if field == "reportingComponent" { "reportingController" } else { field };
            errors.push(invalid(field, "field is immutable"));
        }
    }
    errors
}

/// Relaxes the core group's rule for the namespace. An event with an `eventTime` may be in another namespace than its
/// object, and in `kube-system` if the object is cluster-scoped.
fn check_namespace(core: &Value, errors: &mut Vec<FieldError>) {
    let is_namespaced = !text(core, "/involvedObject/namespace", "").is_empty();
    if !core["eventTime"].is_null() && (is_namespaced || core["metadata"]["namespace"] == "kube-system") {
        errors.retain(|error| error.field != "involvedObject.namespace");
    }
}

fn check_series(event: &Value, errors: &mut Vec<FieldError>) {
    let series = &event["series"];
    if series.is_null() {
        return;
    }
    if series["count"].as_i64().unwrap_or(0) < 2 {
        errors.push(invalid("series.count", "should be at least 2"));
    }
    if series["lastObservedTime"].is_null() {
        let field = "series.lastObservedTime".into();
        errors.push(FieldError { field, kind: ErrorKind::Required, detail: String::new() });
    }
}

/// Returns whether Go does not distinguish the value from an absent one.
fn is_zero(value: &Value) -> bool {
    value.is_null() || *value == 0 || *value == "" || value.as_object().is_some_and(|map| map.values().all(is_zero))
}

fn invalid(field: &str, detail: &str) -> FieldError {
    FieldError { field: field.into(), kind: ErrorKind::Invalid, detail: detail.into() }
}
