//! Serial ports (`husk:devices/serial`).

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{Mutex, watch};
use wasmtime::component::Resource;
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};
use wasmtime_wasi::{WasiCtxView, WasiView as _};

use super::bindings::claims::OpenError;
use super::bindings::serial::{ErrorCode, Host, HostSerialPort};
use super::claim::{Claims, Opened};
use super::hardware::Driver;
use super::peripheral::Kind;
use crate::guest::Guest;

/// Maximum number of bytes returned by one read.
const MAX_BYTES: usize = 64 << 10;

/// A port opened for one container. The next container opens it again.
pub(super) struct Port {
    reader: Mutex<BufReader<Box<dyn AsyncRead + Send + Unpin>>>,
    writer: Mutex<Box<dyn AsyncWrite + Send + Unpin>>,
    is_closed: watch::Sender<bool>,
}

impl Port {
    pub(super) fn new(port: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (reader, writer) = tokio::io::split(port);
        Self {
            reader: Mutex::new(BufReader::new(Box::new(reader))),
            writer: Mutex::new(Box::new(writer)),
            is_closed: watch::Sender::new(false),
        }
    }

    /// Closes the port, which fails all pending and later reads and writes.
    pub(super) fn close(&self) {
        self.is_closed.send_replace(true);
    }

    /// Runs `work`, or fails if the port is closed first.
    async fn while_open<T>(&self, work: impl Future<Output = Result<T, ErrorCode>>) -> Result<T, ErrorCode> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Err(ErrorCode::Other),
            done = work => done,
        }
    }

    /// Waits until data is available.
    async fn readable(&self) -> Result<(), ErrorCode> {
        let filling = async {
            match self.reader.lock().await.fill_buf().await {
                Ok([]) => Err(ErrorCode::Closed),
                Ok(_) => Ok(()),
                Err(error) => Err(to_error_code(&error)),
            }
        };
        self.while_open(filling).await
    }

    async fn try_read(&self, max_len: usize) -> Result<Vec<u8>, ErrorCode> {
        match pin!(self.readable()).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(readable) => readable?,
            Poll::Pending => return Ok(Vec::new()),
        }
        let mut reader = self.reader.lock().await;
        let taken: Vec<u8> = reader.buffer().iter().copied().take(max_len).collect();
        reader.consume(taken.len());
        Ok(taken)
    }

    async fn write_all(&self, data: &[u8]) -> Result<(), ErrorCode> {
        let writing = async {
            let mut writer = self.writer.lock().await;
            let written = async {
                writer.write_all(data).await?;
                writer.flush().await
            };
            written.await.map_err(|error| to_error_code(&error))
        };
        self.while_open(writing).await
    }
}

fn to_error_code(error: &std::io::Error) -> ErrorCode {
    tracing::debug!(%error, "serial port I/O failed");
    match error.kind() {
        std::io::ErrorKind::BrokenPipe | std::io::ErrorKind::UnexpectedEof => ErrorCode::Closed,
        // A terminal returns EIO after its peer has hung up.
        _ if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => ErrorCode::Closed,
        _ => ErrorCode::Other,
    }
}

#[derive(Clone)]
#[expect(unreachable_pub, reason = "re-exported by the generated bindings")]
pub struct OpenPort(Arc<Port>);

impl OpenPort {
    pub(super) async fn open(claims: &Arc<Claims>, name: &str) -> Result<Self, OpenError> {
        let opened = Opened::find(claims, Kind::Serial, name).ok_or(OpenError::NotClaimed)?;
        let port = opened.with(|hardware| match &hardware.0 {
            Driver::Serial(port) => Some(port.clone()),
            _ => None,
        });
        port.await.flatten().map(Self).ok_or(OpenError::NotClaimed)
    }

    /// Reads the available data without blocking.
    pub(super) async fn read(&self, max_len: u64) -> Result<Vec<u8>, ErrorCode> {
        match usize::try_from(max_len).unwrap_or(usize::MAX).min(MAX_BYTES) {
            0 => Ok(Vec::new()),
            max_len => self.0.try_read(max_len).await,
        }
    }

    /// Waits until data is available.
    pub(super) async fn readable(&self) -> Result<(), ErrorCode> {
        self.0.readable().await
    }

    pub(super) async fn write(&self, data: &[u8]) -> Result<(), ErrorCode> {
        self.0.write_all(data).await
    }
}

#[async_trait::async_trait]
impl Pollable for OpenPort {
    async fn ready(&mut self) {
        // The next read reports any error.
        let _ = self.readable().await;
    }
}

impl Host for Guest {}

impl HostSerialPort for Guest {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<OpenPort>, OpenError>> {
        let opened = OpenPort::open(&self.devices, &name).await;
        self.push_resource(opened)
    }

    async fn read(&mut self, this: Resource<OpenPort>, len: u64) -> wasmtime::Result<Result<Vec<u8>, ErrorCode>> {
        let port = self.get_resource(&this)?;
        Ok(port.read(len).await)
    }

    async fn write(&mut self, this: Resource<OpenPort>, data: Vec<u8>) -> wasmtime::Result<Result<(), ErrorCode>> {
        let port = self.get_resource(&this)?;
        Ok(port.write(&data).await)
    }

    async fn subscribe(&mut self, this: Resource<OpenPort>) -> wasmtime::Result<Resource<DynPollable>> {
        let WasiCtxView { table, .. } = self.ctx();
        subscribe(table, this)
    }

    async fn drop(&mut self, this: Resource<OpenPort>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}
