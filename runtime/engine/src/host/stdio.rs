//! The standard streams of an instance, as seen through WASI. Readers apply backpressure: the guest blocks while their
//! buffers are full.

pub(crate) mod log;
pub(crate) mod output;
#[cfg(feature = "wasi-p3-runtime")]
pub(crate) mod p3;
pub(crate) mod pipe;
pub(crate) mod terminal;
mod work_report;

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use wasmtime_wasi::cli::{IsTerminal, StdinStream, StdoutStream};
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

use crate::limits::interrupt::interruptible;

/// Maximum number of bytes that a guest may write at once.
const WRITE_PERMIT: usize = 64 * 1024;

/// The standard streams of an instance.
pub(crate) struct Stdio {
    /// Standard input, which is empty if `None`.
    pub(crate) stdin: Option<mpsc::Receiver<Bytes>>,
    pub(crate) stdout: Arc<dyn Sink>,
    pub(crate) stderr: Arc<dyn Sink>,
    /// Whether the streams are a terminal.
    pub(crate) is_terminal: bool,
}

/// A destination for an instance's output.
#[async_trait::async_trait]
pub(crate) trait Sink: Send + Sync + 'static {
    /// Accepts output, even if the sink is full.
    fn write(&self, bytes: Bytes);

    /// Returns the number of bytes of output held in memory.
    fn buffered_bytes(&self) -> usize;

    /// Returns whether the sink can accept more output.
    fn state(&self) -> SinkState {
        SinkState::Free
    }

    /// Waits until the sink has capacity or is closed.
    async fn ready(&self) {}
}

/// Whether a sink can accept more output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinkState {
    /// The sink has capacity.
    Free,
    /// The sink is temporarily full.
    Full,
    /// The reader is gone.
    Closed,
}

/// A sink that discards all output.
pub(crate) struct NullSink;

impl Sink for NullSink {
    fn write(&self, _: Bytes) {}

    fn buffered_bytes(&self) -> usize {
        0
    }
}

/// A sink that forwards output to a reader, without loss. Only data written before the guest could see that the channel
/// is full is queued outside it.
#[derive(Debug)]
pub(crate) struct Channel {
    sender: mpsc::Sender<Bytes>,
    is_terminal: bool,
    /// Chunks that did not fit in the channel, oldest first.
    overflow: Mutex<VecDeque<Bytes>>,
    /// Sizes of the most recent chunks, newest first. The channel only reports how many chunks it holds.
    sizes: Mutex<VecDeque<usize>>,
}

impl Channel {
    pub(crate) fn new(sender: mpsc::Sender<Bytes>, is_terminal: bool) -> Self {
        Self { sender, is_terminal, overflow: Mutex::default(), sizes: Mutex::default() }
    }

    /// Waits until all queued output is in the channel, or the reader is gone.
    pub(crate) async fn flush(&self) {
        while !self.overflow().is_empty() {
            let Ok(permit) = self.sender.reserve().await else { return };
            if let Some(bytes) = self.overflow().pop_front() {
                permit.send(bytes);
            }
        }
    }

    /// Writes bytes without terminal processing.
    pub(crate) fn write_raw(&self, bytes: Bytes) {
        let mut overflow = self.overflow();
        let mut sizes = self.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        sizes.truncate(self.sender.max_capacity() + overflow.len());
        sizes.push_front(bytes.len());
        overflow.push_back(bytes);
        while let Some(bytes) = overflow.pop_front() {
            match self.sender.try_send(bytes) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(bytes)) => return overflow.push_front(bytes),
                Err(mpsc::error::TrySendError::Closed(_)) => return overflow.clear(),
            }
        }
    }

    fn overflow(&self) -> MutexGuard<'_, VecDeque<Bytes>> {
        self.overflow.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait::async_trait]
impl Sink for Channel {
    fn write(&self, bytes: Bytes) {
        self.write_raw(if self.is_terminal { terminal::to_crlf(&bytes) } else { bytes });
    }

