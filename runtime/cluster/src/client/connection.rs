//! One HTTP/2 connection, and the detection of its silent death.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use husk_util::http_client::{Body, Executor, start_http2};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::header::AUTHORIZATION;
use hyper::{Request, Response};
use hyper_util::rt::TokioTimer;
use tokio::time::{Instant, timeout};

use super::MAX_WATCHES;
use super::dial::{Dialed, Dialer, HTTP_2, Peer};
use crate::kubeconfig::plugin;
use crate::{Credentials, Error};

/// Time without received data after which a ping is sent. It exceeds the usual lease intervals, so pings cost nothing
/// while leases are renewed.
const PING_INTERVAL: Duration = Duration::from_secs(45);
/// The interval on a metered link, where pings would cost more than a rarely renewed lease.
const METERED_PING_INTERVAL: Duration = Duration::from_secs(110);
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// Flow control windows, which limit the memory that unread responses occupy.
const STREAM_WINDOW: u32 = 128 << 10;
/// This window covers every watch, so that watches that wait for a full disk cannot block the lease.
const CONNECTION_WINDOW: u32 = (MAX_WATCHES as u32 + 16) * STREAM_WINDOW;
/// Time for which all requests may time out or get a server error before their connection is replaced.
const MAX_FAILING_TIME: Duration = Duration::from_secs(120);
/// The same time for timeouts, if there is another address to try.
const MAX_HANGING_TIME: Duration = Duration::from_secs(20);
/// A timeout grows to this many recent round trips, but no further than [`MAX_GROWN_TIMEOUT`].
const ROUND_TRIPS_PER_TIMEOUT: u32 = 4;
const MAX_GROWN_TIMEOUT: Duration = Duration::from_secs(45);

/// A connection to the API server.
pub(super) struct Connection {
    pub(super) credentials: Arc<Credentials>,
    pub(super) peer: Peer,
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
    has_responded: AtomicBool,
    /// Whether the server has sent protobuf that cannot be decoded, as a newer version may.
    pub(super) needs_json: AtomicBool,
    /// The longest recent round trip. It halves with each shorter one.
    round_trip: Mutex<Duration>,
    /// The time of the first failed request since the last one that the server handled.
    failing_since: Mutex<Option<Instant>>,
}

impl Connection {
    pub(super) async fn open(credentials: Arc<Credentials>, number: u64, step_timeout: Duration) -> io::Result<Self> {
        let effective = plugin::resolve(&credentials).await.map_err(io::Error::other)?;
        let dialer = Dialer::new(&effective, HTTP_2, step_timeout)?;
        let Dialed { stream, peer, round_trip } = dialer.dial(effective.servers()).await?;
        let (transport, _) = stream.get_ref();
        let local_address = transport.local_address;
        let reads = Arc::clone(&transport.reads);
        let close = Arc::clone(&transport.close);

        let ping_interval = if credentials.uplink.is_metered() { METERED_PING_INTERVAL } else { PING_INTERVAL };
        let mut builder = Builder::new(Executor::default());
        builder.timer(TokioTimer::new()).keep_alive_interval(ping_interval).keep_alive_timeout(PING_TIMEOUT);
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (sender, driver) = start_http2(builder, Box::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(driver);
        Ok(Self {
            credentials,
            peer,
            local_address,
            number,
            token: Mutex::new(effective.token),
            sender,
            close,
            reads,
            is_aborted: AtomicBool::new(false),
            has_responded: AtomicBool::new(false),
            needs_json: AtomicBool::new(false),
            round_trip: Mutex::new(round_trip),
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
        if !self.has_responded.swap(true, Ordering::Relaxed) {
            self.peer.record_success();
        }
    }

    /// Returns whether the server has handled a request on this connection.
    pub(super) fn has_responded(&self) -> bool {
        self.has_responded.load(Ordering::Relaxed)
    }

    /// Records the time from a request to its response.
    pub(super) fn record_round_trip(&self, time: Duration) {
        let mut known = self.round_trip.lock().unwrap_or_else(PoisonError::into_inner);
        *known = time.max(*known / 2);
    }

    /// Records an interrupted request. A server that closes each connection after the handshake must not hide the next.
    pub(super) fn record_interruption(&self) {
        if !self.has_responded() && !self.is_aborted.load(Ordering::Relaxed) {
            self.peer.record_failure();
        }
    }

    /// Records a request without a response.
    pub(super) fn record_timeout(&self) {
        self.fail_after(if self.peer.has_alternative { MAX_HANGING_TIME } else { MAX_FAILING_TIME });
    }

    /// Records a server error.
    pub(super) fn record_failure(&self) {
        self.fail_after(MAX_FAILING_TIME);
    }

    /// Closes a connection that has had only timeouts and server errors for `limit`.
    ///
    /// A broken server may still answer pings, while a load balancer sends new connections to a working one.
    fn fail_after(&self, limit: Duration) {
        // A client that makes one request and is then dropped never reaches the limit.
        self.record_interruption();

        let since = *self.failing_since.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(Instant::now);
        if since.elapsed() >= limit {
            self.peer.record_failure();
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
        let request = Request::get(format!("{}{path}", self.peer.server));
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
    /// Reconnecting to an overloaded server would add to its load. The limit grows on a link with a long queue.
    pub(super) async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let round_trip = *self.round_trip.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = limit.max((ROUND_TRIPS_PER_TIMEOUT * round_trip).min(MAX_GROWN_TIMEOUT));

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
            // A server that has worked is dialled first again, because the likelier cause is the link or a NAT.
            self.record_interruption();
            self.abort();
        }
        output
    }
}
