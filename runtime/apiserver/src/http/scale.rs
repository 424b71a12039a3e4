//! The handler of the scale subresource.

use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::read::object_response;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::write::read_patch;
use crate::http::write_options::{patch_options, write_options};
use crate::resources::workloads::SCALES;
use crate::status::ApiError;

/// Returns whether a request addresses the scale subresource.
pub(crate) fn is_target(req: &ObjectRequest) -> bool {
    req.location.subresource.is_some_and(|subresource| subresource.name == "scale")
}

/// Handles `GET`.
pub(crate) async fn get(api: &Api, mut req: ObjectRequest) -> Result<Response, ApiError> {
    let scale = api.registry().scale(req.target()).await?;
    req.location.resource = &SCALES;
    object_response(&req, 200, &scale)
}

/// Handles the verbs `update` and `patch`.
pub(crate) async fn write(api: &Api, mut req: ObjectRequest, verb: &str, body: Body) -> Result<Response, ApiError> {
    let written = if verb == "patch" {
        let patch = read_patch(&body)?;
        api.registry().patch_scale(req.target(), &patch, &patch_options(&req, &patch)?).await?
    } else {
        api.registry().update_scale(req.target(), &body.object()?, &write_options(&req, "UpdateOptions")?).await?
    };
    req.location.resource = &SCALES;
    Ok(respond::with_warnings(object_response(&req, 200, &written.object)?, &written.warnings))
}
