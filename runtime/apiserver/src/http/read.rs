//! The `get` and `list` verbs.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::http::api::Api;
use crate::http::listing::{Items, Listing, problem};
use crate::http::negotiate::Form;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::selection::Selection;
use crate::http::serve::Parts;
use crate::http::table::{Include, metadata_only, table};
use crate::resources::put;
use crate::status::{ApiError, api_error};
use crate::storage::{Object, StorageError};

/// Handles `get`.
pub(crate) async fn get(api: &Api, req: &ObjectRequest) -> Result<Response, ApiError> {
    let resource = req.location.resource;
    let found = api.objects().read(&req.key()).await.map_err(|error| api_error(error, resource, req.name()))?;
    let object = found.ok_or_else(|| ApiError::not_found(resource, req.name()))?;
    Ok(respond::with_warnings(stored_response(req, 200, &object)?, problem(&object).as_slice()))
}

/// Builds a response with one stored object. Only a table needs the whole object parsed.
pub(crate) fn stored_response(req: &ObjectRequest, code: u16, object: &Object) -> Result<Response, ApiError> {
    match req.form {
        Form::Table => object_response(req, code, &object.to_value()),
        Form::Metadata => object_response(req, code, &object.metadata_only().to_value()),
        form => Ok(respond::labelled_as(respond::bytes(code, "application/json", object.to_json().into()), form)),
    }
}

/// Builds a response with one object in the negotiated format.
pub(crate) fn object_response(req: &ObjectRequest, code: u16, object: &Value) -> Result<Response, ApiError> {
    Ok(match req.form {
        Form::Table => {
            let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
            let include = Include::from_query(&req.query)?;
            respond::json(code, &table(req.location.resource, metadata, Some(object), include, true))
        }
        Form::Metadata => respond::json(code, &metadata_only(object)),
        form => respond::in_form(code, object, form),
    })
}

/// Handles `list`. A response that is larger than `buffer_bytes` is streamed.
pub(crate) async fn list(
    api: &Api,
    req: &ObjectRequest,
    buffer_bytes: usize,
    parts: Parts,
) -> Result<Response, ApiError> {
    let resource = req.location.resource;
    let selection = Selection::from_query(resource, &req.query)?;
    let limit = req.query.count("limit")?.unwrap_or(0);
    let start = req.query.get("continue").map(Continue::read).transpose()?;
    let scope = resource.scope(req.location.namespace.as_deref());
    let storage = api.objects().storage(&scope.resource);
    check_requested_revision(req, start.is_some(), storage.revision())?;
    let after = start.as_ref().map(|start| resource.key(&start.namespace, &start.name));
    let objects = storage.snapshot(&scope, after.as_ref()).await.map_err(|error| api_error(error, resource, ""))?;

    // Later pages show the current state but report the first page's revision, so that a watch from it replays all
    // changes since then.
    let revision = start.map_or(objects.revision, |start| start.revision);
    let include = if req.form == Form::Table { Include::from_query(&req.query)? } else { Include::None };
    let is_everything = selection.is_everything();
    let items = Items { resource, selection, form: req.form, include, now: jiff::Timestamp::now() };
    let listing = Listing::measure(items, objects.summaries(), limit, buffer_bytes).await;
    let listing = listing.map_err(|error| api_error(error, resource, ""))?;

    let mut metadata = json!({"resourceVersion": revision.to_string()});
    if let Some((last, remaining)) = &listing.next_page {
        let next = Continue { revision, namespace: last.namespace().into(), name: last.name().into() };
        metadata["continue"] = next.encode().into();
        if is_everything {
            metadata["remainingItemCount"] = (*remaining).into();
        }
    }
    Ok(respond::labelled_as(listing.into_response(list_start(req, metadata, include), parts), req.form))
}

/// Returns the JSON of a list in the negotiated format, up to its first item.
fn list_start(req: &ObjectRequest, metadata: Value, include: Include) -> Vec<u8> {
    match req.form {
        Form::Table => {
            let mut head = table(req.location.resource, metadata, None, include, true);
            put(&mut head, "rows", Value::Null);
            open_items(&head, "rows")
        }
        Form::Metadata => {
            let kind = "PartialObjectMetadataList";
            open_items(&json!({"kind": kind, "apiVersion": "meta.k8s.io/v1", "metadata": metadata}), "items")
        }
        Form::Json | Form::Yaml => open_items(&list_head(req, &metadata), "items"),
    }
}

/// Returns a list object without `items`.
pub(crate) fn list_head(req: &ObjectRequest, metadata: &Value) -> Value {
    let resource = req.location.resource;
    json!({"kind": format!("{}List", resource.kind), "apiVersion": resource.api_version(), "metadata": metadata})
}

/// Returns the JSON of a list's head, with the start of the list `field` in place of the closing brace.
pub(super) fn open_items(head: &Value, field: &str) -> Vec<u8> {
    let mut start = serde_json::to_vec(head).unwrap_or_default();
    start.pop();
    start.extend_from_slice(format!(",\"{field}\":[").as_bytes());
    start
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
