//! The streams that read and write files. Those of wasmtime-wasi cannot wait for a pod's share of threads, or for a quota.

use std::fs::File;
use std::io::{self, IoSlice, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use bytes::{Buf as _, Bytes};
use husk_util::task::BoxFuture;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, ReadWriteFlags, pread, pwritev2, retry_on_intr};
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use super::Files;
use super::closing::FileKind;
use super::fifo::Transfer;
use crate::host::abi::{NOT_PERMITTED, STREAM_BUFFER};
use crate::limits::file_threads::FileThreads;
use crate::limits::quota::Quota;

/// Maximum number of bytes in one read, or in one write that does not block.
const CHUNK: usize = STREAM_BUFFER as usize;
/// Number of bytes that are read for a guest that waits without having specified a size.
const READ_AHEAD: usize = 4096;

/// A read, or a write, which yields no bytes.
pub(super) type Call = BoxFuture<'static, StreamResult<Bytes>>;

/// A stream in one direction.
struct FileStream {
    file: Arc<File>,
    kind: FileKind,
    threads: FileThreads,
    running: Option<AbortOnDropJoinHandle<StreamResult<Bytes>>>,
    /// The part of the last call's result that the guest has not received.
    result: StreamResult<Bytes>,
}

impl FileStream {
    fn new(files: &Files, file: Arc<File>) -> Self {
        Self {
            kind: files.kind(&file),
            threads: files.threads_for_file(&file),
            file,
            running: None,
            result: Ok(Bytes::new()),
        }
    }

    fn start(&mut self, mut call: Call) {
        // The first poll hands the call to a thread, so that it completes even if the guest exits without waiting.
        if let Poll::Ready(result) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            call = Box::pin(std::future::ready(result));
        }
        self.running = Some(tokio::spawn(call).into());
    }

    async fn wait(&mut self) {
        if let Some(running) = &mut self.running {
            self.result = running.await;
            self.running = None;
        }
    }

    fn is_idle(&self) -> bool {
        self.running.is_none() && self.result.as_ref().is_ok_and(Bytes::is_empty)
    }

    /// Returns up to `size` bytes of the result. An error is returned once, and closes the stream.
    fn take(&mut self, size: usize) -> StreamResult<Bytes> {
        match &mut self.result {
            Ok(bytes) if size >= bytes.len() => Ok(std::mem::take(bytes)),
            Ok(bytes) => Ok(bytes.split_to(size)),
            Err(error) => Err(std::mem::replace(error, StreamError::Closed)),
        }
    }
}

pub(super) struct Reader {
    stream: FileStream,
    offset: u64,
}

impl Reader {
    pub(super) fn new(files: &Files, file: Arc<File>, offset: u64) -> Self {
        Self { stream: FileStream::new(files, file), offset }
    }

    /// Returns the next read, unless the previous one is running or has left a result.
    fn next_call(&self, size: usize) -> Option<Call> {
        if size == 0 || !self.stream.is_idle() {
            return None;
        }

        let file = self.stream.file.clone();
        if self.stream.kind == FileKind::Fifo {
            return Some(Transfer::Read(size.min(CHUNK)).start(file, self.stream.threads.clone()));
        }

        let offset = self.offset;
        Some(Box::pin(self.stream.threads.run(move || {
            let mut bytes = vec![0; size.min(CHUNK)];
            let length =
                retry_on_intr(|| pread(&file, &mut bytes[..], offset)).map_err(|errno| failed(errno.into()))?;
            bytes.truncate(length);
            if length == 0 { Err(StreamError::Closed) } else { Ok(bytes.into()) }
        })))
    }
}

#[async_trait]
impl InputStream for Reader {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if let Some(call) = self.next_call(size) {
            self.stream.start(call);
        }

