//! Streaming responses: lines and watch events.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::{Failure, Status};

/// Reads a response body line by line.
#[derive(Debug)]
pub(crate) struct Lines {
    body: Incoming,
    buffer: BytesMut,
    /// Length of the buffer's prefix that is known to contain no newline.
    searched: usize,
}

impl Lines {
    /// Sends a request and reads its response by lines.
    pub(crate) async fn open(agent: &Agent, request: ApiRequest<'_>) -> Result<Self, Failure> {
        let body = agent.open(request).await?.into_body();
        Ok(Self { body, buffer: BytesMut::new(), searched: 0 })
    }

    /// Returns the next line including its newline, which the last line may lack. Returns `None` at the end of the
    /// body.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(end) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(self.searched + end + 1);
                self.searched = 0;
                return Ok(Some(line.freeze()));
            }
            self.searched = self.buffer.len();
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => return Err(Failure::Other(format!("the agent closed the connection: {error}"))),
                None if self.buffer.is_empty() => return Ok(None),
                None => {
                    self.searched = 0;
                    return Ok(Some(self.buffer.split().freeze()));
                }
            }
        }
    }
}

/// Type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchEventType {
    Added,
    Modified,
    Deleted,
    /// No change; reports only the server's current resource version.
    Bookmark,
}

impl WatchEventType {
    /// Returns the name used in the watch protocol.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
            Self::Bookmark => "BOOKMARK",
        }
    }
}

/// A stream of watch events.
#[derive(Debug)]
pub(crate) struct Watch(Lines);

impl Watch {
    /// Starts a watch.
    pub(crate) async fn start(agent: &Agent, mut request: ApiRequest<'_>) -> Result<Self, Failure> {
        request.query = request.query.with("watch", true);
        Lines::open(agent, request).await.map(Self)
    }

    /// Returns the next event, or `None` when the server ends the watch.
    pub(crate) async fn next(&mut self) -> Result<Option<(WatchEventType, Value)>, Failure> {
        let Some(line) = self.0.next().await? else { return Ok(None) };
        let mut event = husk_api::deep_json::parse(&line).map_err(Failure::other)?;
        let event_type = match event["type"].as_str() {
            Some("ADDED") => WatchEventType::Added,
            Some("MODIFIED") => WatchEventType::Modified,
            Some("DELETED") => WatchEventType::Deleted,
            Some("BOOKMARK") => WatchEventType::Bookmark,
            _ => return Err(Failure::Server(Box::new(Status::from_json(&event["object"])))),
        };
        Ok(Some((event_type, event["object"].take())))
    }
}
