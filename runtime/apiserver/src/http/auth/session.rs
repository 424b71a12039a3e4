//! Ends watches, followed logs and `exec` sessions when their token expires or is revoked.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::access::token_file::TokenUse;
use crate::http::respond::{Payload, Response};

/// Minimum interval between two checks of a stream's token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The token on which an HTTP/2 stream or a connection's current response depends, and the time of its last check.
#[derive(Clone, Default)]
pub(crate) struct Session(Arc<Mutex<Option<(TokenUse, Instant)>>>);

impl Session {
    /// Makes the connection depend on the token of a response, if that response is a stream or an upgrade.
    pub(crate) fn follow(&self, response: &mut Response) {
        let is_long =
            response.status() == StatusCode::SWITCHING_PROTOCOLS || matches!(response.body(), Payload::Stream(_));
        let token = response.extensions_mut().remove::<TokenUse>().filter(|_| is_long);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = token.map(|token| (token, Instant::now()));
    }

    /// Wraps a connection, so that its reads and writes fail once the token is invalid. This needs no timer: a silent
    /// connection stays open until it would next carry data.
    pub(crate) fn guard<S>(&self, stream: S) -> Guarded<S> {
        Guarded { stream, session: self.clone() }
    }

    /// Fails if the token has expired or was revoked.
    pub(crate) fn check(&self) -> io::Result<()> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, checked_at)) = &mut *current
            && checked_at.elapsed() >= CHECK_INTERVAL
        {
            if !token.is_still_valid() {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the token has expired or was revoked"));
            }
            *checked_at = Instant::now();
        }
        Ok(())
    }
}

/// A connection that a [`Session`] guards.
pub(crate) struct Guarded<S> {
    stream: S,
    session: Session,
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.session.check()?;
        Pin::new(&mut self.stream).poll_read(context, out)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.session.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.session.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
