//! The state that the clones of a client share: its connection, its pacing, and the server's time.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::rustls;

use super::connection::Connection;
use super::dial::STEP_TIMEOUT;
use super::tls;
use crate::{Backoff, Credentials, Error, Server};

/// Timeout for all steps of a dial together.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for each step of every second dial in a series of failures. It allows for a full queue in front of a slow
/// link, while the dials in between notice the end of an outage sooner.
const LONG_STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Difference from the server's clock above which a warning is logged.
const MAX_SKEW: Duration = Duration::from_secs(300);

pub(super) struct Session {
    pub(super) credentials: watch::Sender<Option<Arc<Credentials>>>,
    pub(super) connections: watch::Sender<u64>,
    /// Whether the server rejects the credentials, or has a certificate from another CA.
    pub(super) rejected: watch::Sender<bool>,
    /// Whether the owner of the client reports the errors, so that they are not logged here.
    is_quiet: bool,
    dialing: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    connection: Option<Arc<Connection>>,
    backoff: Backoff,
    /// The earliest time of the next dial, and the error until then.
    next_dial: Option<(Instant, String)>,
    /// The end of the last `Retry-After`, for other requests and for leases. The server queues the two separately.
    throttled: [Option<Instant>; 2],
    clock: Option<(SystemTime, Instant)>,
    is_skewed: bool,
    /// Whether the next dial has the [`LONG_STEP_TIMEOUT`].
    is_patient: bool,
    local_address: Option<IpAddr>,
    /// The last problem that was logged, until it ends.
    problem: Option<String>,
}

