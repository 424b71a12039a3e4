//! Adapters for the connections and bodies of `wasi:http`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use wasmtime_wasi_http::Error;

use crate::host::net::{Interface, Tuner};

/// A connection whose bytes and timeouts are reported to the pod's network.
pub(crate) struct Metered {
    stream: TcpStream,
    peer: SocketAddr,
    interface: Arc<Interface>,
    tuner: Tuner,
}

impl Metered {
    pub(crate) fn new(stream: TcpStream, peer: SocketAddr, interface: Arc<Interface>) -> Self {
        Self { stream, peer, interface, tuner: Tuner::default() }
    }

    /// Returns whether the peer has closed its side or reset the connection, even if its data has not been read yet.
    pub(crate) fn has_peer_closed(&self) -> bool {
        let mut sockets = [PollFd::new(&self.stream, PollFlags::RDHUP)];
        rustix::event::poll(&mut sockets, Some(&Timespec::default())) == Ok(1)
    }

    fn sent(&self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &result {
            Poll::Ready(Ok(bytes)) => self.interface.count_sent(*bytes),
            Poll::Ready(Err(error)) => self.interface.report_timeout(self.peer, error),
            Poll::Pending => self.tuner.on_send_blocked(&self.interface, self.stream.as_fd()),
        }
        result
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        match &result {
            Ok(()) => {
                let bytes = buffer.filled().len() - before;
                self.interface.count_received(bytes);
                self.tuner.on_received(&self.interface, self.stream.as_fd(), bytes);
            }
            Err(error) => self.interface.report_timeout(self.peer, error),
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Metered {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.sent(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.sent(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A received body that fails if its sender stalls.
pub(crate) struct IdleTimeout {
    body: Incoming,
    timeout: Duration,
    /// The timer of the current wait.
    timer: Option<Pin<Box<Sleep>>>,
}

impl IdleTimeout {
    pub(crate) fn new(body: Incoming, timeout: Duration) -> Self {
        Self { body, timeout, timer: None }
    }
}

impl Body for IdleTimeout {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Error::from)));
        }
        let timeout = self.timeout;
        ready!(self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout))).as_mut().poll(context));
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
