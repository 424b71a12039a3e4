//! Handlers for the reviews, which report who a user is and which actions are allowed. Nothing is stored.

use husk_api::{ErrorKind, FieldError};
use serde_json::{Value, json};

use super::token_request;
use crate::access::attributes::Attributes;
use crate::access::rbac::{Decision, Grants, decide};
use crate::access::tokens::API_AUDIENCE;
use crate::access::user::{Requester, User};
use crate::access::{list, text, texts};
use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::route::Location;
use crate::resources::access::{AUTHENTICATION_GROUP, AUTHORIZATION_GROUP};
use crate::status::ApiError;

/// Returns whether a `create` at this location is a review or a token request.
pub(crate) fn is_target(location: &Location) -> bool {
    matches!(payload(location).0, AUTHENTICATION_GROUP | AUTHORIZATION_GROUP)
}

/// Returns the group, version and kind of the objects that are sent to a location.
fn payload(Location { resource, subresource, .. }: &Location) -> (&'static str, &'static str, &'static str) {
    subresource.and_then(|subresource| subresource.kind).unwrap_or((resource.group, resource.version, resource.kind))
}

/// Responds with the request's object and its computed status.
pub(crate) async fn create(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let (group, version, kind) = payload(&req.location);
    let mut review = body.object()?.value;
    check_shape(&review, kind).map_err(|why| {
        ApiError::bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}"))
    })?;
    let requester = Requester::current().ok_or_else(|| ApiError::internal("the request has no user"))?;
    let (user, spec) = (&requester.user, &review["spec"]);
    let status = match kind {
        "TokenRequest" => token_request::issue(api, req, &mut review).await?,
        "TokenReview" => review_token(api, spec).await?,
        "SelfSubjectReview" => json!({"userInfo": user.info()}),
        "SelfSubjectRulesReview" => review_rules(api, user, text(&spec["namespace"])).await?,
        "SelfSubjectAccessReview" => review_access(api, req, Some(user), &review).await?,
        _ => review_access(api, req, None, &review).await?,
    };
    (review["apiVersion"], review["kind"]) = (format!("{group}/{version}").into(), kind.into());
    review["status"] = status;
    if review["metadata"].is_null() {
        review["metadata"] = json!({});
    }
    Ok(respond::in_form(201, &review, req.form))
}

/// Checks the kind, and the types of the fields that the handlers read.
fn check_shape(review: &Value, kind: &str) -> Result<(), String> {
    /// A description of a type, its test, and the space-separated paths of the fields that have it.
    type Shape = (&'static str, fn(&Value) -> bool, &'static str);
    const SHAPES: [Shape; 4] = [
        (
            "an object",
            Value::is_object,
            "metadata spec spec.resourceAttributes spec.nonResourceAttributes spec.boundObjectRef",
        ),
        (
            "a string",
            Value::is_string,
            "kind spec.user spec.token spec.namespace spec.nonResourceAttributes.path spec.nonResourceAttributes.verb \
             spec.resourceAttributes.namespace spec.resourceAttributes.verb spec.resourceAttributes.group \
             spec.resourceAttributes.resource spec.resourceAttributes.subresource spec.resourceAttributes.name \
             spec.boundObjectRef.kind spec.boundObjectRef.name spec.boundObjectRef.uid",
        ),
        (
            "a list of strings",
            |value| value.is_array() && list(value).iter().all(Value::is_string),
            "spec.groups spec.audiences",
        ),
        ("an integer", Value::is_i64, "spec.expirationSeconds"),
    ];
    if !review.is_object() {
        return Err("expected an object".into());
    }
    for (expected, has_type, paths) in SHAPES {
        for path in paths.split(' ') {
            let value = path.split('.').fold(review, |value, field| &value[field]);
            if !value.is_null() && !has_type(value) {
                return Err(format!("{path}: expected {expected}"));
            }
        }
    }
    match text(&review["kind"]) {
        written if written.is_empty() || written == kind => Ok(()),
        written => Err(format!("the body is a {written}")),
    }
}

