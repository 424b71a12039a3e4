//! `/husk/tokens`, a Husk extension that lists and revokes the tokens for remote access. A board has no shell in which
//! to edit their file.

use hyper::body::Incoming;
use hyper::{Method, Request};
use serde_json::{Value, json};

use crate::access::token_file::ListedToken;
use crate::http::api::Api;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::status::ApiError;

/// Lists the tokens, or revokes those that `selector`, an ID or a user name, selects. The response has the listed or
/// the revoked tokens.
pub(crate) async fn serve(
    api: &Api,
    selector: Option<String>,
    request: &Request<Incoming>,
) -> Result<Response, ApiError> {
    let not_found = |message: &str| ApiError::new(404, "NotFound", message);
    let file = api.token_files().next();
    let file = file.ok_or_else(|| not_found("the node has no tokens: it does not serve remote clients"))?;
    let tokens = match selector {
        None if request.method() == Method::GET => file.list(),
        Some(selector) if request.method() == Method::DELETE => {
            if Query::parse(request.uri().query().unwrap_or_default()).get("dryRun").is_some() {
                return Err(ApiError::bad_request("dryRun: not supported for tokens; remove it"));
            }
            let missing = not_found(&format!("no token has the ID or the user {selector:?}; see /husk/tokens"));
            let file = file.clone();
            let revoked = tokio::task::spawn_blocking(move || file.revoke(&selector)).await;
            match revoked.map_err(|error| ApiError::internal(error.to_string()))? {
                Ok(tokens) if tokens.is_empty() => return Err(missing),
                other => other,
            }
        }
        _ => return Err(ApiError::method_not_allowed()),
    };
    let tokens = tokens.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(respond::json(200, &json!({"items": tokens.iter().map(describe).collect::<Value>()})))
}

fn describe(token: &ListedToken) -> Value {
    let expires = token.expires.map(|time| time.to_string());
    json!({"id": token.id(), "user": token.user, "role": token.role, "expires": expires})
}
