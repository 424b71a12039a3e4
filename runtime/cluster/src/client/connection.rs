//! One HTTP/2 connection, and the detection of its silent death.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use husk_util::internal::http_client::{Body, Executor, start_http2};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::header::AUTHORIZATION;
use hyper::{Request, Response};
use hyper_util::rt::TokioTimer;
use tokio::time::{Instant, timeout};

use super::MAX_WATCHES;
use crate::kubeconfig::plugin;
use crate::{Credentials, Error};

/// Time without received data after which a ping is sent. It exceeds the usual lease intervals, so pings cost nothing
/// while leases are renewed.
const PING_INTERVAL: Duration = Duration::from_secs(45);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Flow control windows, which limit the memory that unread responses occupy.
const STREAM_WINDOW: u32 = 128 << 10;
/// This window covers every watch, so that watches that wait for a full disk cannot block the lease.
const CONNECTION_WINDOW: u32 = (MAX_WATCHES as u32 + 16) * STREAM_WINDOW;
/// Time for which all requests may time out or get a server error before their connection is replaced.
const MAX_FAILING_TIME: Duration = Duration::from_secs(120);

/// A connection to the API server.
pub(super) struct Connection {
    pub(super) credentials: Arc<Credentials>,
    pub(super) local_address: IpAddr,
    /// The position of this connection among those of its client.
    pub(super) number: u64,
    /// The bearer token, which a plugin may replace.
    token: Mutex<Option<String>>,
    sender: SendRequest<Body>,
    /// Closes the transport, which ends all streams at once.
    close: Arc<dyn Fn() + Send + Sync>,
    reads: Arc<AtomicUsize>,
    is_aborted: AtomicBool,
    /// The time of the first failed request since the last one that the server handled.
    failing_since: Mutex<Option<Instant>>,
}

impl Connection {
    pub(super) async fn open(credentials: Arc<Credentials>, number: u64) -> io::Result<Self> {
        let effective = plugin::resolve(&credentials).await.map_err(io::Error::other)?;
        let stream = super::dial::dial(&effective).await?;
        let (transport, _) = stream.get_ref();
        let local_address = transport.local_address;
        let reads = Arc::clone(&transport.reads);
        let close = Arc::clone(&transport.close);

        let mut builder = Builder::new(Executor::default());
        builder.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (sender, driver) = start_http2(builder, Box::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(driver);
        Ok(Self {
            credentials,
            local_address,
            number,
            token: Mutex::new(effective.token),
            sender,
            close,
            reads,
            is_aborted: AtomicBool::new(false),
            failing_since: Mutex::default(),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed() || self.is_aborted.load(Ordering::Relaxed)
    }

    /// Closes the connection, and makes its requests and watches fail.
    pub(super) fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        (self.close)();
    }

    /// Records that the server has handled a request.
    pub(super) fn record_success(&self) {
        *self.failing_since.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Records a timeout or a server error, and closes a connection that has had nothing else for too long.
    ///
    /// A broken server may still answer pings, while a load balancer sends new connections to a working one.
    pub(super) fn record_failure(&self) {
        let since = *self.failing_since.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(Instant::now);
        if since.elapsed() >= MAX_FAILING_TIME {
            self.abort();
        }
    }

    /// Replaces the token of a plugin if it has expired.
    pub(super) async fn refresh_token(&self) -> Result<(), Error> {
        if self.credentials.plugin.is_some() {
            let token = plugin::resolve(&self.credentials).await?.token;
            *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
        }
        Ok(())
    }

    /// Starts a request with the credentials. The server closes a connection that carries an anonymous request.
    pub(super) fn request(&self, path: &str) -> hyper::http::request::Builder {
        let request = Request::get(format!("{}{path}", self.credentials.server));
        match &*self.token.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
            None => request,
        }
    }

    pub(super) fn send(
        &self,
        request: Request<Body>,
    ) -> impl Future<Output = hyper::Result<Response<Incoming>>> + Send + use<> {
        let mut sender = self.sender.clone();
        async move { sender.send_request(request).await }
    }

    /// Waits for `future` for at most `limit`, and aborts the connection if nothing at all was received in that time.
    ///
    /// Half-way, a request that the server answers without queueing tells an overloaded server from a dead link.
    /// Reconnecting to an overloaded server would add to its load.
    pub(super) async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        if let Ok(output) = timeout(limit / 2, &mut future).await {
            return Some(output);
        }
        let reads = self.reads.load(Ordering::Relaxed);
        let probe = async {
            if let Ok(request) = self.request("/livez/ping").body(Body::default()) {
                let _ = self.send(request).await;
            }
            std::future::pending::<()>().await;
        };
        let output = tokio::select! {
            output = timeout(limit / 2, future) => output.ok(),
            () = probe => None,
        };
        if output.is_none() && self.reads.load(Ordering::Relaxed) == reads {
            self.abort();
        }
        output
    }
}