async fn review_token(api: &Api, spec: &Value) -> Result<Value, ApiError> {
    let token = text(&spec["token"]);
    if token.is_empty() {
        return Err(ApiError::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences = Some(texts(&spec["audiences"])).filter(|list| !list.is_empty()).unwrap_or(vec![API_AUDIENCE]);
    let result = match api.authority().and_then(|authority| Some((authority, authority.verify(token)?))) {
        Some((authority, claims)) => authority.authenticate(api.objects(), &claims, &audiences).await,
        None => {
            let user = api.listed_user(None, token).filter(|_| audiences.contains(&API_AUDIENCE));
            user.unwrap_or_else(|| Err("invalid bearer token".to_owned())).map(|user| (user, vec![API_AUDIENCE]))
        }
    };
    Ok(match result {
        Ok((user, audiences)) => json!({"authenticated": true, "user": user.info(), "audiences": audiences}),
        Err(error) => json!({"authenticated": false, "user": {}, "error": error}),
    })
}

async fn review_rules(api: &Api, user: &User, namespace: &str) -> Result<Value, ApiError> {
    if namespace.is_empty() {
        return Err(ApiError::bad_request("no namespace on request"));
    }
    let grants = Grants::load(api.objects(), user, namespace).await?;
    let on_resources: Vec<_> =
        grants.rules().filter(|rule| !rule.resources().is_empty()).map(|rule| rule.to_value()).collect();
    let on_urls: Vec<_> =
        grants.rules().filter(|rule| !rule.non_resource_urls().is_empty()).map(|rule| rule.to_value()).collect();
    let mut status = json!({"resourceRules": on_resources, "nonResourceRules": on_urls, "incomplete": false});
    if let Some(error) = grants.error() {
        status["evaluationError"] = error.into();
    }
    Ok(status)
}

/// Reviews an action of `own` or, without it, of the user in the review's spec.
async fn review_access(api: &Api, req: &ObjectRequest, own: Option<&User>, review: &Value) -> Result<Value, ApiError> {
    let spec = &review["spec"];
    let groups = texts(&spec["groups"]).into_iter().map(str::to_owned).collect();
    let named = User { name: text(&spec["user"]).into(), groups, ..User::default() };
    let (object, url) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    let local = req.location.namespace.as_deref();
    let rules = [
        (
            !object.is_null() && !url.is_null(),
            "spec.nonResourceAttributes",
            "cannot be specified in combination with resourceAttributes",
        ),
        (
            object.is_null() && url.is_null(),
            "spec.resourceAttributes",
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        ),
        (
            own.is_none() && named.name.is_empty() && named.groups.is_empty(),
            "spec.user",
            "at least one of user or group must be specified",
        ),
        (
            local.is_some_and(|namespace| !object.is_null() && object["namespace"] != namespace),
            "spec.resourceAttributes.namespace",
            "must match metadata.namespace",
        ),
        (local.is_some() && !url.is_null(), "spec.nonResourceAttributes", "disallowed on this kind of request"),
    ];
    let error = |(_, field, detail): (bool, &str, &str)| FieldError {
        field: field.into(),
        kind: ErrorKind::Invalid,
        detail: detail.into(),
    };
    let errors: Vec<FieldError> = rules.into_iter().filter(|(is_broken, ..)| *is_broken).map(error).collect();
    if !errors.is_empty() {
        return Err(ApiError::invalid(req.location.resource, "", &errors));
    }
    let field = |name: &str| text(&object[name]);
    let resource = match field("subresource") {
        "" => field("resource").to_owned(),
        subresource => format!("{}/{subresource}", field("resource")),
    };
    let action = Attributes {
        verb: if url.is_null() { field("verb") } else { text(&url["verb"]) },
        path: (!url.is_null()).then(|| text(&url["path"])),
        group: field("group"),
        resource: &resource,
        namespace: field("namespace"),
        name: field("name"),
    };
    let Decision { is_allowed, reason } = decide(api.objects(), own.unwrap_or(&named), &action).await?;
    Ok(if reason.is_empty() {
        json!({"allowed": is_allowed})
    } else {
        json!({"allowed": is_allowed, "reason": reason})
    })
}
