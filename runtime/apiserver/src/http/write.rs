//! Handlers that write objects. They decode the request, call the [`Registry`](crate::Registry) and encode its result.

use husk_api::view;
use serde_json::{Value, json};

use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::read::{object_response, stored_response};
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::write_options::{patch_options, write_options};
use crate::registry::{DeleteOptions, Patch, Stored, update};
use crate::resource::Removal;
use crate::status::ApiError;
use crate::storage::{Shared, revision_of, set_revision};

/// The kinds for which upstream responds with the deleted object instead of a `Status`. Typed clients expect it.
const RETURNED_WHEN_DELETED: [&str; 7] = [
    "PersistentVolume",
    "PersistentVolumeClaim",
    "PodTemplate",
    "ResourceQuota",
    "Service",
    "ServiceAccount",
    "StorageClass",
];

const PATCH_TYPES: &str = "application/json-patch+json, application/merge-patch+json, \
    application/strategic-merge-patch+json, application/apply-patch+yaml";

/// Handles `POST` on a collection.
pub(crate) async fn create(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let written =
        api.registry().create_object(req.target(), body.object()?, &write_options(req, "CreateOptions")?).await?;
    response(req, &written)
}

/// Handles `PUT`.
pub(crate) async fn replace(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let written =
        update::put(api.registry(), req.target(), body.object()?, &write_options(req, "UpdateOptions")?).await?;
    response(req, &written)
}

/// Handles `PATCH`.
pub(crate) async fn patch(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let patch = read_patch(&body)?;
    let written = update::patch(api.registry(), req.target(), &patch, &patch_options(req, &patch)?).await?;
    response(req, &written)
}

/// Deletes an object.
pub(crate) async fn delete(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let options = delete_options(req, &body)?;
    let resource = req.location.resource;
    let returns_object = RETURNED_WHEN_DELETED.contains(&resource.kind);
    let before = if returns_object { api.objects().get(&req.key()).await.ok().flatten() } else { None };
    let mut outcome = api.registry().delete(req.target(), &options).await?;

    let is_removed = outcome.is_gone && resource.strategy.removal == Removal::AtOnce;
    if let Some(mut before) = before.filter(|_| is_removed) {
        // The response shows the object as it was stored, without the marks of this deletion.
        set_revision(Shared::make_mut(&mut before), revision_of(&outcome.object));
        outcome.object = before;
    }
    if is_removed && !returns_object {
        let mut details =
            json!({"name": req.name(), "kind": resource.plural, "uid": outcome.object["metadata"]["uid"]});
        if !resource.group.is_empty() {
            details["group"] = resource.group.into();
        }
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details,
        });
        return Ok(respond::json(200, &status));
    }
    object_response(req, 200, &outcome.object)
}

/// Evicts a pod if its disruption budget allows it.
pub(crate) async fn evict(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let eviction = body.object()?.value;
    let named = view::meta(&eviction).name();
    if !named.is_empty() && named != req.name() {
        let message = format!("name in URL does not match name in Eviction object: {} != {named}", req.name());
        return Err(ApiError::bad_request(message));
    }
    let mut options: DeleteOptions = match &eviction["deleteOptions"] {
        Value::Null => DeleteOptions::default(),
        options => husk_api::from_json::<DeleteOptions>(options)
            .map_err(|error| ApiError::bad_request(format!("deleteOptions: {error}")))?,
    };
    options.check()?;
    if req.query.dry_run()? {
        options.dry_run = Some(vec!["All".into()]);
    }
    api.registry().evict(req.location.namespace(), req.name(), options).await?;
    Ok(created_status())
}

/// Assigns a pod to a node.
pub(crate) async fn bind(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let warnings = api.registry().bind(req.target(), &body.object()?, &write_options(req, "CreateOptions")?).await?;
    Ok(respond::with_warnings(created_status(), &warnings))
}

fn created_status() -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201,
    });
    respond::json(201, &status)
}

fn response(req: &ObjectRequest, written: &Stored) -> Result<Response, ApiError> {
    let code = if written.is_created { 201 } else { 200 };
    Ok(respond::with_warnings(stored_response(req, code, &written.object)?, &written.warnings))
}

/// Reads the options from the body if there is one, and otherwise from the query.
pub(super) fn delete_options(req: &ObjectRequest, body: &Body) -> Result<DeleteOptions, ApiError> {
    let mut options = DeleteOptions::from_json(&if body.is_empty() {
        json!({
            "gracePeriodSeconds": req.query.number("gracePeriodSeconds")?,
            "propagationPolicy": req.query.get("propagationPolicy"),
            "orphanDependents": req.query.get("orphanDependents").map(|_| req.query.flag("orphanDependents")),
        })
    } else {
        body.object()?.value
    })?;
    if req.query.dry_run()? {
        options.dry_run = Some(vec!["All".into()]);
    }
    options.check()?;
    Ok(options)
}

/// Parses a patch according to its media type.
pub(crate) fn read_patch(body: &Body) -> Result<Patch, ApiError> {
    match body.media_type.as_str() {
        "application/json-patch+json" => Patch::json(body.json()?.value),
        "application/merge-patch+json" => object(body.json()?.value).map(Patch::Merge),
        "application/strategic-merge-patch+json" => object(body.json()?.value).map(Patch::Strategic),
        "application/apply-patch+yaml" | "application/apply-patch+json" => {
            let decoded = body.yaml()?;
            Ok(Patch::Apply { object: object(decoded.value)?, duplicates: decoded.repeated })
        }
        _ => Err(ApiError::unsupported_media_type(PATCH_TYPES)),
    }
}

fn object(value: Value) -> Result<Value, ApiError> {
    if value.is_object() { Ok(value) } else { Err(ApiError::bad_request("the patch must be an object")) }
}
