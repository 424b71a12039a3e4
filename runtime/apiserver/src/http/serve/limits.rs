//! The limits of a listener and of each of its clients.
//!
//! Over HTTP/1.1 the limits on connections also limit the requests. HTTP/2 needs limits of its own, in which watches
//! are counted separately, so that they never keep a client from making other requests.
//!
//! A container pays for what it uses, so only the limits for one client apply to it, and it cannot lock out another.

use std::net::IpAddr;
use std::sync::Arc;

use husk_util::payer::Payer;
use hyper::body::Incoming;
use hyper::{Method, Request};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::caller::{Caller, OVERLOADED, ResponseCharge, Work};
use super::refusals::Refusals;
use crate::http::route::{Route, route};
use crate::resource::Endpoint;
use crate::status::ApiError;

/// Maximum number of local connections. Further ones wait.
const MAX_LOCAL_CONNECTIONS: usize = 1024;

/// The limits of a listener. Each pair is the maximum for all clients together, and that for one client.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// Connections. Beyond the first number they wait, and beyond the second they are closed.
    connections: (usize, usize),
    /// Requests over HTTP/2 that are being handled or whose response is being sent. Each may buffer megabytes.
    requests: (usize, usize),
    /// Watches, followed logs and proxied responses over HTTP/2.
    watches: (usize, usize),
}

impl Sizes {
    /// The Unix socket and loopback TCP, which do not serve HTTP/2.
    pub(super) const LOCAL: Self =
        Self { connections: (MAX_LOCAL_CONNECTIONS, MAX_LOCAL_CONNECTIONS), requests: (0, 0), watches: (0, 0) };
    /// TLS for the network. Unauthenticated peers can neither exhaust a small node's memory nor lock out local clients.
    pub(super) const REMOTE: Self = Self { connections: (64, 16), requests: (64, 32), watches: (512, 256) };
    /// TLS for pods.
    pub(super) const PODS: Self = Self { connections: (256, 64), requests: (128, 32), watches: (512, 128) };
}

/// The kind of a request, by which it is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Request,
    Watch,
}

struct Pool {
    requests: Arc<Semaphore>,
    watches: Arc<Semaphore>,
}

impl Pool {
    fn new(requests: usize, watches: usize) -> Self {
        Self { requests: Arc::new(Semaphore::new(requests)), watches: Arc::new(Semaphore::new(watches)) }
    }

    fn take(&self, class: Class) -> Option<OwnedSemaphorePermit> {
        let semaphore = if class == Class::Watch { &self.watches } else { &self.requests };
        semaphore.clone().try_acquire_owned().ok()
    }
}

/// The state of a listener's limits.
pub(super) struct Limits {
    sizes: Sizes,
    pub(super) connections: Arc<Semaphore>,
    pool: Pool,
    refusals: Refusals,
    /// These have their own rate, so that neither kind of refusal hides the other.
    rejected_tokens: Refusals,
}

impl Limits {
    pub(super) fn new(sizes: Sizes) -> Arc<Self> {
        Arc::new(Self {
            sizes,
            connections: Arc::new(Semaphore::new(sizes.connections.0)),
            pool: Pool::new(sizes.requests.0, sizes.watches.0),
            refusals: Refusals::default(),
            rejected_tokens: Refusals::default(),
        })
    }

    /// Waits until the listener may accept a connection.
    pub(super) async fn connection(&self) -> Option<OwnedSemaphorePermit> {
        if self.connections.available_permits() == 0 {
            let limit = self.sizes.connections.0;
            self.refusals
                .log(None, &format!("the listener has {limit} connections; new ones wait until one is closed"));
        }
        self.connections.clone().acquire_owned().await.ok()
    }
}

/// The state of the limits for one container, or else for one IP address.
pub(in crate::http) struct Client {
    pub(in crate::http) address: IpAddr,
    pub(super) caller: Option<Arc<Caller>>,
    limits: Arc<Limits>,
    connections: Arc<Semaphore>,
    pool: Pool,
}

