//! The versions of the subprotocol `channel.k8s.io`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::backend::Exit;
use crate::websocket::{self, Writer};

/// Names of the subprotocols for WebSocket. A client that requests none gets `channel.k8s.io`.
pub(super) const NAMES: [&str; 8] = [
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v3.channel.k8s.io",
    "v2.channel.k8s.io",
    "channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "base64.channel.k8s.io",
    "",
];

/// Names of the subprotocols for SPDY, in order of preference. Version 5 adds only what SPDY has anyway.
pub(super) const SPDY_NAMES: [&str; 4] =
    ["v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];

/// The properties in which the subprotocols differ.
#[derive(Clone, Copy, Debug)]
pub(super) struct Protocol {
    /// Whether messages are text: the channel as an ASCII digit, followed by the data in base64.
    is_base64: bool,
    /// Whether the error channel carries a `Status`. Before version 4, it carries only the message of a failure.
    has_status: bool,
    /// Whether a SPDY client with a terminal opens a stream for its size, as it does since version 3.
    pub(super) has_resize: bool,
}

impl Protocol {
    /// Returns the protocol with one of the [`NAMES`].
    pub(super) fn new(name: &str) -> Self {
        let has_status = name.starts_with("v4.") || name.starts_with("v5.");
        Self { is_base64: name.contains("base64."), has_status, has_resize: has_status || name.starts_with("v3.") }
    }

    /// Splits a message into the channel and the data. Returns `None` if the message is empty or malformed.
    pub(super) fn decode(self, message: &Bytes) -> Option<(u8, Bytes)> {
        let (channel, data) = message.split_first()?;
        if self.is_base64 {
            Some((channel.checked_sub(b'0')?, STANDARD.decode(data).ok()?.into()))
        } else {
            Some((*channel, message.slice(1..)))
        }
    }

    /// Sends data on a channel.
    pub(super) async fn send(self, writer: &mut Writer<'_>, channel: u8, data: &[u8]) -> Result<(), websocket::Error> {
        if self.is_base64 {
            writer.text(format!("{channel}{}", STANDARD.encode(data))).await
        } else {
            writer.channel(channel, data).await
        }
    }

    /// Returns the message for the error channel, if this version has one for the outcome.
    pub(super) fn exit_message(self, exit: &Exit) -> Option<String> {
        let status = exit_status(exit);
        if self.has_status { Some(status.to_string()) } else { status["message"].as_str().map(str::to_owned) }
    }
}

fn exit_status(exit: &Exit) -> Value {
    match exit {
        Exit::Code(0) => json!({"metadata": {}, "status": "Success"}),
        Exit::Code(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Exit::Failed(why) => json!({
            "metadata": {},
            "status": "Failure",
            "message": why,
            "reason": "InternalError",
            "details": {"causes": [{"message": why}]},
            "code": 500,
        }),
    }
}
