//! Reports the state of the wall clock through the API, and sets the clock of a board.

use std::io;

use husk_apiserver::{ApiError, NodeCondition};
use husk_node::host::time;
use jiff::Timestamp;
use serde_json::Value;

/// Returns the Node's condition `TimeUnknown`.
pub(crate) fn condition() -> NodeCondition {
    let status = time::status();
    NodeCondition { kind: "TimeUnknown", is_true: !status.known, reason: status.reason(), message: status.message() }
}

/// Returns the body of `GET /husk/time`.
pub(crate) fn document() -> Option<Value> {
    let status = time::status();
    let mut document = serde_json::to_value(&status).ok()?;
    document["message"] = status.message().into();
    document["now"] = format!("{:.3}", Timestamp::now()).into();
    Some(document)
}

/// Sets the clock for `PUT /husk/time`.
pub(crate) fn set(now: Timestamp) -> Result<(), ApiError> {
    let before = Timestamp::now();
    time::set_manually(now).map_err(|error| match error.kind() {
        io::ErrorKind::Unsupported => ApiError::bad_request(error.to_string()),
        io::ErrorKind::InvalidInput => {
            ApiError::bad_request(format!("{now}: outside the range of the kernel's clock; check the year"))
        }
        _ => ApiError::internal(format!("cannot set the clock: {error}")),
    })?;
    tracing::info!("the clock was set from {before:.0} to {now:.0}");
    Ok(())
}
