//! `/husk/boards/NAME`, below which a gateway serves the API of each of its microcontrollers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use husk_util::SmallMap;
use hyper::Request;
use hyper::body::Incoming;
use serde_json::json;

use super::api::Api;
use super::respond::{self, Response};
use crate::status::ApiError;

const PREFIX: &str = "/husk/boards";

/// The APIs by the names of their nodes.
#[derive(Default)]
pub(crate) struct Boards(Mutex<SmallMap<String, Api>>);

impl Boards {
    fn lock(&self) -> MutexGuard<'_, SmallMap<String, Api>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Serves the API of a board through that of its gateway.
pub fn add_board(gateway: &Api, board: Api) {
    gateway.parts().boards.lock().insert(board.node_info().node_name.clone(), board);
}

/// Returns whether a path belongs to the boards.
pub(super) fn is_target(path: &str) -> bool {
    path.strip_prefix(PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Lists the boards, or passes a request to one of them.
pub(super) async fn serve(api: &Api, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
    let rest = request.uri().path()[PREFIX.len()..].trim_start_matches('/');
    let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
    if name.is_empty() {
        return Ok(respond::json(200, &json!({"boards": Vec::from_iter(api.parts().boards.lock().keys())})));
    }

    let missing = || ApiError::new(404, "NotFound", format!("there is no board {name:?}; see husk.microcontrollers"));
    let board = api.parts().boards.lock().get(name).cloned().ok_or_else(missing)?;
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    *request.uri_mut() = format!("/{path}{query}").parse().map_err(|_| ApiError::no_such_path())?;
    Ok(Box::pin(board.handle_own(request)).await)
}
