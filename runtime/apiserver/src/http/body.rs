//! Size-limited reading and decoding of request bodies.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use husk_api::RawObject;
use hyper::body::Incoming;

use crate::http::protobuf;
use crate::status::ApiError;

/// Maximum size of a request body, as upstream.
pub(crate) const MAX_BODY: usize = 3 << 20;

/// Timeout for reading a request body.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for draining an unused body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes to drain, so that a client with an oversized body still receives the error.
const MAX_DRAIN_BYTES: usize = 64 << 20;

/// A request body and its media type.
#[derive(Debug)]
pub(crate) struct Body {
    /// Media type without parameters. Defaults to JSON, because one client omits the header.
    pub(crate) media_type: String,
    /// Content of the body.
    pub(crate) bytes: Bytes,
}

impl Body {
    /// Reads the whole body, subject to the size limit and the timeout.
    pub(crate) async fn read(content_type: Option<&str>, body: &mut Incoming) -> Result<Self, ApiError> {
        let media_type = content_type.and_then(|text| text.split(';').next()).unwrap_or_default().trim();
        let media_type = if media_type.is_empty() { "application/json" } else { media_type };
        let collected = tokio::time::timeout(TIMEOUT, Limited::new(body, MAX_BODY).collect());
        match collected.await.map_err(|_| ApiError::new(408, "Timeout", "timed out reading the request body"))? {
            Ok(collected) => Ok(Self { media_type: media_type.to_ascii_lowercase(), bytes: collected.to_bytes() }),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(ApiError::too_large(MAX_BODY)),
            Err(error) => Err(ApiError::bad_request(format!("the body could not be read: {error}"))),
        }
    }

    /// Drains the rest of an unused body. If the connection closed while the client was still sending, the client would
    /// see a connection error instead of the response.
    pub(crate) async fn drain(body: &mut Incoming) {
        let mut rest = Limited::new(body, MAX_DRAIN_BYTES);
        let reading = async { while let Some(Ok(_)) = rest.frame().await {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, reading).await;
    }

    /// Returns whether the body is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Decodes the body according to its media type.
    pub(crate) fn object(&self) -> Result<RawObject, ApiError> {
        match self.media_type.as_str() {
            "application/json" => self.json(),
            "application/yaml" => self.yaml(),
            "application/vnd.kubernetes.protobuf" => {
                let value = protobuf::object(&self.bytes).map_err(|error| match error {
                    protobuf::Error::UnknownKind(kind) => {
                        ApiError::unsupported_media_type(&format!("application/json, application/yaml for {kind}"))
                    }
                    protobuf::Error::Malformed => ApiError::bad_request(error.to_string()),
                    protobuf::Error::TooLarge => ApiError::new(413, "RequestEntityTooLarge", error.to_string()),
                })?;
                Ok(RawObject { value, repeated: Vec::new() })
            }
            _ => Err(ApiError::unsupported_media_type(
                "application/json, application/yaml, application/vnd.kubernetes.protobuf",
            )),
        }
    }

    /// Decodes the body as JSON, regardless of its media type.
    pub(crate) fn json(&self) -> Result<RawObject, ApiError> {
        husk_api::parse_json(&self.bytes)
            .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))
    }

    /// Decodes the body as YAML, which includes JSON.
    pub(crate) fn yaml(&self) -> Result<RawObject, ApiError> {
        // Unlike JSON, YAML must not have invalid bytes.
        if str::from_utf8(&self.bytes).is_ok()
            && let Ok(read) = husk_api::parse_json(&self.bytes)
        {
            return Ok(read);
        }
        husk_api::json_of_yaml_bytes(&self.bytes)
            .map_err(|problem| ApiError::bad_request(format!("the body is not YAML: {problem}")))
    }
}
