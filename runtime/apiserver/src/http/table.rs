//! The `Table` format that `kubectl get` prints, and `PartialObjectMetadata`.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::http::query::Query;
use crate::resource::{Column, Resource};
use crate::status::ApiError;

/// The part of an object that is embedded in its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Include {
    /// Nothing.
    None,
    /// The metadata only.
    Metadata,
    /// The whole object.
    Object,
}

impl Include {
    /// Reads the `includeObject` query parameter.
    pub(crate) fn from_query(query: &Query) -> Result<Self, ApiError> {
        match query.get("includeObject") {
            None | Some("Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::None),
            Some("Object") => Ok(Self::Object),
            Some(other) => Err(ApiError::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        }
    }
}

/// Builds a `Table` with at most one row. `metadata` is the list metadata.
pub(crate) fn table(
    resource: &Resource,
    metadata: Value,
    object: Option<&Value>,
    include: Include,
    with_columns: bool,
) -> Value {
    let now = Timestamp::now();
    let columns: Value = if with_columns { resource.columns.iter().map(column).collect() } else { Value::Null };
    let mut table =
        json!({"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "columnDefinitions": columns});
    table["rows"] = object.into_iter().map(|object| row(resource, object, include, now)).collect();
    table
}

/// Builds the row of one object.
pub(crate) fn row(resource: &Resource, object: &Value, include: Include, now: Timestamp) -> Value {
    let mut row = json!({"cells": (resource.row)(object, now)});
    match include {
        Include::None => {}
        Include::Metadata => row["object"] = metadata_only(object),
        Include::Object => row["object"] = object.clone(),
    }
    row
}

/// Converts an object to `PartialObjectMetadata`.
pub(crate) fn metadata_only(object: &Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object["metadata"]})
}

fn column(column: &Column) -> Value {
    json!({
        "name": column.name,
        "type": column.kind,
        "format": if column.name == "Name" && !column.wide { "name" } else { "" },
        "description": column.description,
        "priority": i32::from(column.wide),
    })
}
