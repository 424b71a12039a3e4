//! The `Impersonate-*` headers, with which a request is made on behalf of another user.

use hyper::HeaderMap;

use crate::access::attributes::Attributes;
use crate::access::rbac::authorize;
use crate::access::user::{AUTHENTICATED, UNAUTHENTICATED, User, split_service_account};
use crate::http::query::percent_decode;
use crate::objects::Objects;
use crate::resources::access::AUTHENTICATION_GROUP;
use crate::status::ApiError;

const ANONYMOUS: &str = "system:anonymous";

/// Returns the user that the headers name, if `actor` may impersonate every part of it. Without such headers, returns
/// `actor`.
pub(super) async fn apply(objects: &Objects, actor: User, headers: &HeaderMap) -> Result<User, ApiError> {
    let Some(mut user) = parse(headers)? else { return Ok(actor) };
    let account = split_service_account(&user.name);
    let mut parts = vec![match account {
        Some((namespace, name)) => ("", "serviceaccounts".to_owned(), namespace, name),
        None => ("", "users".into(), "", user.name.as_str()),
    }];
    parts.extend(user.groups.iter().map(|group| ("", "groups".into(), "", group.as_str())));
    for (key, values) in &user.extra {
        parts
            .extend(values.iter().map(|value| (AUTHENTICATION_GROUP, format!("userextras/{key}"), "", value.as_str())));
    }
    if !user.uid.is_empty() {
        parts.push((AUTHENTICATION_GROUP, "uids".into(), "", &user.uid));
    }
    for (group, resource, namespace, name) in &parts {
        let action = Attributes { verb: "impersonate", path: None, group, resource, namespace, name };
        authorize(objects, &actor, &action).await?;
    }
    if let Some((namespace, name)) = account.filter(|_| user.groups.is_empty()) {
        user.groups = User::service_account(namespace, name).groups;
    }
    let implied = if user.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
    if !user.is_in(implied) && !user.is_in(UNAUTHENTICATED) {
        user.groups.push(implied.into());
    }
    Ok(user)
}

/// Reads the headers. One that cannot be honoured is an error, because ignoring it would keep the actor's rights.
fn parse(headers: &HeaderMap) -> Result<Option<User>, ApiError> {
    let mut requested: Option<User> = None;
    for (header, value) in headers {
        let Some(field) = header.as_str().strip_prefix("impersonate-") else { continue };
        let invalid = |why: &str| ApiError::bad_request(format!("header {header}: {why}"));
        let value = String::from_utf8(value.as_bytes().to_vec()).map_err(|_| invalid("the value is not UTF-8"))?;
        let user = requested.get_or_insert_default();
        match (field, field.strip_prefix("extra-")) {
            ("user", _) if user.name.is_empty() => user.name = value,
            ("uid", _) if user.uid.is_empty() => user.uid = value,
            ("user" | "uid", _) => return Err(invalid("it is repeated; send it once")),
            ("group", _) => user.groups.push(value),
            (_, Some(key)) => user.extra.entry(percent_decode(key)).or_default().push(value),
            _ => return Err(invalid("it is not supported; use Impersonate-User, -Group, -Uid or -Extra-KEY")),
        }
    }
    if requested.as_ref().is_some_and(|user| user.name.is_empty()) {
        return Err(ApiError::bad_request(
            "requested impersonation without impersonating a user; set Impersonate-User",
        ));
    }
    Ok(requested)
}
