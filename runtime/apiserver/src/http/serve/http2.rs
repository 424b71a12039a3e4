//! HTTP/2 on the TLS listeners. Clients open a separate HTTP/1.1 connection for an upgrade, such as that of `exec`.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use husk_util::payer::paid_by;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::CONNECTION;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::limits::{Class, Client, Permit};
use super::outgoing::Outgoing;
use super::{IDLE_TIMEOUT, MAX_HEAD, Stream};
use crate::http::api::Api;
use crate::http::auth::session::Session;
use crate::http::credentials::Credentials;
use crate::http::proxy::FromPod;
use crate::http::query::Query;
use crate::http::respond::{self, Payload};

/// Maximum number of streams on one connection. Clients open another connection for more.
const MAX_STREAMS: u32 = 100;
/// Maximum number of received bytes that a connection buffers.
const RECEIVE_WINDOW: u32 = 256 << 10;
/// Maximum number of bytes that a stream buffers for sending, besides one frame.
const SEND_BUFFER: usize = 16 << 10;
/// Time for which a closing connection without requests can still deliver its last responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The state that the requests of a connection share.
struct Connection {
    api: Api,
    credentials: Arc<Credentials>,
    client: Arc<Client>,
    /// The number of leases.
    open: watch::Sender<usize>,
    /// Notified by a response that closes the connection.
    closing: Notify,
}

/// A request's share of the limits, which it holds until its response is sent.
pub(super) struct Lease {
    connection: Arc<Connection>,
    /// The token on which a streamed response depends.
    pub(super) session: Session,
    _permit: Permit,
}

impl Lease {
    fn new(connection: &Arc<Connection>, class: Class) -> Result<Self, crate::status::ApiError> {
        let permit = connection.client.request(class)?;
        connection.open.send_modify(|open| *open += 1);
        Ok(Self { connection: connection.clone(), session: Session::default(), _permit: permit })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.connection.open.send_modify(|open| *open -= 1);
    }
}

/// Serves a connection until the client closes it, or until it has had no requests for a while.
pub(super) async fn serve(api: Api, stream: Box<dyn Stream>, credentials: Arc<Credentials>, client: Arc<Client>) {
    let connection =
        Arc::new(Connection { api, credentials, client, open: watch::Sender::new(0), closing: Notify::new() });
    let service = service_fn(|request| {
        let connection = connection.clone();
        let payer = connection.client.payer().cloned();
        paid_by(payer, Box::pin(async move { Ok::<_, Infallible>(connection.handle(request).await) }))
    });
    let served = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD as u32)
        .initial_connection_window_size(RECEIVE_WINDOW)
        .initial_stream_window_size(RECEIVE_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .serve_connection(TokioIo::new(stream), service);
    let mut served = pin!(served);

    let should_close = async {
        tokio::select! {
            () = connection.api.ended() => {}
            () = connection.closing.notified() => {}
            () = connection.idle_for(IDLE_TIMEOUT) => {}
        }
    };
    let result = tokio::select! {
        result = served.as_mut() => result,
        () = should_close => {
            served.as_mut().graceful_shutdown();
            // A peer can ignore the shutdown, and keep sending requests that are rejected.
            let drained = async {
                let _ = connection.open.subscribe().wait_for(|open| *open == 0).await;
                tokio::time::sleep(CLOSE_TIMEOUT).await;
            };
            tokio::select! {
                result = served => result,
                () = drained => Ok(()),
            }
        }
    };

    if let Err(error) = result {
        tracing::debug!(%error, "connection ended with an error");
    }
}

impl Connection {
    async fn handle(self: Arc<Self>, mut request: Request<Incoming>) -> hyper::Response<Outgoing> {
        let refuse = |error| Outgoing::wrap(respond::error(&error), None, None);
        let mut lease = match Lease::new(&self, Class::Request) {
            Ok(lease) => lease,
            Err(error) => return refuse(error),
        };
        let charge = match self.client.admit(&mut request).await {
            Ok(charge) => charge,
            Err(error) => return refuse(error),
        };

        let mut response = self.api.handle_guarded(Some((&self.client, &self.credentials)), &mut request).await;
        crate::http::compression::compress(request.headers(), &mut response);

        if response.headers_mut().remove(CONNECTION).is_some() {
            // The client is not authenticated, so it must not hold a lease by reading slowly.
            self.closing.notify_one();
            return Outgoing::wrap(response, None, charge);
        }

        let query = Query::parse(request.uri().query().unwrap_or_default());
        let is_stream = matches!(response.body(), Payload::Stream(_));
        if is_stream && response.extensions().get::<FromPod>().is_some() {
            // The pod has handled the request, so a refusal would make the client repeat a write.
            lease = Lease::new(&self, Class::Watch).unwrap_or(lease);
        } else if is_stream && (query.flag("watch") || query.flag("follow")) {
            lease = match Lease::new(&self, Class::Watch) {
                Ok(lease) => lease,
                Err(error) => return refuse(error),
            };
        }
        lease.session.follow(&mut response);
        Outgoing::wrap(response, Some(lease), charge)
    }

    /// Resolves once there has been no request for `duration`.
    async fn idle_for(&self, duration: Duration) {
        let mut open = self.open.subscribe();
        loop {
            let _ = open.wait_for(|open| *open == 0).await;
            if timeout(duration, open.changed()).await.is_err() {
                return;
            }
        }
    }
}
