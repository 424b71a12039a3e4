//! The handles through which an application uses the streams of a served connection.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::{Headers, MAX_CHUNK, StreamId};

/// A request from a handle to the connection.
///
/// The queue of commands has no capacity of its own, so that `Drop` can use it. Its length is limited nevertheless:
/// each `Data` holds a permit, and the other commands occur once per unreleased stream.
#[derive(Debug)]
pub(crate) enum Command {
    Accept,
    Data(Bytes, OwnedSemaphorePermit),
    Finish,
    Release,
}

/// A stream that the client has opened. Dropping it refuses the stream.
#[derive(Debug)]
pub struct NewStream {
    pub(crate) headers: Headers,
    pub(crate) sender: SendStream,
    pub(crate) receiver: mpsc::Receiver<Bytes>,
}

impl NewStream {
    /// Returns the ID of the stream.
    pub fn id(&self) -> StreamId {
        self.sender.id
    }

    /// Returns the headers with which the client opened the stream.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Accepts the stream and returns its two directions.
    ///
    /// The receiver ends when the client closes its direction or the stream is [closed](SendStream::closed). Dropping
    /// the receiver discards further data.
    pub fn accept(self) -> (SendStream, mpsc::Receiver<Bytes>) {
        self.sender.command(Command::Accept);
        (self.sender, self.receiver)
    }
}

/// The server's direction of a stream. Dropping it resets the stream, unless both sides have finished.
#[derive(Debug)]
pub struct SendStream {
    pub(crate) id: StreamId,
    pub(crate) commands: mpsc::UnboundedSender<(StreamId, Command)>,
    pub(crate) send_permits: Arc<Semaphore>,
    /// The connection drops the sender of this channel when the stream is reset.
    pub(crate) open: watch::Receiver<()>,
    pub(crate) finished: std::sync::Once,
}

/// The error for a stream that was reset or whose connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the SPDY stream is closed")]
pub struct StreamClosed;

impl SendStream {
    /// Sends data, and waits while the connection's output buffer is full. Waiting streams are served in order.
    ///
    /// # Errors
    /// Returns an error if the stream is [closed](Self::closed).
    pub async fn send(&self, mut data: Bytes) -> Result<(), StreamClosed> {
        while !data.is_empty() {
            let permit = tokio::select! {
                biased;
                () = self.closed() => return Err(StreamClosed),
                permit = self.send_permits.clone().acquire_owned() => permit.map_err(|_| StreamClosed)?,
            };
            self.command(Command::Data(data.split_to(data.len().min(MAX_CHUNK)), permit));
        }
        Ok(())
    }

    /// Closes the server's direction after the data sent so far. Later data is discarded.
    pub fn finish(&self) {
        self.finished.call_once(|| self.command(Command::Finish));
    }

    /// Resolves when the stream has been reset or the connection has ended.
    pub async fn closed(&self) {
        // No value is ever sent, so this returns only when the sender is dropped.
        let _ = self.open.clone().changed().await;
    }

    fn command(&self, command: Command) {
        // After the connection has ended, there is nothing left to do.
        let _ = self.commands.send((self.id, command));
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        self.command(Command::Release);
    }
}
