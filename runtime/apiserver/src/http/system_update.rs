//! `/husk/update`, a Husk extension that installs system updates on a board with A/B slots.

use async_trait::async_trait;
use bytes::Bytes;
use husk_update::{FIRMWARE_ACTIONS, Operation, Reply, Status};
use hyper::Request;
use hyper::body::Incoming;
use serde_json::json;

use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::status::ApiError;

/// Access to the system updates of a board.
#[async_trait]
pub trait SystemUpdates: Send + Sync + 'static {
    /// Returns the running version and the state of the latest update.
    fn status(&self) -> Option<Status>;

    /// Starts an operation and returns its first reply. The operation continues if the future is dropped.
    async fn perform(&self, operation: Operation, body: Bytes) -> Reply;

    /// Begins or cancels the preparation for a firmware update.
    async fn prepare_firmware(&self, _action: &str) -> Reply {
        Reply::Refused("this node has no data that is sealed to its firmware".into())
    }
}

/// Handles a request. `action` is the segment after `/husk/update`, or empty.
pub(crate) async fn serve(api: &Api, action: &str, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
    let message =
        "this node is not a board with A/B slots; update it with its package manager, or flash a current image";
    let updates = api.parts().system_updates.get().ok_or_else(|| ApiError::new(404, "NotFound", message))?;
    let status = |code: u16| -> Result<Response, ApiError> {
        let status = updates.status().ok_or_else(|| ApiError::internal("the update status is unreadable"))?;
        Ok(respond::json(code, &json!(status)))
    };
    let (method, query) = (request.method().clone(), Query::parse(request.uri().query().unwrap_or_default()));
    if method == hyper::Method::GET && action.is_empty() {
        return status(200);
    }
    let body = Body::read(None, request.body_mut()).await?.bytes;
    let is_for_firmware = method == hyper::Method::POST && FIRMWARE_ACTIONS.contains(&action);
    let reply = if is_for_firmware && query.get("dryRun").is_none() {
        updates.prepare_firmware(action)
    } else {
        let operation = operation(method.as_str(), action, &query, &body)?;
        let body = if matches!(operation, Operation::Upload { .. }) { body } else { Bytes::new() };
        updates.perform(operation, body)
    };
    match reply.await {
        Reply::Started => status(202),
        Reply::Done | Reply::Reboot => status(200),
        Reply::Uploaded(size) => Ok(respond::json(200, &json!({"offset": size}))),
        Reply::AlreadyRunning(message) => Err(ApiError::new(409, "AlreadyExists", message)),
        Reply::Conflict(message) => Err(ApiError::new(409, "Conflict", message)),
        Reply::Refused(message) => Err(ApiError::bad_request(message)),
        Reply::Failed(message) => Err(ApiError::new(500, "InternalError", message)),
    }
}

fn operation(method: &str, action: &str, query: &Query, body: &[u8]) -> Result<Operation, ApiError> {
    if query.get("dryRun").is_some() {
        return Err(ApiError::bad_request("dryRun: not supported for system updates; use stageOnly instead"));
    }
    Ok(match (method, action) {
        ("PUT", "file") => Operation::Upload {
            offset: query.count("offset")?.unwrap_or(0),
            allow_downgrade: query.flag("allowDowngrade"),
        },
        ("POST", "install") => Operation::Install(serde_json::from_slice(body).map_err(|error| {
            ApiError::bad_request(format!("the body is not a valid request ({error}); send {{\"url\": URL}} or {{}}"))
        })?),
        ("POST", "switch") => Operation::Switch,
        ("POST", "rollback") => Operation::Rollback,
        ("POST", "cancel") => Operation::Cancel,
        (_, "" | "file" | "install" | "switch" | "rollback" | "cancel") => return Err(ApiError::method_not_allowed()),
        _ if FIRMWARE_ACTIONS.contains(&action) => return Err(ApiError::method_not_allowed()),
        _ => return Err(ApiError::no_such_path()),
    })
}

#[cfg(test)]
mod tests {
    use husk_update::Install;

    use super::*;

    fn parse(method: &str, action: &str, query: &str, body: &str) -> Result<Operation, u16> {
        operation(method, action, &Query::parse(query), body.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn requests_become_operations() {
        let upload = Operation::Upload { offset: 7, allow_downgrade: true };
        assert_eq!(parse("PUT", "file", "offset=7&allowDowngrade=true", "bytes"), Ok(upload));
        let install = Install { url: Some("http://a/b".into()), allow_downgrade: false, stage_only: true };
        let body = r#"{"url": "http://a/b", "stageOnly": true}"#;
        assert_eq!(parse("POST", "install", "", body), Ok(Operation::Install(install)));
    }

    #[test]
    fn doubtful_requests_change_nothing() {
        assert_eq!(parse("POST", "install", "", r#"{"stageonly": true}"#), Err(400));
        assert_eq!(parse("POST", "install", "", ""), Err(400));
        assert_eq!(parse("POST", "switch", "dryRun=All", ""), Err(400));
        assert_eq!(parse("PUT", "file", "offset=-1", ""), Err(400));
        assert_eq!(parse("GET", "rollback", "", ""), Err(405));
        assert_eq!(parse("POST", "reboot", "", ""), Err(404));
    }
}
