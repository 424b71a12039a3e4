//! A device's tunnel to a relay. See [`protocol`] for the messages.

mod dial;

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use husk_util::http_client::Body;
use husk_util::idle;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::dial::{Failure, Sender, Tunnel};
use super::server::Server;
use super::{FailureLog, Publish};
use crate::backoff::pause;
use crate::relay::protocol::{self, Notice};
use crate::{Backoff, Client, KubeletApiConfig};

const FIRST_DELAY: Duration = Duration::from_secs(1);
/// Maximum delay while the relay is unreachable, when an attempt costs few bytes.
const MAX_UNREACHABLE_DELAY: Duration = Duration::from_secs(30);
/// Maximum delay while tunnels are refused or end early, when each attempt costs a TLS handshake.
const MAX_REFUSED_DELAY: Duration = Duration::from_secs(300);
/// Time after which a tunnel counts as working, so that the delays start again from the first.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Keeps a tunnel to `relay` open and passes its connections to `server`. Never returns.
pub(crate) async fn run(
    relay: &str,
    config: &KubeletApiConfig,
    client: &Client,
    server: &Arc<Server>,
    publish: Publish<'_>,
) {
    let Ok(address) = crate::Server::parse(relay) else {
        tracing::error!("--relay: {relay:?} is not a valid address; write it as HOST:PORT");
        return idle(std::future::pending()).await;
    };
    let mut credentials = client.credentials();
    let mut unreachable = Backoff::new(FIRST_DELAY, MAX_UNREACHABLE_DELAY);
    let mut refused = Backoff::new(FIRST_DELAY, MAX_REFUSED_DELAY);
    let mut failures = FailureLog::default();
    loop {
        credentials.mark_unchanged();
        let failure = match dial::open(&address, config, client).await {
            Ok(tunnel) => {
                tracing::info!(relay, port = tunnel.endpoint.port, "connected to the relay");
                publish(tunnel.endpoint);
                let opened = Instant::now();
                let cause = serve(tunnel, server).await;
                if opened.elapsed() >= STABLE_AFTER {
                    refused.reset();
                }
                unreachable.reset();
                failures = FailureLog::default();
                Failure::Refused(format!("the tunnel ended: {cause}"))
            }
            Err(failure) => failure,
        };
        let (message, delay) = match failure {
            Failure::Unreachable(message) => (message, unreachable.next_delay()),
            Failure::Refused(message) => (message, refused.next_delay()),
        };
        failures.report(format!("relay {relay}: {message}"));
        tokio::select! {
            () = pause(delay) => {}
            // A new certificate may be the remedy.
            Ok(()) = credentials.changed() => {}
        }
    }
}

/// Accepts the connections that the relay announces. Returns the cause of the tunnel's end.
async fn serve(Tunnel { sender, mut notices, .. }: Tunnel, server: &Arc<Server>) -> String {
    let (mut connections, mut text) = (JoinSet::new(), Vec::new());
    loop {
        // Pings end this wait if the connection is dead.
        match idle(notices.frame()).await {
            Some(Ok(frame)) => text.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Some(Err(error)) => return dial::describe(&error),
            None => return "the relay closed it".into(),
        }
        while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
            while connections.try_join_next().is_some() {}
            // Later versions may send other kinds of lines.
            if let Some(notice) = Notice::parse(&text[..end]) {
                connections.spawn(accept(sender.clone(), notice, server.clone()));
            }
            text.drain(..=end);
        }
        if text.len() > Notice::MAX_LENGTH {
            return "the relay sent a malformed announcement".into();
        }
    }
}

async fn accept(mut sender: Sender, notice: Notice, server: Arc<Server>) {
    let mut ticket = server.admit(notice.from);
    let connect = async move {
        // `CONNECT` requires an authority, which the relay ignores.
        let request = Request::connect("relay:443").header(protocol::CONNECTION_ID, notice.id);
        let response = sender.send_request(request.body(Body::default()).ok()?).await.ok()?;
        hyper::upgrade::on((response.status() == StatusCode::OK).then_some(response)?).await.ok()
    };
    let stream = tokio::select! {
        stream = connect => stream,
        () = ticket.revoked() => None,
    };
    if let Some(stream) = stream {
        server.serve(Box::new(TokioIo::new(stream)), ticket).await;
    }
}
