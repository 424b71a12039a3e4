//! Decoding of a cluster's responses, which are a third smaller in protobuf than in JSON.

use serde_json::Value;

use super::wire::{bytes_field, integer_field, text_field};
use super::{Decoder, Error, open_envelope};

/// Decodes an object, its metadata or a `Status`. Returns `None` if it is malformed or sets a field that the schema lacks.
pub fn protobuf_response(bytes: &[u8]) -> Option<Value> {
    let (version, kind, encoded) = open_envelope(bytes).ok()?;
    let mut decoder = Decoder::default();
    let decoded = match kind {
        "Status" => status(encoded),
        // Every kind has its metadata in the first field.
        "PartialObjectMetadata" => decoder.object("v1", "Namespace", encoded),
        _ => decoder.object(version, kind, encoded),
    };

    let mut object = decoded.ok().filter(|_| !decoder.has_skipped)?;
    object["apiVersion"] = version.into();
    object["kind"] = kind.into();
    Some(object)
}

/// Like [`protobuf_response`], for one frame of a watch without its length.
pub fn protobuf_event(frame: &[u8]) -> Option<Value> {
    let object = bytes_field(frame, 2).and_then(|extension| bytes_field(extension, 1)).ok()?;

    let mut event = Value::Null;
    event["type"] = text_field(frame, 1).ok()?.into();
    event["object"] = protobuf_response(object)?;
    Some(event)
}

fn status(encoded: &[u8]) -> Result<Value, Error> {
    let mut status = Value::Null;
    for (name, number) in [("status", 2), ("message", 3), ("reason", 4)] {
        status[name] = text_field(encoded, number)?.into();
    }
    status["code"] = integer_field(encoded, 6)?.into();

    if let seconds @ 1.. = integer_field(bytes_field(encoded, 5)?, 5)? {
        status["details"]["retryAfterSeconds"] = seconds.into();
    }
    Ok(status)
}
