//! Keeps the node's client certificate valid, and follows `husk join` and `husk leave`.

use std::future::pending;
use std::time::Duration;

use husk_util::{AddressBook, idle, supervise};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::JoinConfig;
use super::changes::Changes;
use super::request::Request;
use super::state::{CLIENT_KEY, JOIN_KEY, State};
use super::timing::{LogOnce, Retry, until};
use crate::{Backoff, Bootstrap, Client, Credentials, Error, files};

/// Maximum delay between two certificates, if each is rejected or due for rotation at once.
const MAX_ISSUE_DELAY: Duration = Duration::from_secs(3600);
/// Time for which a request to join delays the use of older tokens.
const JOIN_HEAD_START: Duration = Duration::from_secs(10);
/// Interval between attempts to write a certificate that is only in memory.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum delay between attempts to read files that the disk has not returned.
const MAX_READ_DELAY: Duration = Duration::from_secs(30);

/// Credentials with a new certificate.
struct Issued {
    credentials: Credentials,
    origin: Origin,
}

/// The means by which a certificate was requested, which determines its file.
enum Origin {
    Rotation,
    Token,
}

/// The relation of a node to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// No cluster is configured. The files may have been lost, so any pods of a cluster must be kept.
    Standalone,
    /// A cluster is configured. The node may be offline, or still without a certificate.
    Member,
    /// `husk leave` has ended the membership.
    Left,
}

/// Provides a [`Client`] with the node's credentials.
pub struct CertificateManager {
    config: JoinConfig,
    client: Client,
    membership: watch::Sender<Membership>,
}

impl CertificateManager {
    /// Reads the stored credentials. It does not use the network.
    pub fn new(config: JoinConfig) -> Self {
        let manager =
            Self { config, client: Client::unjoined(), membership: watch::Sender::new(Membership::Standalone) };
        manager.publish(&manager.config.load());
        manager
    }

    /// Returns the client, which stays valid when the credentials change.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns a receiver of the node's membership.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Obtains, rotates and replaces the certificate. The future never completes.
    pub async fn run(self) {
        supervise("cluster-membership", || self.follow_files()).await;
    }

    async fn follow_files(&self) {
        let config = &self.config;
        let mut changes = Changes::default();
        let (mut pace, mut next_issue) = (Backoff::new(Duration::from_secs(2), MAX_ISSUE_DELAY), Instant::now());
        loop {
            let state = config.load();
            self.publish(&state);
            if let Err(error) = config.tidy(&state) {
                tracing::warn!("{error}");
            }
            let is_member = *self.membership.borrow() == Membership::Member;
            changes.update(config, is_member);
            let changed = async {
                let mut rereads = Backoff::new(Duration::from_secs(1), MAX_READ_DELAY);
                while config.load() == state {
                    // The recovery of a disk causes no event.
                    match state.is_incomplete {
                        true => idle(sleep(rereads.next_delay())).await,
                        false => idle(changes.next()).await,
                    }
                }
            };
            // The futures are boxed so that a node outside any cluster does not hold their memory.
            tokio::select! {
                biased;
                () = changed => {}
                () = supervise("cluster-join", || Box::pin(self.join(&state))), if state.join.is_some() => {}
                () = async { Box::pin(self.maintain(&state, next_issue)).await }, if is_member => {
                    if next_issue.elapsed() > MAX_ISSUE_DELAY {
                        pace.reset();
                    }
                    next_issue = Instant::now() + pace.next_delay();
                }
            }
        }
    }

    fn publish(&self, state: &State) {
        let is_configured = self.config.kubeconfig.is_some() || self.config.bootstrap_kubeconfig.is_some();
        let has_source = state.credentials.is_some() || state.join.is_some() || state.bootstrap.is_some();
        let membership = match state.has_left {
            true if !has_source => Membership::Left,
            false if !has_source && !is_configured && state.recovery.is_none() => Membership::Standalone,
            _ => Membership::Member,
        };
        match &state.credentials {
            // The file may be in the middle of an edit.
            Some(Err(_)) => {}
            // The unreadable file may have newer CAs or a newer certificate than the others.
            Some(Ok(_)) if state.is_incomplete && self.has_better_credentials() => {}
            Some(Ok(credentials)) if self.other_node(credentials).is_none() => {
                self.client.set_credentials(Some(credentials.clone()));
            }
            _ => self.client.set_credentials(None),
        }
        let has_changed = self.membership.send_if_modified(|old| std::mem::replace(old, membership) != membership);
        if has_changed && membership == Membership::Left {
            tracing::info!("the node has left its cluster; `husk join` or a changed kubeconfig joins it again");
        }
    }

