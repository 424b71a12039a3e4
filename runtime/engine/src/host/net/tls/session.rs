//! The record layer of a guest's socket. It runs inside the guest's reads and writes, so an open connection has no task.

use std::io::{self, BufRead as _, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::rustls::ClientConnection;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use super::{Reporter, Secured};
use crate::limits::account::Charge;

/// Maximum payload of a record, in bytes.
const RECORD: usize = 16 << 10;
/// Maximum number of reads from the kernel in one call, so that records without data cannot occupy a thread.
const MAX_READS: usize = 64;

/// An established TLS connection.
#[derive(Debug)]
pub(crate) struct Session {
    shared: Arc<Shared>,
    threads: Handle,
    /// Set when the output is closed. Holds the task that sends `close_notify` if the kernel had no room for it.
    closing: OnceLock<Option<AbortOnDropJoinHandle<()>>>,
}

#[derive(Debug)]
struct Shared {
    stream: Arc<TcpStream>,
    state: Mutex<State>,
    _charge: Charge,
}

#[derive(Debug)]
struct State {
    tls: ClientConnection,
    reporter: Reporter,
    /// The error that ended the input. The guest receives it after the remaining data.
    error: Option<Errno>,
}

impl Session {
    pub(super) fn new(secured: Secured<TcpStream>, threads: Handle) -> Self {
        let Secured { stream, reporter, _charge } = secured;
        let (stream, tls) = stream.into_inner();
        let state = Mutex::new(State { tls, reporter, error: None });
        Self {
            shared: Arc::new(Shared { stream: Arc::new(stream), state, _charge }),
            threads,
            closing: OnceLock::new(),
        }
    }

    pub(crate) fn stream(&self) -> &Arc<TcpStream> {
        &self.shared.stream
    }

    /// Appends at most `size` bytes. Success without any means that the server has sent `close_notify`.
    pub(crate) fn receive(&self, bytes: &mut Vec<u8>, size: usize) -> io::Result<()> {
        self.shared.decrypt()?;

        let State { tls, reporter, error } = &mut *self.shared.state();
        let chunk = tls.reader().into_first_chunk().map_err(|_| error.unwrap_or(Errno::AGAIN))?;
        let length = chunk.len().min(size);
        bytes.extend_from_slice(&chunk[..length]);
        tls.reader().consume(length);
        reporter.allow_close();
        Ok(())
    }

    /// Waits for data or the end of the input. A partial record or a session ticket does not count.
    pub(crate) async fn readable(&self) {
        self.shared.readable().await;
    }

    /// Encrypts and sends `bytes`. After `WouldBlock` the call must be repeated, even if `bytes` is empty.
    pub(crate) fn send(&self, bytes: &mut Bytes) -> io::Result<()> {
        let mut state = self.shared.state();
        loop {
            state.flush(self.stream())?;
            if bytes.is_empty() {
                return Ok(());
            }

            match state.tls.writer().write(&bytes[..bytes.len().min(RECORD)])? {
                0 => return Err(Errno::PIPE.into()),
                length => bytes.advance(length),
            }
        }
    }

    /// Sends `close_notify` and FIN.
    pub(crate) fn close_output(&self) {
        self.closing.get_or_init(|| {
            let shared = self.shared.clone();
            let is_blocked = shared.try_close().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
            is_blocked.then(|| self.threads.spawn(async move { shared.close().await }).into())
        });
    }

    /// Closes the connection. With a permit, the socket stays open until the server responds or `timeout` passes.
    ///
    /// A guest that only writes has not read the server's session tickets or its rejection. Closing at once would lose
    /// the event, and the kernel would reset the connection and discard the unsent data.
    pub(crate) fn close(self, permit: Option<OwnedSemaphorePermit>, timeout: Duration) {
        let Self { shared, threads, .. } = self;

        // The task repeats both steps if they would block.
        let _ = shared.state().decrypt(&shared.stream);
        let _ = shared.try_close();

        let Some(permit) = permit else { return };
        threads.spawn(async move {
            let _permit = permit;
            let closing = async {
                shared.close().await;
                shared.readable().await;
            };
            let _ = tokio::time::timeout(timeout, closing).await;
        });
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`State::decrypt`], and keeps the socket's readiness flag current.
    fn decrypt(&self) -> io::Result<()> {
        let mut state = self.state();
        if state.needs_input() {
            self.stream.try_io(Interest::READABLE, || state.decrypt(&self.stream))
        } else {
            Ok(())
        }
    }

    async fn readable(&self) {
        while self.decrypt().is_err() && self.stream.readable().await.is_ok() {}
    }

    fn try_close(&self) -> io::Result<()> {
        let mut state = self.state();
        state.reporter.allow_close();
        state.tls.send_close_notify();
        state.flush(&self.stream)?;
        Ok(rustix::net::shutdown(&self.stream, Shutdown::Write)?)
    }

    async fn close(&self) {
        // This fails only if the connection is already gone.
        let _ = self.stream.async_io(Interest::WRITABLE, || self.try_close()).await;
    }
}

impl State {
    fn needs_input(&self) -> bool {
        self.error.is_none() && self.tls.wants_read()
    }

    /// Processes records until there is data or the input has ended. The only error is `WouldBlock`.
    fn decrypt(&mut self, stream: &TcpStream) -> io::Result<()> {
        for _ in 0..MAX_READS {
            if !self.needs_input() {
                break;
            }

            match self.read_records(stream) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                Err(error) => {
                    self.reporter.report_read(&error);
                    self.error = Some(Errno::from_io_error(&error).unwrap_or(Errno::CONNRESET));
                }
            }
        }
        Ok(())
    }

    fn read_records(&mut self, stream: &TcpStream) -> io::Result<()> {
        // Anyone on the path can forge a FIN, so the guest must not take it for the end of the data.
        if self.tls.read_tls(&mut Socket(stream))? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        self.tls.process_new_packets().map(drop).map_err(|error| {
            // Send the alert if the kernel has room, and make further writes fail.
            let _ = self.tls.write_tls(&mut Socket(stream));
            let _ = rustix::net::shutdown(stream, Shutdown::Both);
            io::Error::other(error)
        })
    }

    /// Passes the encrypted records to the kernel.
    fn flush(&mut self, stream: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            if let Err(error) = self.tls.write_tls(&mut Socket(stream)) {
                if error.kind() != io::ErrorKind::WouldBlock {
                    // The server's alert with the cause may be unread.
                    let _ = self.decrypt(stream);
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Non-blocking access to the kernel socket, regardless of its readiness flags.
struct Socket<'a>(&'a TcpStream);

impl io::Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::net::recv(self.0, buffer, RecvFlags::empty())?.0)
    }
}

impl io::Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::net::send(self.0, bytes, SendFlags::NOSIGNAL)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