        let result = self.stream.take(size);
        match &result {
            Ok(bytes) => self.offset += bytes.len() as u64,
            // wasi-libc keeps the stream after the end of a file or an error, where `read` of Linux tries again.
            Err(_) if self.stream.kind == FileKind::Seekable => self.stream.result = Ok(Bytes::new()),
            Err(_) => {}
        }
        result
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.stream.wait().await;
        if let Some(call) = self.next_call(size) {
            self.stream.result = call.await;
        }
        self.read(size)
    }

    async fn cancel(&mut self) {
        // The writer of a FIFO may never send anything.
        if self.stream.kind == FileKind::Seekable {
            self.stream.wait().await;
        }
    }
}

#[async_trait]
impl Pollable for Reader {
    async fn ready(&mut self) {
        if let Some(call) = self.next_call(READ_AHEAD) {
            self.stream.start(call);
        }
        self.stream.wait().await;
    }
}

pub(super) struct Writer {
    stream: FileStream,
    /// Offset of the next write, or `None` if the stream appends.
    offset: Option<u64>,
    /// Offset of the last write.
    previous: Option<u64>,
    quota: Option<Arc<Quota>>,
}

impl Writer {
    pub(super) fn new(files: &Files, file: Arc<File>, offset: Option<u64>, quota: Option<Arc<Quota>>) -> Self {
        Self { stream: FileStream::new(files, file), offset, previous: offset, quota }
    }

    fn next_call(&mut self, bytes: Bytes) -> StreamResult<Call> {
        if self.check_write()? == 0 {
            return Err(StreamError::trap(NOT_PERMITTED));
        }

        let file = self.stream.file.clone();
        if self.stream.kind == FileKind::Fifo {
            return Ok(Transfer::Write(bytes).start(file, self.stream.threads.clone()));
        }

        let length = bytes.len() as u64;
        let quota = self.quota.clone().filter(|_| length > 0);
        let offset = self.offset;
        self.previous = offset;
        self.offset = offset.map(|offset| offset.saturating_add(length));

        Ok(Box::pin(self.stream.threads.run(move || {
            let written = match offset {
                _ if quota.is_some_and(|quota| !quota.charge_blocking(quota.growth(&file, offset, length))) => {
                    Err(Errno::NOSPC.into())
                }
                Some(offset) => file.write_all_at(&bytes, offset),
                None => append(&file, bytes),
            };
            written.map(|()| Bytes::new()).map_err(failed)
        })))
    }
}

#[async_trait]
impl OutputStream for Writer {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.next_call(bytes).map(|call| self.stream.start(call))
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.stream.wait().await;
        self.stream.result = self.next_call(bytes)?.await;
        self.flush()
    }

    fn flush(&mut self) -> StreamResult<()> {
        // As on Linux, a guest can repeat a failed write, for example after it has freed space.
        std::mem::replace(&mut self.stream.result, Ok(Bytes::new()))
            .map(drop)
            .inspect_err(|_| self.offset = self.previous)
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.flush()?;
        Ok(if self.stream.is_idle() { CHUNK } else { 0 })
    }

    async fn cancel(&mut self) {
        self.stream.wait().await;
    }
}

#[async_trait]
impl Pollable for Writer {
    async fn ready(&mut self) {
        self.stream.wait().await;
    }
}

/// Writes at the end of a file that was opened without `O_APPEND`.
fn append(mut file: &File, mut bytes: Bytes) -> io::Result<()> {
    while !bytes.is_empty() {
        match pwritev2(file, &[IoSlice::new(&bytes)], 0, ReadWriteFlags::APPEND) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            // Some devices and emulators do not support the flag.
            Err(Errno::NOSYS | Errno::NOTSUP) => {
                let flags = fcntl_getfl(file)?;
                fcntl_setfl(file, flags | OFlags::APPEND)?;
                let written = file.write_all(&bytes);
                fcntl_setfl(file, flags)?;
                return written;
            }
            written => bytes.advance(written?),
        }
    }
    Ok(())
}

pub(super) fn failed(error: io::Error) -> StreamError {
    StreamError::LastOperationFailed(error.into())
}