    fn has_better_credentials(&self) -> bool {
        self.config.has_unreadable_credentials()
            && self.client.credentials().borrow().is_some()
            && !*self.client.rejected().borrow()
    }

    /// Returns the name of the node that the credentials belong to, if that is another node.
    fn other_node<'a>(&self, credentials: &'a Credentials) -> Option<&'a str> {
        credentials.identity.as_ref()?.info().node_name().filter(|name| *name != self.config.node_name)
    }

    /// Fulfils the request of `husk join`.
    async fn join(&self, state: &State) {
        let (log, mut retry) = (LogOnce::default(), Retry::new());
        let waiting = |message: &str| {
            if log.is_new(message) {
                tracing::info!("{message}");
                self.config.report_progress(state, false, message);
            }
        };
        let Some(source) = &state.join else { return idle(pending()).await };
        loop {
            let joined = self.bootstrap(state, source, JOIN_KEY, &waiting).await;
            let stored = joined.and_then(|(credentials, bootstrap)| {
                self.store_bootstrapped(&credentials)?;
                self.config.finish_join(&bootstrap)
            });
            let Err(error) = stored else { return };
            let message = error.to_string();
            if log.is_new(&message) {
                tracing::warn!("cannot join the cluster: {message}");
                self.config.report_progress(state, !error.is_transient(), &message);
            }
            retry.wait(&error).await;
        }
    }

    /// Waits until the certificate must be replaced, and returns once a new one is stored.
    async fn maintain(&self, state: &State, not_before: Instant) {
        let name = &self.config.node_name;
        match &state.credentials {
            Some(Err(error)) => tracing::warn!("{error}"),
            Some(Ok(stored)) if let Some(other) = self.other_node(stored) => tracing::warn!(
                "the certificate belongs to node {other}, but this node is {name}; use --node-name {other}, or join again"
            ),
            _ => {}
        }
        idle(sleep_until(not_before)).await;

        // A full disk must not lock the node out of the cluster, through which the pod that fills it is deleted.
        let obtain = || supervise("cluster-certificate", || self.obtain(state));
        let mut issued = obtain().await;
        while let Err(error) = self.store(&issued) {
            tracing::warn!("the node's new certificate is kept in memory until it can be stored: {error}");
            self.client.set_credentials(Some(issued.credentials.clone()));

            let successor = async {
                sleep(STORE_RETRY_DELAY).await;
                obtain().await
            };
            issued = tokio::select! {
                () = self.store_eventually(state, &issued) => return,
                successor = successor => successor,
            };
        }

        if state.is_incomplete {
            self.client.set_credentials(Some(issued.credentials));
        }
    }

    /// Waits until the certificate in use is due or rejected, and returns its successor.
    async fn obtain(&self, state: &State) -> Issued {
        let (log, mut retry) = (LogOnce::default(), Retry::new());
        let current = self.client.credentials().borrow().clone();
        let mut rejected = self.client.rejected();
        loop {
            let outcome = match &current {
                Some(current) if !*rejected.borrow_and_update() => tokio::select! {
                    rotated = self.rotate(state, current, &log) => rotated,
                    _ = rejected.changed() => continue,
                },
                None if state.join.is_some() => idle(pending()).await,
                _ => tokio::select! {
                    recovered = self.recover(state, current.as_deref(), &log) => recovered,
                    _ = rejected.changed() => continue,
                },
            };
            let error = match outcome {
                Ok(issued) => return issued,
                Err(error) => error,
            };
            log.warn(&format!("cannot obtain a certificate for the node: {error}"));
            retry.wait(&error).await;
        }
    }

    /// Renews a node's certificate with that certificate, when it is due.
    async fn rotate(&self, state: &State, current: &Credentials, log: &LogOnce) -> Result<Issued, Error> {
        let identity = current.identity.as_ref().filter(|it| self.config.rotate && it.info().node_name().is_some());
        let Some(identity) = identity else { return idle(pending()).await };
        let due = || {
            let early = state.followed.as_ref().and_then(|followed| followed.renewal_time(current, self.client.now()));
            until(&self.client, early.map_or(identity.renew_at(), |early| early.min(identity.renew_at())))
        };
        due().await;
        // The local clock may be ahead, and any response reports the cluster's.
        if self.client.server_time().is_none() {
            self.client.get("/version").await.map(drop).or_else(|error| error.code().map(drop).ok_or(error))?;
            due().await;
        }
        let (node_name, key_file) = (&self.config.node_name, &self.config.dir.join(CLIENT_KEY));
        let request = Request { node_name, names: &[], key_file, replaces: Some(identity) };
        let issued = request.obtain(&self.client, &|message| log.info(message)).await?;
        self.check_unchanged(state)?;
        Ok(Issued { credentials: Credentials { identity: Some(issued), ..current.clone() }, origin: Origin::Rotation })
    }

    /// Obtains a certificate with a token, because there is none or the cluster rejects it.
    async fn recover(&self, state: &State, current: Option<&Credentials>, log: &LogOnce) -> Result<Issued, Error> {
        // A request with a wrong token is never fulfilled, and must not keep the node out of its cluster.
        if state.join.is_some() {
            sleep(JOIN_HEAD_START).await;
        }
        // After `husk join`, a bootstrap kubeconfig that was configured for an earlier cluster must not undo the move.
        let is_stale = |source: &Bootstrap| {
            state.recovery.is_some() && current.is_some_and(|it| !source.trusts(it) && *source.server() != it.server)
        };
        let configured = state.bootstrap.as_ref().filter(|source| !source.as_ref().is_ok_and(is_stale));
        let missing = self.config.bootstrap_kubeconfig.as_ref().or(self.config.kubeconfig.as_ref());
        let mut failure = Error::Invalid(match missing.filter(|path| !path.exists()) {
            Some(path) => format!("{} does not exist; create it, or run `husk join`", path.display()),
            None => "it has no working kubeconfig and no token; run `husk join`, or set --bootstrap-kubeconfig".into(),
        });
        for source in [state.recovery.as_ref(), configured].into_iter().flatten() {
            match self.bootstrap(state, source, CLIENT_KEY, &|message| log.info(message)).await {
                Ok((credentials, _)) => return Ok(Issued { credentials, origin: Origin::Token }),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Obtains a certificate. Returns the node's new credentials, and those in `source` that requested them.
    async fn bootstrap(
        &self,
        state: &State,
        source: &Result<Bootstrap, Error>,
        key_name: &str,
        waiting: &(dyn Fn(&str) + Sync),
    ) -> Result<(Credentials, Credentials), Error> {
        // A new join command may be for another cluster than the one whose addresses the node knows.
        let mut uplink = self.config.uplink.clone();
        if key_name == JOIN_KEY && matches!(source, Ok(Bootstrap::Command(_))) {
            uplink.addresses = AddressBook::default();
        }

        let credentials = source.as_ref().map_err(Error::clone)?.resolve(&uplink).await?;
        let current = self.client.credentials().borrow().as_ref().and_then(|current| current.identity.clone());
        let (node_name, key_file) = (&self.config.node_name, &self.config.dir.join(key_name));
        let request = Request { node_name, names: &[], key_file, replaces: current.as_ref() };
        let issued = request.obtain(&Client::quiet(credentials.clone()), waiting).await.map_err(explain)?;
        self.check_unchanged(state)?;
        Ok((Credentials { identity: Some(issued), token: None, ..credentials.clone() }, credentials))
    }

    /// Writes new credentials, and removes the key of their request.
    fn store(&self, issued: &Issued) -> Result<(), Error> {
        match issued.origin {
            Origin::Rotation => {
                self.config.store_rotated(&issued.credentials)?;
                tracing::info!("rotated the node's certificate");
            }
            Origin::Token => self.store_bootstrapped(&issued.credentials)?,
        }
        files::remove(&self.config.dir.join(CLIENT_KEY))
    }

    fn store_bootstrapped(&self, credentials: &Credentials) -> Result<(), Error> {
        self.config.store_bootstrapped(credentials)?;
        tracing::info!("joined the cluster at {} as node {}", credentials.server, self.config.node_name);
        Ok(())
    }

    /// Repeats a failed [`store`](Self::store) until it succeeds.
    async fn store_eventually(&self, state: &State, issued: &Issued) {
        loop {
            sleep(STORE_RETRY_DELAY).await;
            if self.check_unchanged(state).and_then(|()| self.store(issued)).is_ok() {
                return;
            }
        }
    }

    /// Fails if the files have changed, because storing a certificate could then undo `husk leave` or `husk join`.
    fn check_unchanged(&self, state: &State) -> Result<(), Error> {
        match self.config.load() == *state {
            true => Ok(()),
            false => Err(Error::unreachable("the node's credentials changed during the request".into())),
        }
    }
}

/// Adds the remedy to the errors that a bootstrap token causes.
fn explain(error: Error) -> Error {
    Error::Invalid(match error.code() {
        Some(401) => "the cluster rejects the bootstrap token, which is wrong or has expired; create one with \
            `kubeadm token create --print-join-command`, and pass it to `husk join`"
            .into(),
        Some(403) => format!("{error}; bind the ClusterRole system:node-bootstrapper to the token's group"),
        _ => return error,
    })
}
