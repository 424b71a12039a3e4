//! The `token` subresource of ServiceAccounts, which `kubectl create token` uses.

use std::time::Duration;

use husk_api::{ErrorKind, FieldError};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::access::namespace_defaults::DEFAULT_ACCOUNT;
use crate::access::tokens::{API_AUDIENCE, BINDABLE, TokenClaims};
use crate::access::{list, text, texts};
use crate::http::api::Api;
use crate::http::request::ObjectRequest;
use crate::metadata::now;
use crate::resource::Resource;
use crate::resources::access::{SERVICE_ACCOUNTS, TOKEN_REVIEWS};
use crate::resources::{NODES, PODS};
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

/// Lifetime of a token if the request specifies none, in seconds.
const DEFAULT_LIFETIME: i64 = 3600;

/// Applies the defaults to a `TokenRequest`, issues the token and returns the request's status.
pub(super) async fn issue(api: &Api, req: &ObjectRequest, request: &mut Value) -> Result<Value, ApiError> {
    let (namespace, name) = (req.location.namespace(), req.name());
    let account = get(api, &SERVICE_ACCOUNTS, namespace, name).await?;
    let unsupported = || ApiError::bad_request("this server has no signing key; request the token from an agent");
    let authority = api.authority().ok_or_else(unsupported)?;
    let issued = now();
    request["metadata"] = json!({"name": name, "namespace": namespace, "creationTimestamp": issued.to_string()});
    let spec = &mut request["spec"];
    let seconds = spec["expirationSeconds"].as_i64().unwrap_or(DEFAULT_LIFETIME);
    check_lifetime(seconds, name)?;
    spec["expirationSeconds"] = seconds.into();
    if list(&spec["audiences"]).is_empty() {
        spec["audiences"] = json!([API_AUDIENCE]);
    }
    let mut claims =
        TokenClaims::new(namespace, name, text(&account["metadata"]["uid"])).with_audiences(&texts(&spec["audiences"]));
    if let Some(reference) = spec.get_mut("boundObjectRef").filter(|reference| !reference.is_null()) {
        let (resource, object) = bound_object(api, req, reference).await?;
        reference["uid"] = object["metadata"]["uid"].clone();
        claims = claims.bound_to(resource, text(&reference["name"]), text(&reference["uid"]));

        if let Some(name) = object["spec"]["nodeName"].as_str().filter(|name| !name.is_empty()) {
            let node = api.objects().get(&NODES.key("", name)).await.map_err(|error| api_error(error, &NODES, name))?;
            claims = claims.on_node(name, node.as_ref().and_then(|node| node["metadata"]["uid"].as_str()));
        }
    }
    let lifetime = Duration::from_secs(seconds.unsigned_abs());
    let token = if req.query.dry_run()? { String::new() } else { authority.issue(claims, Some(lifetime)) };
    let expires = issued.checked_add(lifetime).unwrap_or(Timestamp::MAX);
    Ok(json!({"token": token, "expirationTimestamp": expires.to_string()}))
}

fn check_lifetime(seconds: i64, name: &str) -> Result<(), ApiError> {
    let rule = match seconds {
        ..600 => "may not specify a duration less than 10 minutes",
        600..=0x1_0000_0000 => return Ok(()),
        _ => "may not specify a duration larger than 2^32 seconds",
    };
    let (field, detail) = ("spec.expirationSeconds".into(), format!("{seconds}: {rule}"));
    let mut error = ApiError::invalid(&TOKEN_REVIEWS, name, &[FieldError { field, kind: ErrorKind::Invalid, detail }]);
    // TokenRequest is not a resource, so the error is derived from that of another kind in its group.
    error.message = error.message.replacen(TOKEN_REVIEWS.kind, "TokenRequest", 1);
    error.details.insert("kind".into(), "TokenRequest".into());
    Err(error)
}

/// Returns the object that a `BoundObjectReference` refers to.
async fn bound_object(
    api: &Api,
    req: &ObjectRequest,
    reference: &Value,
) -> Result<(&'static Resource, Shared), ApiError> {
    let (kind, name, uid) = (text(&reference["kind"]), text(&reference["name"]), text(&reference["uid"]));
    let resource = BINDABLE.into_iter().find(|resource| resource.kind == kind).ok_or_else(|| {
        ApiError::bad_request(format!("cannot bind token to object of type {kind:?}; use Pod, Secret or Node"))
    })?;
    let object = get(api, resource, req.location.namespace(), name).await?;
    let pod_account = object["spec"]["serviceAccountName"].as_str().filter(|name| !name.is_empty());
    if resource.kind == PODS.kind && pod_account.unwrap_or(DEFAULT_ACCOUNT) != req.name() {
        return Err(ApiError::bad_request(format!(
            "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
            req.name()
        )));
    }
    if !uid.is_empty() && object["metadata"]["uid"] != uid {
        let why = format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been \
             deleted and then recreated"
        );
        return Err(ApiError::conflict(resource, name, &why));
    }
    Ok((resource, object))
}

async fn get(api: &Api, resource: &Resource, namespace: &str, name: &str) -> Result<Shared, ApiError> {
    let found = api.objects().get(&resource.key(namespace, name)).await;
    found.map_err(|error| api_error(error, resource, name))?.ok_or_else(|| ApiError::not_found(resource, name))
}
