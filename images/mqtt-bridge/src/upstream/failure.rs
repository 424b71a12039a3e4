//! The reasons that a connection to the broker ends.

use std::{fmt, io};

use guest_support::net;
use mqtt_proto::v3::ConnectReturnCode;

use crate::wire::DecodeError;

#[derive(Debug)]
pub(crate) enum Failure {
    Network(net::Error),
    Closed,
    LoginChanged,
    Silent,
    /// The broker responds to pings, but acknowledges no message.
    Unacknowledged,
    Rejected(ConnectReturnCode),
    Undecodable(DecodeError),
    UnexpectedPacket,
}

impl Failure {
    /// Returns the word for the duty `broker`.
    pub(super) fn symptom(&self) -> &'static str {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};

        match self {
            Self::Network(net::Error::NameNotFound) => "unresolved",
            // The node aborts a connection whose TLS handshake fails.
            Self::Network(net::Error::Io(error)) if error.kind() == ConnectionAborted => "tls",
            Self::Network(net::Error::Io(error)) if matches!(error.kind(), ConnectionReset | BrokenPipe) => "closed",
            Self::Network(_) | Self::Rejected(ConnectReturnCode::ServerUnavailable) => "unreachable",
            Self::Closed | Self::LoginChanged => "closed",
            Self::Silent | Self::Unacknowledged => "timeout",
            Self::Rejected(_) => "rejected",
            Self::Undecodable(_) | Self::UnexpectedPacket => "invalid",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use ConnectReturnCode::{
            BadUserNameOrPassword, IdentifierRejected, NotAuthorized, UnacceptableProtocolVersion,
        };

        f.write_str(match self {
            Self::Network(error) => return write!(f, "{error}; check MQTT_URL and the pod's events"),
            Self::Undecodable(error) => return error.fmt(f),
            Self::Closed => {
                "connection closed; if this repeats, check the broker's log and that MQTT_CLIENT_ID is unique"
            }
            Self::LoginChanged => "reconnecting with the changed user name or password",
            Self::Silent => "no response; on a slow link, increase MQTT_KEEP_ALIVE",
            Self::Unacknowledged => "a message was not acknowledged; check the broker's log",
            Self::Rejected(BadUserNameOrPassword | NotAuthorized) => {
                "not authorized; check MQTT_USERNAME and MQTT_PASSWORD"
            }
            Self::Rejected(IdentifierRejected) => "identifier rejected; check MQTT_CLIENT_ID and MQTT_KEEP_ALIVE",
            Self::Rejected(UnacceptableProtocolVersion) => "protocol version rejected; enable MQTT 3.1.1 on the broker",
            Self::Rejected(_) => "server unavailable; check the broker's log",
            Self::UnexpectedPacket => "unexpected packet; check that MQTT_URL names an MQTT broker",
        })
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Self::Undecodable(error)
    }
}
