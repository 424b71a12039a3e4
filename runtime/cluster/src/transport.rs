//! The byte stream below TLS.

use std::io;
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use husk_util::http_client::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A stream to the API server that can be observed and closed while HTTP/2 owns it.
pub struct Transport {
    stream: Box<dyn Stream + Sync>,
    pub(crate) local_address: IpAddr,
    /// The number of completed reads. They are counted below TLS, because one record can take seconds on a slow link.
    pub(crate) reads: Arc<AtomicUsize>,
    pub(crate) close: Arc<dyn Fn() + Send + Sync>,
}

impl Transport {
    /// Wraps a stream. Calling `close` must end its reads and writes.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static,
        local_address: IpAddr,
        close: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self { stream: Box::new(stream), local_address, reads: Arc::default(), close: Arc::new(close) }
    }

    pub(crate) fn from_tcp(stream: TcpStream) -> io::Result<Self> {
        let socket = std::net::TcpStream::from(stream.as_fd().try_clone_to_owned()?);
        // The shutdown fails if the peer has reset the connection already.
        Ok(Self::new(stream, socket.local_addr()?.ip(), move || drop(socket.shutdown(Shutdown::Both))))
    }
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.reads.fetch_add(usize::from(polled.is_ready()), Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
