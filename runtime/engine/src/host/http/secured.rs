//! The connection of a request to a TLS destination, which reports a late rejection of the client certificate.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use husk_util::http_client::Stream;
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf};

use crate::host::net::tls::Secured;

impl Secured<Box<dyn Stream>> {
    /// Reports a failed write. The server's alert with the cause may be unread.
    fn report_write(&mut self, context: &mut Context<'_>, error: &io::Error) {
        match Pin::new(&mut self.stream).poll_fill_buf(context) {
            Poll::Ready(Ok(_)) => {}
            Poll::Ready(Err(cause)) => self.reporter.report_read(&cause),
            Poll::Pending => self.reporter.report_read(error),
        }
    }
}

impl AsyncRead for Secured<Box<dyn Stream>> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        match &result {
            Ok(()) => self.reporter.allow_close(),
            Err(error) => self.reporter.report_read(error),
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Secured<Box<dyn Stream>> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        Poll::Ready(result.inspect_err(|error| self.report_write(context, error)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_flush(context));
        Poll::Ready(result.inspect_err(|error| self.report_write(context, error)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
