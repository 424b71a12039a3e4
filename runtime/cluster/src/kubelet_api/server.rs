//! One connection to the kubelet API, from the TLS handshake to its end.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::{Api, ApiError, KubeletAccess, serve_kubelet};
use husk_util::http_client::Stream;
use hyper::{HeaderMap, Method};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::{self};

use super::KubeletApiConfig;
use super::access::{Access, Refusal};
use super::linger::{Lingering, Slot};
use crate::Client;
use crate::inbound::pending::{PendingConnections, Ticket};
use crate::inbound::throttle::Throttle;
use crate::inbound::tls::{self, ServingCertificate};

/// Maximum number of connections without an authorized request.
const MAX_PENDING: usize = 64;
/// Maximum number of other connections, including upgraded ones.
const MAX_AUTHORIZED: usize = 128;
/// Minimum time between two warnings about refused callers, so that callers cannot flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all connections share.
pub(crate) struct Server {
    api: Api,
    is_visible: fn(&Value) -> bool,
    tls: TlsAcceptor,
    access: Access,
    pending: PendingConnections,
    authorized: Arc<Semaphore>,
    warnings: Throttle,
    /// Ends all connections when it is dropped, including upgraded ones, which run in tasks of their own.
    lifetime: watch::Sender<()>,
}

impl Server {
    pub(super) fn new(
        config: &KubeletApiConfig,
        client: &Client,
        api: &Api,
        certificate: Arc<ServingCertificate>,
    ) -> Result<Arc<Self>, String> {
        // Report an unusable file now, and not only when the first caller is refused.
        config.client_ca_file.as_deref().map(tls::read_authorities).transpose()?;
        Ok(Arc::new(Self {
            api: api.clone(),
            is_visible: config.is_visible,
            tls: tls::acceptor(certificate, b"http/1.1")?,
            access: Access::new(config, client),
            pending: PendingConnections::new(MAX_PENDING),
            authorized: Arc::new(Semaphore::new(MAX_AUTHORIZED)),
            warnings: Throttle::new(WARNING_INTERVAL),
            lifetime: watch::Sender::new(()),
        }))
    }

    /// Admits a new connection from an address.
    pub(crate) fn admit(&self, from: IpAddr) -> Ticket {
        self.pending.admit(from)
    }

    /// Serves a connection until it ends or is upgraded.
    pub(crate) async fn serve(self: Arc<Self>, stream: Box<dyn Stream>, mut ticket: Ticket) {
        let (from, slot, authorized) = (ticket.from, Slot::default(), Arc::new(Notify::new()));
        let mut session = pin!(async {
            let (stream, close_unauthorized) = Lingering::new(stream, slot.clone(), self.lifetime.subscribe());
            match self.tls.accept(stream).await {
                Ok(stream) => {
                    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
                    let caller = Caller { server: self.clone(), from, chain, slot, authorized: authorized.clone() };
                    serve_kubelet(self.api.clone(), stream, Arc::new(caller)).await;
                }
                Err(error) => self.handshake_failed(from, &error),
            }
            close_unauthorized.await;
        });
        tokio::select! {
            biased;
            () = &mut session => return,
            () = authorized.notified() => {}
            () = ticket.revoked() => return,
        }
        drop(ticket);
        session.await;
    }

    fn handshake_failed(&self, from: IpAddr, error: &io::Error) {
        if let Some(message) = tls::rejected_client(error) {
            self.warn(from, &message);
        } else if let Some(rustls::Error::AlertReceived(_)) = error.get_ref().and_then(|error| error.downcast_ref()) {
            let remedy =
                "if the caller verifies the node's certificate, set serverTLSBootstrap and approve the request";
            self.warn(from, &format!("TLS handshake failed: {error}; {remedy}"));
        } else {
            tracing::debug!(%from, %error, "TLS handshake failed");
        }
    }

    fn warn(&self, from: IpAddr, message: &str) {
        if self.warnings.allow() {
            tracing::warn!(%from, "a call to the kubelet API failed: {message}");
        }
    }
}

/// The peer of one connection.
struct Caller {
    server: Arc<Server>,
    from: IpAddr,
    /// The client's certificates, which are not verified yet.
    chain: Vec<CertificateDer<'static>>,
    slot: Slot,
    /// Notified when the slot is filled.
    authorized: Arc<Notify>,
}

#[async_trait]
impl KubeletAccess for Caller {
    async fn authorize(&self, method: &Method, path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
        if let Err(Refusal { error, advice }) = self.server.access.check(&self.chain, method, path, headers).await {
            if let Some(advice) = advice {
                self.server.warn(self.from, &advice);
            }
            return Err(error);
        }
        if self.slot.get().is_none() {
            let permit = self.server.authorized.clone().try_acquire_owned().map_err(|_| {
                let message =
                    format!("the node has reached its limit of {MAX_AUTHORIZED} connections; close some and retry");
                ApiError::new(429, "TooManyRequests", message)
            })?;
            self.slot.get_or_init(|| permit);
            self.authorized.notify_one();
        }
        Ok(())
    }

    fn is_visible(&self, pod: &Value) -> bool {
        (self.server.is_visible)(pod)
    }
}
