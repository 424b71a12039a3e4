//! A stream to a file that charges the file's growth to a quota.

use std::fs::File;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};

use crate::limits::quota::{Quota, growth};

/// A wrapper of wasmtime-wasi's stream to a file.
pub(super) struct ChargedStream {
    pub(super) inner: DynOutputStream,
    pub(super) file: Arc<File>,
    /// Offset of the next write, or `None` if the stream appends.
    pub(super) offset: Option<u64>,
    pub(super) quota: Arc<Quota>,
    pub(super) threads: Handle,
    pub(super) state: State,
}

/// The progress of the last non-blocking write.
pub(super) enum State {
    /// The write was passed to the inner stream.
    Forwarded,
    /// The write waits for a measurement of the directory.
    Measuring(Bytes, JoinHandle<bool>),
    /// The write failed, and the guest has not received the error yet.
    Failed(StreamError),
}

impl ChargedStream {
    fn growth(&self, bytes: &Bytes) -> u64 {
        if bytes.is_empty() { 0 } else { growth(&self.file, self.offset, bytes.len() as u64) }
    }

    fn advance(&mut self, bytes: &Bytes) {
        self.offset = self.offset.map(|offset| offset.saturating_add(bytes.len() as u64));
    }

    fn forward(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.advance(&bytes);
        self.inner.write(bytes)
    }

    /// Returns whether no write waits for a measurement, or the error of the last write.
    fn is_idle(&mut self) -> StreamResult<bool> {
        match std::mem::replace(&mut self.state, State::Forwarded) {
            State::Forwarded => Ok(true),
            State::Failed(error) => Err(error),
            measuring => {
                self.state = measuring;
                Ok(false)
            }
        }
    }
}

fn no_space() -> StreamError {
    StreamError::LastOperationFailed(io::Error::from(Errno::NOSPC).into())
}

#[async_trait::async_trait]
impl OutputStream for ChargedStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if !self.is_idle()? {
            return Err(StreamError::trap(crate::host::abi::NOT_PERMITTED));
        }
        let growth = self.growth(&bytes);
        if self.quota.try_charge(growth) {
            return self.forward(bytes);
        }
        self.state = State::Measuring(bytes, self.quota.charge_after_measuring(growth, &self.threads));
        Ok(())
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.ready().await;
        self.is_idle()?;
        if !self.quota.charge(self.growth(&bytes), &self.threads).await {
            return Err(no_space());
        }
        self.advance(&bytes);
        self.inner.blocking_write_and_flush(bytes).await
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.is_idle()?;
        self.inner.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        if self.is_idle()? { self.inner.check_write() } else { Ok(0) }
    }

    async fn cancel(&mut self) {
        self.ready().await;
        self.inner.cancel().await;
    }
}

#[async_trait::async_trait]
impl Pollable for ChargedStream {
    async fn ready(&mut self) {
        if let State::Measuring(bytes, measuring) = &mut self.state {
            let fits = measuring.await.unwrap_or(false);
            let bytes = std::mem::take(bytes);
            let written = if fits { self.forward(bytes) } else { Err(no_space()) };
            self.state = written.map_or_else(State::Failed, |()| State::Forwarded);
        }
        self.inner.ready().await;
    }
}
