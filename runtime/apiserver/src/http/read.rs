//! The `get` and `list` verbs.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use husk_api::internal::placeholder;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::http::api::Api;
use crate::http::negotiate::Form;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::selection::Selection;
use crate::http::table::{Include, metadata_only, row, table};
use crate::resources::put;
use crate::status::{ApiError, api_error};
use crate::storage::{Shared, StorageError};

/// Handles `get`.
pub(crate) async fn get(api: &Api, req: &ObjectRequest) -> Result<Response, ApiError> {
    let resource = req.location.resource;
    let found = api.objects().get(&req.key()).await.map_err(|error| api_error(error, resource, req.name()))?;
    let object = found.ok_or_else(|| ApiError::not_found(resource, req.name()))?;
    Ok(respond::with_warnings(object_response(req, 200, &object)?, placeholder::problem(&object).as_slice()))
}

/// Builds a response with one object in the negotiated format.
pub(crate) fn object_response(req: &ObjectRequest, code: u16, object: &Value) -> Result<Response, ApiError> {
    Ok(match req.form {
        Form::Table => {
            let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
            let rows = std::iter::once(object);
            respond::json(code, &table(req.location.resource, metadata, rows, Include::from_query(&req.query)?, true))
        }
        Form::Metadata => respond::json(code, &metadata_only(object)),
        form => respond::in_form(code, object, form),
    })
}

/// Handles `list`.
pub(crate) async fn list(api: &Api, req: &ObjectRequest) -> Result<Response, ApiError> {
    let resource = req.location.resource;
    let selection = Selection::from_query(resource, &req.query)?;
    let limit = req.query.count("limit")?.unwrap_or(0);
    let start = req.query.get("continue").map(Continue::read).transpose()?;
    let scope = resource.scope(req.location.namespace.as_deref());
    let storage = api.objects().storage(&scope.resource);
    check_requested_revision(req, start.is_some(), storage.revision())?;
    let after = start.as_ref().map(|start| resource.key(&start.namespace, &start.name));
    let mut scan = storage.scan(&scope, after.as_ref()).await.map_err(|error| api_error(error, resource, ""))?;
    // Later pages show the current state but report the first page's revision, so that a watch from it replays all
    // changes since then.
    let revision = start.map_or(scan.revision, |start| start.revision);
    let mut metadata = json!({"resourceVersion": revision.to_string()});
    let include = if req.form == Form::Table { Include::from_query(&req.query)? } else { Include::None };
    let now = Timestamp::now();

    // Items are collected as text, so that only one parsed object is in memory at a time.
    let mut items = Vec::new();
    let mut warnings = Vec::new();
    let mut count = 0;
    let mut last: Option<Shared> = None;
    while let Some(object) = scan.next() {
        let object = object.map_err(|error| api_error(error, resource, ""))?;
        if !selection.matches(&object) {
            continue;
        }
        if let Some(last) = last.filter(|_| count == limit) {
            let text = |field: &str| last["metadata"][field].as_str().unwrap_or_default().to_owned();
            let next = Continue { revision, namespace: text("namespace"), name: text("name") };
            metadata["continue"] = next.encode().into();
            if selection.is_everything() {
                metadata["remainingItemCount"] = (scan.len() + 1).into();
            }
            break;
        }
        match req.form {
            Form::Table => push_item(&mut items, &row(resource, &object, include, now)),
            Form::Metadata => push_item(&mut items, &metadata_only(&object)),
            _ => push_item(&mut items, &object),
        }
        warnings.extend(placeholder::problem(&object));
        (last, count) = (Some(object), count + 1);
    }

    let response = match req.form {
        Form::Table => {
            let mut head = table(resource, metadata, std::iter::empty(), include, true);
            put(&mut head, "rows", Value::Null);
            enclose_items(&head, "rows", items)
        }
        Form::Metadata => {
            let kind = "PartialObjectMetadataList";
            enclose_items(&json!({"kind": kind, "apiVersion": "meta.k8s.io/v1", "metadata": metadata}), "items", items)
        }
        form => respond::labelled_as(enclose_items(&list_head(req, &metadata), "items", items), form),
    };
    Ok(respond::with_warnings(response, &warnings))
}

/// Returns a list object without `items`.
pub(crate) fn list_head(req: &ObjectRequest, metadata: &Value) -> Value {
    let resource = req.location.resource;
    json!({"kind": format!("{}List", resource.kind), "apiVersion": resource.api_version(), "metadata": metadata})
}

/// Builds a list response by serializing the shared objects without cloning them.
pub(crate) fn list_response(head: &Value, items: &[Shared]) -> Response {
    let mut bytes = Vec::new();
    items.iter().for_each(|item| push_item(&mut bytes, item));
    enclose_items(head, "items", bytes)
}

/// Appends an object to comma-separated JSON values.
fn push_item(items: &mut Vec<u8>, item: &Value) {
    if !items.is_empty() {
        items.push(b',');
    }
    // Writing to a vector can't fail.
    let _ = serde_json::to_writer(items, item);
}

/// Builds a list response from its head and the comma-separated items of `field`.
fn enclose_items(head: &Value, field: &str, mut items: Vec<u8>) -> Response {
    let mut start = serde_json::to_vec(head).unwrap_or_default();
    // Replace the closing brace with the items.
    start.pop();
    start.extend_from_slice(format!(",\"{field}\":[").as_bytes());
    items.splice(..0, start);
    items.extend_from_slice(b"]}");
    respond::bytes(200, "application/json", items.into())
}

/// Checks the requested `resourceVersion`. An `Exact` match can be served only for the current revision.
fn check_requested_revision(req: &ObjectRequest, continues: bool, current: u64) -> Result<(), ApiError> {
    let resource = req.location.resource;
    let matching = req.query.get("resourceVersionMatch");
    let Some(asked) = req.query.get("resourceVersion").filter(|version| *version != "0") else {
        return match matching {
            Some("Exact") => {
                Err(ApiError::bad_request("resourceVersionMatch Exact requires a resourceVersion other than 0"))
            }
            _ => Ok(()),
        };
    };
    let asked = asked
        .parse()
        .map_err(|_| ApiError::bad_request(format!("Invalid value: {asked:?}: resourceVersion is not a number")))?;
    match matching {
        _ if continues => Err(ApiError::bad_request("specifying resource version is not allowed when using continue")),
        _ if asked > current => Err(api_error(StorageError::Future { asked, current }, resource, "")),
        Some("Exact") if asked != current => {
            Err(api_error(StorageError::Expired { asked, oldest: current }, resource, ""))
        }
        None | Some("Exact" | "NotOlderThan") => Ok(()),
        Some(other) => Err(ApiError::bad_request(format!("resourceVersionMatch: {other:?} is not supported"))),
    }
}

/// Contents of a `continue` token: the position after which the next page starts.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Continue {
    #[serde(rename = "rv")]
    revision: u64,
    #[serde(rename = "ns", default)]
    namespace: String,
    name: String,
}

impl Continue {
    fn read(token: &str) -> Result<Self, ApiError> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok();
        let start = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        start.ok_or_else(|| ApiError::bad_request("continue key is not valid: it is not from this server"))
    }

    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continue_token_round_trips() {
        let start = Continue { revision: 7, namespace: "a".into(), name: "b".into() };
        assert_eq!(Continue::read(&start.encode()), Ok(start));
        assert!(Continue::read("nonsense").is_err());
    }
}
