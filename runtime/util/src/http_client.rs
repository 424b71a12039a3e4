//! The client side of HTTP connections.
//!
//! hyper is compiled again for each type of stream, body and executor. All three are erased here, so that the executable
//! contains each protocol once.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A future that performs the I/O of a connection. Its error is also reported to the pending requests.
pub type Driver = BoxFuture<hyper::Result<()>>;

/// The body of a request. The default is empty.
pub type Body = UnsyncBoxBody<Bytes, BodyError>;

/// The error of a [`Body`]. hyper reports the original error as the source of its own.
///
/// With a bare box, rustc cannot prove that the futures of a connection are `Send`.
#[derive(Debug)]
pub struct BodyError(Box<dyn Error + Send + Sync>);

impl From<BodyError> for Box<dyn Error + Send + Sync> {
    fn from(error: BodyError) -> Self {
        error.0
    }
}

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The spawner of the additional tasks of an HTTP/2 connection. The default detaches them.
#[derive(Clone)]
pub struct Executor(Arc<dyn Fn(BoxFuture<()>) + Send + Sync>);

impl Executor {
    /// Returns an executor that passes each task to `spawn`.
    pub fn new(spawn: impl Fn(BoxFuture<()>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(spawn))
    }
}

impl Default for Executor {
    fn default() -> Self {
        Self::new(|task| drop(tokio::spawn(task)))
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        (self.0)(Box::pin(task));
    }
}

/// Erases the type of a body.
pub fn erase<B>(body: B) -> Body
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Error + Send + Sync,
{
    body.map_err(|error| BodyError(Box::new(error))).boxed_unsync()
}

/// Returns a body of known length.
pub fn full(bytes: Bytes) -> Body {
    erase(Full::new(bytes))
}

/// Starts HTTP/1.1, with support for upgrades.
pub fn start_http1(
    builder: http1::Builder,
    stream: Box<dyn Stream>,
) -> BoxFuture<hyper::Result<(http1::SendRequest<Body>, Driver)>> {
    Box::pin(async move {
        let (sender, connection) = builder.handshake::<_, Body>(TokioIo::new(stream)).await?;
        let driver: Driver = Box::pin(connection.with_upgrades());
        Ok((sender, driver))
    })
}

/// Starts HTTP/2.
pub fn start_http2(
    builder: http2::Builder<Executor>,
    stream: Box<dyn Stream>,
) -> BoxFuture<hyper::Result<(http2::SendRequest<Body>, Driver)>> {
    Box::pin(async move {
        let (sender, connection) = builder.handshake::<_, Body>(TokioIo::new(stream)).await?;
        let driver: Driver = Box::pin(connection);
        Ok((sender, driver))
    })
}
