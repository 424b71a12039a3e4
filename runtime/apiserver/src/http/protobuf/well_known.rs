//! The messages of `k8s.io/apimachinery` whose JSON is not an object with their fields.

use jiff::Timestamp;
use serde_json::Value;

use super::Error;
use super::wire::{bytes_field, integer_field, text_field};

/// Decodes a `Time` or `MicroTime` with this many decimal places. An empty message is Go's zero time, which is `null`.
pub(super) fn time(message: &[u8], decimals: usize) -> Result<Value, Error> {
    if message.is_empty() {
        return Ok(Value::Null);
    }
    let nanoseconds = i32::try_from(integer_field(message, 2)?).map_err(|_| Error::Malformed)?;
    let time = Timestamp::new(integer_field(message, 1)?, nanoseconds).map_err(|_| Error::Malformed)?;
    Ok(format!("{time:.decimals$}").into())
}

pub(super) fn quantity(message: &[u8]) -> Result<Value, Error> {
    let text = text_field(message, 1)?;
    Ok(if text.is_empty() { "0" } else { text }.into())
}

pub(super) fn int_or_string(message: &[u8]) -> Result<Value, Error> {
    match integer_field(message, 1)? {
        0 => Ok(integer_field(message, 2)?.into()),
        1 => Ok(text_field(message, 3)?.into()),
        _ => Err(Error::Malformed),
    }
}

/// Decodes a `RawExtension` or `FieldsV1`, each of which wraps JSON text.
pub(super) fn json(message: &[u8]) -> Result<Value, Error> {
    match bytes_field(message, 1)? {
        [] => Ok(Value::Null),
        text => husk_api::parse_json(text).map(|object| object.value).map_err(|_| Error::Malformed),
    }
}