    fn buffered_bytes(&self) -> usize {
        let chunks = self.sender.max_capacity() - self.sender.capacity() + self.overflow().len();
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner).iter().take(chunks).sum()
    }

    fn state(&self) -> SinkState {
        if self.sender.is_closed() {
            SinkState::Closed
        } else if self.overflow().is_empty() && self.sender.capacity() > 0 {
            SinkState::Free
        } else {
            SinkState::Full
        }
    }

    async fn ready(&self) {
        self.flush().await;
        // An error means that the reader is gone.
        let _ = self.sender.reserve().await;
    }
}

/// A guest's stdout or stderr.
pub(crate) struct Output {
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) is_terminal: bool,
}

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        self.is_terminal
    }
}

impl StdoutStream for Output {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        closed_pipe()
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(OutputWriter { sink: self.sink.clone(), permit: 0 })
    }
}

struct OutputWriter {
    sink: Arc<dyn Sink>,
    /// Bytes remaining of the permit from `check_write`.
    permit: usize,
}

#[async_trait::async_trait]
impl Pollable for OutputWriter {
    async fn ready(&mut self) {
        interruptible(pin!(self.sink.ready())).await;
    }
}

impl OutputStream for OutputWriter {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        // wasmtime-wasi does not enforce the permit from `check_write`.
        self.permit =
            self.permit.checked_sub(bytes.len()).ok_or_else(|| StreamError::trap(crate::host::abi::NOT_PERMITTED))?;
        if !bytes.is_empty() {
            self.sink.write(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        match self.sink.state() {
            SinkState::Free => {
                self.permit = WRITE_PERMIT;
                Ok(WRITE_PERMIT)
            }
            SinkState::Full => Ok(0),
            SinkState::Closed => Err(StreamError::Closed),
        }
    }
}

/// A guest's stdin: chunks of bytes until the channel closes. An empty chunk is an end of file after which more data
/// may follow, as on a terminal.
pub(crate) struct Input {
    read: Arc<Mutex<InputChunks>>,
    is_terminal: bool,
}

struct InputChunks {
    chunks: mpsc::Receiver<Bytes>,
    /// Data that has been received but not yet read.
    rest: Option<Bytes>,
}

impl Input {
    pub(crate) fn new(chunks: mpsc::Receiver<Bytes>, is_terminal: bool) -> Self {
        Self { read: Arc::new(Mutex::new(InputChunks { chunks, rest: None })), is_terminal }
    }
}

impl IsTerminal for Input {
    fn is_terminal(&self) -> bool {
        self.is_terminal
    }
}

impl StdinStream for Input {
    fn async_stream(&self) -> Box<dyn AsyncRead + Send + Sync> {
        closed_pipe()
    }

    fn p2_stream(&self) -> Box<dyn InputStream> {
        Box::new(InputReader(self.read.clone()))
    }
}

struct InputReader(Arc<Mutex<InputChunks>>);

impl InputReader {
    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut read = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if read.rest.is_none() {
            match read.chunks.poll_recv(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(chunk) => read.rest = chunk,
            }
        }
        Poll::Ready(())
    }
}

#[async_trait::async_trait]
impl Pollable for InputReader {
    async fn ready(&mut self) {
        interruptible(pin!(std::future::poll_fn(|context| self.poll_ready(context)))).await;
    }
}

#[async_trait::async_trait]
impl InputStream for InputReader {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let mut read = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let chunk = match read.rest.take() {
            Some(chunk) => chunk,
            None => match read.chunks.try_recv() {
                Ok(chunk) => chunk,
                Err(mpsc::error::TryRecvError::Empty) => return Ok(Bytes::new()),
                Err(mpsc::error::TryRecvError::Disconnected) => return Err(StreamError::Closed),
            },
        };
        if chunk.is_empty() {
            return Err(StreamError::Closed);
        }
        let mut chunk = chunk;
        let taken = chunk.split_to(size.min(chunk.len()));
        read.rest = Some(chunk).filter(|rest| !rest.is_empty());
        Ok(taken)
    }
}

/// Returns a closed pipe in place of wasmtime-wasi's WASI 0.3 streams, which the linkers do not use.
fn closed_pipe() -> Box<tokio::io::DuplexStream> {
    Box::new(tokio::io::duplex(1).0)
}
