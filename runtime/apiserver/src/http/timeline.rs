//! The `timeline` subresource, a Husk extension that returns the recorded lifecycle history of a pod. It also serves
//! deleted pods, for which it is most useful.

use crate::http::api::Api;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::route::Location;
use crate::status::ApiError;

/// Handles a timeline request.
pub(crate) fn serve(api: &Api, location: &Location, query: &Query) -> Result<Response, ApiError> {
    let name = location.name.as_deref().unwrap_or_default();
    let previous = query.flag("previous");
    match api.backend().timeline(location.namespace(), name, previous) {
        Some(timeline) => Ok(respond::json(200, &timeline)),
        None if previous => Err(ApiError::bad_request(format!("no previous pod named \"{name}\" is on record"))),
        None => Err(ApiError::not_found(location.resource, name)),
    }
}
