//! The `timeline` subresource. It also serves deleted pods, for which it is most useful.

use crate::http::api::Api;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::route::Place;
use crate::status::ApiError;

/// Handles a timeline request.
pub(crate) fn answer(api: &Api, place: &Place, query: &Query) -> Result<Response, ApiError> {
    let name = place.name.as_deref().unwrap_or_default();
    let previous = query.flag("previous");
    match api.backend().timeline(place.namespace(), name, previous) {
        Some(timeline) => Ok(respond::json(200, &timeline)),
        None if previous => Err(ApiError::bad_request(format!("no previous pod named \"{name}\" is on record"))),
        None => Err(ApiError::not_found(place.resource, name)),
    }
}