impl Session {
    pub(super) fn new(credentials: Option<Credentials>, is_quiet: bool) -> Self {
        Self {
            credentials: watch::Sender::new(credentials.map(Arc::new)),
            connections: watch::Sender::new(0),
            rejected: watch::Sender::new(false),
            is_quiet,
            dialing: tokio::sync::Mutex::new(()),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_credentials(&self, credentials: Option<Credentials>) {
        let mut state = self.state();
        if self.credentials.borrow().as_deref() == credentials.as_ref() {
            return;
        }
        state.connection.take().inspect(|connection| connection.abort());
        (state.backoff, state.next_dial, state.throttled) = Default::default();
        self.set_rejected(false);
        self.credentials.send_replace(credentials.map(Arc::new));
    }

    pub(super) fn disconnect(&self) {
        self.state().connection.take().inspect(|connection| connection.abort());
    }

    pub(super) fn server_time(&self) -> Option<SystemTime> {
        self.state().clock.and_then(|(time, at)| time.checked_add(at.elapsed()))
    }

    pub(super) fn server(&self) -> Option<Server> {
        let connection = self.state().connection.clone()?;
        (connection.has_responded() && !connection.is_closed()).then(|| connection.peer.server.clone())
    }

    pub(super) fn local_address(&self) -> Option<IpAddr> {
        self.state().local_address
    }

    /// Returns the open connection, or dials unless the last attempt was too recent.
    pub(super) async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, Error> {
        if let Some(known) = self.without_dialing() {
            return known;
        }

        // A caller may stop polling its request without dropping it, as a `Watcher` in a `select!` does. If that
        // request held the lock, or were next in its queue, it would block all others.
        let session = Arc::clone(self);
        let dialed = tokio::spawn(async move { session.dial().await }).await;
        dialed.map_err(|error| Error::unreachable(format!("the attempt to connect was interrupted: {error}")))?
    }

    /// Opens a connection, unless a concurrent call has just tried to. It must run in a task of its own.
    async fn dial(&self) -> Result<Arc<Connection>, Error> {
        let _dialing = self.dialing.lock().await;
        let mut changes = self.credentials.subscribe();
        loop {
            let credentials = changes.borrow_and_update().clone().ok_or(Error::NotJoined)?;
            if let Some(known) = self.without_dialing() {
                return known;
            }
            let number = *self.connections.borrow() + 1;
            let step_timeout = if self.state().is_patient { LONG_STEP_TIMEOUT } else { STEP_TIMEOUT };
            let opening =
                timeout(DIAL_TIMEOUT, Box::pin(Connection::open(Arc::clone(&credentials), number, step_timeout)));
            let opened = tokio::select! {
                opened = opening => opened.unwrap_or_else(|elapsed| Err(elapsed.into())),
                _ = changes.changed() => continue,
            };
            let mut state = self.state();
            if changes.has_changed().unwrap_or(false) {
                continue;
            }
            state.is_patient = opened.is_err() && !state.is_patient;

            // The delay also follows a successful dial, in case the connection ends before its first response.
            let delay = state.backoff.next_delay();
            let error = match opened {
                Ok(connection) => {
                    let connection = Arc::new(connection);
                    let server = &connection.peer.server;
                    state.next_dial = Some((Instant::now() + delay, format!("{server} closed the connection")));
                    state.local_address = Some(connection.local_address);
                    state.connection = Some(Arc::clone(&connection));
                    self.connections.send_replace(number);
                    return Ok(connection);
                }
                Err(error) => error,
            };
            let handshake = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            let cause = handshake.map_or_else(|| format!("{error}; check the address and the network"), tls::describe);
            if handshake.is_some_and(tls::is_untrusted) {
                self.set_rejected(true);
            }
            let servers: Vec<String> = credentials.servers().iter().map(Server::to_string).collect();
            let message = format!("cannot connect to the API server at {}: {cause}", servers.join(" or "));
            self.report(&mut state, &message);
            state.next_dial = Some((Instant::now() + delay, message.clone()));
            return Err(Error::Unreachable { message, retry_after: Some(delay) });
        }
    }

    fn without_dialing(&self) -> Option<Result<Arc<Connection>, Error>> {
        let mut state = self.state();
        state.connection.take_if(|connection| connection.is_closed());
        if let Some(connection) = &state.connection {
            return Some(Ok(Arc::clone(connection)));
        }
        let (at, message) = state.next_dial.as_ref()?;
        Some(Err(Error::Unreachable { message: message.clone(), retry_after: Some(remaining(*at)?) }))
    }

    /// Fails while a `Retry-After` applies to `path`.
    pub(super) fn check_throttle(&self, path: &str) -> Result<(), Error> {
        let Some(delay) = self.state().throttled[queue(path)].and_then(remaining) else { return Ok(()) };
        let (reason, message) = ("TooManyRequests".into(), "the API server is overloaded".into());
        Err(Error::Status { code: 429, reason, message, retry_after: Some(delay) })
    }

    /// Records a response to a request for `path`.
    pub(super) fn observe(&self, connection: &Connection, path: &str, date: Option<SystemTime>, error: Option<&Error>) {
        let mut state = self.state();
        if !self.credentials.borrow().as_ref().is_some_and(|current| Arc::ptr_eq(current, &connection.credentials)) {
            return;
        }
        if let Some(date) = date {
            self.observe_time(&mut state, date);
        }
        let (server, code) = (&connection.peer.server, error.and_then(Error::code));
        self.set_rejected(code == Some(401));
        // The server closes the connection after a 401, so without the back-off each request would cost a handshake.
        if code != Some(401) {
            (state.backoff, state.next_dial) = Default::default();
        }
        match code {
            Some(401) => {
                let identity = connection.credentials.identity.as_ref();
                let has_expired = identity.zip(date).is_some_and(|(identity, now)| identity.info().not_after <= now);
                let cause = if has_expired { "have expired" } else { "are not accepted" };
                let remedy = "unless the node has a valid bootstrap token, run `husk join` again";
                let problem = format!("the node's credentials for {server} {cause}; {remedy}");
                self.report(&mut state, &problem);
                if let Some((_, message)) = &mut state.next_dial {
                    *message = problem;
                }
            }
            Some(429) => {
                let delay = error.and_then(Error::retry_after).unwrap_or(Duration::from_secs(1));
                state.throttled[queue(path)] = Some(Instant::now() + delay);
                let remedy = "the node retries after the requested delay";
                self.report(&mut state, &format!("the API server at {server} is overloaded (429); {remedy}"));
            }
            Some(500..) => {}
            _ if state.throttled.into_iter().flatten().any(|end| end.elapsed() < Duration::from_secs(60)) => {}
            _ if state.problem.take().is_some() => tracing::info!("the API server at {server} accepts requests again"),
            _ => {}
        }
    }

    /// Logs that a connection was given up because it was silent.
    pub(super) fn report_silence(&self, connection: &Connection) {
        let server = &connection.peer.server;
        self.report(&mut self.state(), &format!("the connection to {server} is silent; reconnecting"));
    }

    fn observe_time(&self, state: &mut State, date: SystemTime) {
        state.clock = Some((date, Instant::now()));
        let (skew, direction) = match date.duration_since(SystemTime::now()) {
            Ok(behind) => (behind, "behind"),
            Err(ahead) => (ahead.duration(), "ahead of"),
        };
        if !std::mem::replace(&mut state.is_skewed, skew > MAX_SKEW) && state.is_skewed && !self.is_quiet {
            let minutes = skew.as_secs() / 60;
            tracing::warn!(
                "this node's clock is {minutes} minutes {direction} the cluster's; set it, for example by NTP"
            );
        }
    }

    fn set_rejected(&self, is_rejected: bool) {
        self.rejected.send_if_modified(|old| std::mem::replace(old, is_rejected) != is_rejected);
    }

    fn report(&self, state: &mut State, problem: &str) {
        if !self.is_quiet && state.problem.replace(problem.to_owned()).as_deref() != Some(problem) {
            tracing::warn!("{problem}");
        }
    }
}

fn queue(path: &str) -> usize {
    usize::from(path.starts_with("/apis/coordination.k8s.io/"))
}

fn remaining(end: Instant) -> Option<Duration> {
    end.checked_duration_since(Instant::now()).filter(|delay| !delay.is_zero())
}
