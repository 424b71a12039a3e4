//! Passes a request body of any size to a blocking reader, a few chunks at a time.

use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::status::ApiError;

/// Timeout for a client that neither sends nor receives.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A function that reads a request body and returns the body of the response.
pub(super) type Consumer = Box<dyn FnOnce(&mut dyn Read) -> Result<Value, ApiError> + Send>;

/// Runs `consumer` on a blocking thread. An interrupted body just ends, so the consumer must detect truncation.
pub(super) async fn consume(body: &mut Incoming, consumer: Consumer) -> Result<Value, ApiError> {
    let (sender, receiver) = mpsc::channel(2);
    let mut input = BodyReader { receiver, rest: Bytes::new() };
    let consuming = tokio::task::spawn_blocking(move || consumer(&mut input));

    let forwarding = async {
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(STALL_TIMEOUT, body.frame()).await {
            if sender.send(frame.into_data().unwrap_or_default()).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = forwarding => {}
        // A rejection must not wait for the next chunk.
        () = sender.closed() => {}
    }
    drop(sender);

    consuming.await.map_err(|error| ApiError::internal(error.to_string()))?
}

struct BodyReader {
    receiver: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.receiver.blocking_recv() else { return Ok(0) };
            self.rest = chunk;
        }

        let part = self.rest.split_to(buffer.len().min(self.rest.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}
