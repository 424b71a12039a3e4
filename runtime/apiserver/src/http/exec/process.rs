//! The server's ends of a process's streams, independent of the transport.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::backend::{BoxFuture, Exit, TerminalSize};

/// Number of chunks buffered in each direction.
pub(super) const QUEUE_LENGTH: usize = 16;
/// Idle timeout for output after the process has exited.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The streams that lead to a process.
pub(super) struct Input {
    pub(super) stdin: Option<mpsc::Sender<Bytes>>,
    pub(super) resize: Option<mpsc::Sender<TerminalSize>>,
}

/// The output and the exit of a process. Dropping it terminates a process that `exec` has started.
pub(super) struct Output {
    stdout: Option<mpsc::Receiver<Bytes>>,
    stderr: Option<mpsc::Receiver<Bytes>>,
    exit: BoxFuture<Exit>,
    outcome: Option<Exit>,
    drain_deadline: Option<Instant>,
}

/// An item of [`Output`].
pub(super) enum Event {
    Stdout(Bytes),
    Stderr(Bytes),
    /// The process has exited, and its output is complete.
    Exit(Exit),
}

impl Output {
    pub(super) fn new(
        stdout: Option<mpsc::Receiver<Bytes>>,
        stderr: Option<mpsc::Receiver<Bytes>>,
        exit: BoxFuture<Exit>,
    ) -> Self {
        Self { stdout, stderr, exit, outcome: None, drain_deadline: None }
    }

    /// Waits for the next event. Cancelling the call loses no event and does not extend [`DRAIN_TIMEOUT`].
    pub(super) async fn next(&mut self) -> Event {
        let event = loop {
            if let Some(outcome) = &self.outcome {
                if self.stdout.is_none() && self.stderr.is_none() {
                    break Event::Exit(outcome.clone());
                }
                self.drain_deadline.get_or_insert_with(|| Instant::now() + DRAIN_TIMEOUT);
            }
            let deadline = self.drain_deadline;
            tokio::select! {
                chunk = next_chunk(&mut self.stdout) => match chunk {
                    Some(bytes) => break Event::Stdout(bytes),
                    None => self.stdout = None,
                },
                chunk = next_chunk(&mut self.stderr) => match chunk {
                    Some(bytes) => break Event::Stderr(bytes),
                    None => self.stderr = None,
                },
                exit = &mut self.exit, if self.outcome.is_none() => self.outcome = Some(exit),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    (self.stdout, self.stderr) = (None, None);
                }
            }
        };
        self.drain_deadline = None;
        event
    }

    /// Returns whether the process has a standard output and a standard error stream.
    pub(super) fn streams(&self) -> (bool, bool) {
        (self.stdout.is_some(), self.stderr.is_some())
    }
}

/// Returns both ends of a stream if the client has requested it.
pub(super) fn pipe<T>(is_requested: bool) -> (Option<mpsc::Sender<T>>, Option<mpsc::Receiver<T>>) {
    is_requested.then(|| mpsc::channel(QUEUE_LENGTH)).unzip()
}

/// Receives the next chunk of a stream. Never resolves if the stream is absent.
async fn next_chunk(stream: &mut Option<mpsc::Receiver<Bytes>>) -> Option<Bytes> {
    match stream {
        Some(stream) => stream.recv().await,
        None => std::future::pending().await,
    }
}