/// The right to handle a request.
pub(super) struct Permit {
    _own: OwnedSemaphorePermit,
    _shared: Option<OwnedSemaphorePermit>,
}

impl Client {
    pub(super) fn new(address: IpAddr, payer: Option<Arc<dyn Payer>>, limits: &Arc<Limits>) -> Arc<Self> {
        let Sizes { connections, requests, watches } = limits.sizes;
        Arc::new(Self {
            address,
            caller: payer.map(Caller::new),
            limits: limits.clone(),
            connections: Arc::new(Semaphore::new(connections.1)),
            pool: Pool::new(requests.1, watches.1),
        })
    }

    /// Returns the account of the client, if it is a container.
    pub(super) fn payer(&self) -> Option<&Arc<dyn Payer>> {
        self.caller.as_ref().map(|caller| &caller.payer)
    }

    /// Returns whether a connection with this source and payer is of this client.
    pub(super) fn is(&self, address: IpAddr, payer: Option<&Arc<dyn Payer>>) -> bool {
        let identity = |payer: &Arc<dyn Payer>| Arc::as_ptr(payer).addr();
        self.address == address && self.payer().map(identity) == payer.map(identity)
    }

    /// Waits until a container has memory for another response. Other clients get no charge.
    pub(super) async fn admit(&self, request: &mut Request<Incoming>) -> Result<Option<ResponseCharge>, ApiError> {
        let Some(caller) = &self.caller else { return Ok(None) };
        request.extensions_mut().insert(caller.clone());

        let endpoint = match route(request.uri().path()) {
            Some(Route::Objects(location)) if request.method() == Method::GET => Some(location.endpoint()),
            _ => None,
        };
        let work = match endpoint {
            None
            | Some(Endpoint::Log | Endpoint::Exec | Endpoint::Attach | Endpoint::PortForward | Endpoint::Proxy) => {
                Work::Other
            }
            Some(_) => Work::Read,
        };
        caller.admit(work).await.map(Some)
    }

    fn report_refusal(&self, cause: &str) {
        self.limits.refusals.log(Some(self.address), cause);
        if let Some(payer) = self.payer() {
            payer.warn(OVERLOADED, format_args!("the API server refuses this container: {cause}"));
        }
    }

    /// Logs that the token with this ID was rejected.
    pub(in crate::http) fn log_rejected_token(&self, id: &str, cause: &str) {
        self.limits.rejected_tokens.log(Some(self.address), &format!("token {id}: {cause}"));
    }

    /// Returns the right to keep a new connection, or logs why it must be closed.
    pub(super) fn connection(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.connections.clone().try_acquire_owned().ok();
        if permit.is_none() {
            let limit = self.limits.sizes.connections.1;
            self.report_refusal(&format!("its address has {limit} connections; close some, or use HTTP/2"));
        }
        permit
    }

    /// Returns the right to handle a request, or the error 429, after which clients retry.
    pub(super) fn request(&self, class: Class) -> Result<Permit, ApiError> {
        let (noun, (total, each)) = match class {
            Class::Request => ("requests in progress", self.limits.sizes.requests),
            Class::Watch => ("watches and followed logs", self.limits.sizes.watches),
        };
        let shared = self.caller.is_none().then(|| self.limits.pool.take(class));
        let cause = match (self.pool.take(class), shared) {
            (None, _) => format!("the client's address has {each} {noun}"),
            (_, Some(None)) => format!("the listener has {total} {noun}"),
            (Some(own), shared) => return Ok(Permit { _own: own, _shared: shared.flatten() }),
        };

        self.report_refusal(&cause);
        Err(too_many_requests(format!("{cause}; retry when one has ended")))
    }
}

/// Returns the error 429, after which clients retry.
pub(super) fn too_many_requests(message: String) -> ApiError {
    let mut error = ApiError::new(429, "TooManyRequests", message);
    error.details.insert("retryAfterSeconds".into(), 1.into());
    error
}
