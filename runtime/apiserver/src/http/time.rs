//! `/husk/time`, a Husk extension that reports the node's clock and sets it.

use hyper::body::Incoming;
use hyper::{Method, Request};
use jiff::Timestamp;

use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::status::ApiError;

/// Handles a request. A `PUT` has the body `{"now": TIME}`, and returns the same as a `GET` after it.
pub(crate) async fn serve(api: &Api, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
    if request.method() == Method::PUT {
        if Query::parse(request.uri().query().unwrap_or_default()).get("dryRun").is_some() {
            return Err(ApiError::bad_request("dryRun: not supported for the clock; remove it"));
        }
        let body = Body::read(None, request.body_mut()).await?.json()?.value;
        let time = body["now"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
        let invalid = "now: expected a time with a UTC offset, such as 2027-03-01T14:30:00Z";
        api.backend().set_time(time.ok_or_else(|| ApiError::bad_request(invalid))?)?;
    } else if request.method() != Method::GET {
        return Err(ApiError::method_not_allowed());
    }
    let status = api.backend().time().ok_or_else(ApiError::no_such_path)?;
    Ok(respond::json(200, &status))
}
