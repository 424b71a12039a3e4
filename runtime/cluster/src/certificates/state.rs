//! The files that record a node's membership, which the agent, `husk join` and `husk leave` share.
//!
//! Every file is replaced atomically, and each sequence of writes is ordered so that it can stop after any of them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_util::{Uplink, parent_dir};

use super::authorities::Followed;
use super::doorbell;
use crate::files::read_file;
use crate::identity::digest;
use crate::kubeconfig::OWN_CONTEXT;
use crate::supervisor::{Token, is_bootstrap_token};
use crate::{Bootstrap, Credentials, Error, Identity, files, jitter};

/// The node's credentials, unless they are in the configured kubeconfig.
const KUBECONFIG: &str = "kubeconfig";
/// A request to join, until the agent has obtained a certificate with it.
const JOIN: &str = "join";
/// The state of that request, for `husk join`.
const PROGRESS: &str = "join-progress";
/// The verified CA and the token of the last successful request, which can replace an expired certificate.
pub(super) const RECOVERY: &str = "recovery";
/// The digests of the configured kubeconfig and bootstrap kubeconfig.
const SOURCES: &str = "sources";
/// The marker of `husk leave`. It holds the digests of the configured files that must not be used again.
const LEFT: &str = "left";
/// The CAs that the cluster has published since the node joined.
pub(super) const AUTHORITIES: &str = "authorities";
/// The API servers that the supervisor of k3s or RKE2 has listed, one URL per line.
pub(super) const SERVERS: &str = "servers";
/// The secret with which k3s and RKE2 tie the node's name to this device.
pub(super) const NODE_PASSWORD: &str = "node-password";
/// The keys of pending certificate requests.
pub(super) const JOIN_KEY: &str = "join-pending.key";
pub(super) const CLIENT_KEY: &str = "client-pending.key";
pub(super) const SERVING_KEY: &str = "server-pending.key";
/// The serving certificate and its key.
pub(super) const SERVING: &str = "kubelet-server-current.pem";

/// The location of a node's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinConfig {
    /// The name of the Node.
    pub node_name: String,
    /// The directory for keys and certificates.
    pub dir: PathBuf,
    /// The kubelet's `--kubeconfig`, which is written after bootstrapping.
    pub kubeconfig: Option<PathBuf>,
    /// The kubelet's `--bootstrap-kubeconfig`, which is used while the node has no working certificate.
    pub bootstrap_kubeconfig: Option<PathBuf>,
    /// Whether the client certificate is renewed before it expires.
    pub rotate: bool,
    /// The way to the cluster and its relay.
    pub uplink: Uplink,
}

/// The state of a request from [`JoinConfig::request_join`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinProgress {
    /// The node has no certificate yet. Holds the agent's last message, which may be empty.
    Pending(String),
    /// The last attempt failed for a reason that an administrator must remove. The agent keeps trying.
    Failed(String),
    /// The node has its certificate.
    Joined,
}

/// The content of the files. `None` stands for a file that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) credentials: Option<Result<Credentials, Error>>,
    pub(super) join: Option<Result<Bootstrap, Error>>,
    pub(super) recovery: Option<Result<Bootstrap, Error>>,
    pub(super) bootstrap: Option<Result<Bootstrap, Error>>,
    pub(super) has_left: bool,
    /// Whether the disk has failed to return one of the files.
    pub(super) is_incomplete: bool,
    pub(super) followed: Option<Followed>,
    /// The content for the file [`SOURCES`].
    sources: String,
    /// The content of the file [`JOIN`].
    request: Vec<u8>,
}

impl JoinConfig {
    /// Returns the configuration of a node that keeps its credentials in `data_dir`.
    pub fn new(node_name: &str, data_dir: &Path) -> Self {
        let dir = data_dir.join("cluster");
        Self {
            node_name: node_name.to_owned(),
            dir,
            kubeconfig: None,
            bootstrap_kubeconfig: None,
            rotate: true,
            uplink: Uplink::default(),
        }
    }

    /// Returns the node's stored credentials, if there are usable ones.
    pub fn credentials(&self) -> Option<Credentials> {
        self.load().credentials?.ok()
    }

    /// Makes the agent join a cluster, now or when it starts.
    ///
    /// The node keeps its current credentials until it has new ones.
    pub fn request_join(&self, bootstrap: &Bootstrap) -> Result<(), Error> {
        // Without its key, an earlier request that was denied is not found again.
        files::remove(&self.dir.join(JOIN_KEY))?;
        // The comment makes a repeated request differ from the last, so that the agent starts again at once.
        let nonce = jitter(Duration::from_secs(1), 1.0).subsec_nanos();
        files::write(&self.dir.join(JOIN), format!("# request {nonce}\n{}", bootstrap.to_text()).as_bytes())?;
        self.wake_agent();
        Ok(())
    }

    /// Returns the state of the last request to join.
    pub fn join_progress(&self) -> JoinProgress {
        let text = String::from_utf8_lossy(&read_file(&self.dir.join(PROGRESS)).unwrap_or_default()).into_owned();
        let request = read(&self.dir.join(JOIN)).map(|request| digest(&request.unwrap_or_default()));
        // The file may still describe an earlier request.
        let progress = request.as_ref().and_then(|request| text.strip_prefix(request)?.trim_start().split_once(' '));
        match (request.is_some(), progress) {
            (false, _) if self.dir.join(LEFT).exists() => JoinProgress::Failed("the node has left the cluster".into()),
            (false, _) => JoinProgress::Joined,
            (true, Some(("failed", message))) => JoinProgress::Failed(message.to_owned()),
            (true, other) => JoinProgress::Pending(other.map_or("", |(_, message)| message).to_owned()),
        }
    }

    /// Makes the agent stop the cluster's pods, now or when it starts, and removes the node's keys and tokens.
    ///
    /// Returns `false`, and changes nothing, if the node has never been configured for a cluster.
    pub fn leave(&self) -> Result<bool, Error> {
        if !self.dir.exists() && self.load() == State::default() {
            return Ok(false);
        }
        // A configured file is disabled by the digest of its content, which the agent may have recorded.
        if read_file(&self.dir.join(SOURCES)).is_err() {
            self.configured().try_for_each(|path| files::check_readable(path))?;
        }

        let mut ignored = self.load().sources.into_bytes();
        ignored.extend([SOURCES, LEFT].iter().flat_map(|name| read_file(&self.dir.join(name)).unwrap_or_default()));
        files::remove(&self.dir.join(JOIN))?;
        files::write(&self.dir.join(LEFT), &ignored)?;
        let removed = self.remove_credentials();
        self.wake_agent();
        removed.map(|()| true)
    }

    /// Makes the agent reread its files, and returns whether one is running in this network namespace.
    pub fn wake_agent(&self) -> bool {
        doorbell::ring(parent_dir(&self.dir))
    }

    /// Returns whether the disk fails to return the node's own certificate or the CAs that it has learned.
    pub(super) fn has_unreadable_credentials(&self) -> bool {
        [KUBECONFIG, AUTHORITIES].iter().any(|name| files::check_readable(&self.dir.join(name)).is_err())
    }

    fn configured(&self) -> impl Iterator<Item = &PathBuf> {
        self.kubeconfig.iter().chain(&self.bootstrap_kubeconfig)
    }

    pub(super) fn load(&self) -> State {
        let paths = [KUBECONFIG, JOIN, RECOVERY, LEFT, AUTHORITIES].map(|name| self.dir.join(name));
        let is_incomplete = paths.iter().chain(self.configured()).any(|path| files::check_readable(path).is_err());

        // An unreadable directory must not look like a node that has left.
        let left =
            read(&self.dir.join(LEFT)).and_then(Result::ok).map(|text| String::from_utf8_lossy(&text).into_owned());
        let mut sources = String::new();
        let mut configured = |path: &Path| {
            let content = read(path)?;
            let line = digest(content.as_deref().unwrap_or_default()) + "\n";
            sources.push_str(&line);
            left.as_ref().is_none_or(|ignored| !ignored.contains(&line)).then_some(content)
        };
        let mut external = self
            .kubeconfig
            .as_deref()
            .and_then(|path| Some(configured(path)?.and_then(|bytes| Credentials::parse(&bytes, path))));
        let bootstrap = self
            .bootstrap_kubeconfig
            .as_deref()
            .and_then(|path| Some(configured(path)?.and_then(|bytes| Bootstrap::parse(&bytes, path))));
        // Like the kubelet, the node requests a certificate if `--kubeconfig` has only a bootstrap token.
        let token = external.take_if(|external| external.as_ref().is_ok_and(is_for_bootstrap));
        let mut bootstrap = bootstrap.or(token.map(|token| token.map(Bootstrap::Kubeconfig)));
        let stored = |name: &str| {
            let path = self.dir.join(name);
            Some(read(&path)?.and_then(|bytes| Bootstrap::parse(&bytes, &path)))
        };
        let path = self.dir.join(KUBECONFIG);
        let mut own = read(&path).filter(|_| left.is_none()).map(|bytes| Credentials::parse(&bytes?, &path));
        let mut recovery = stored(RECOVERY).filter(|_| left.is_none());

        let followed = read_file(&self.dir.join(AUTHORITIES)).ok().and_then(|bytes| Followed::parse(&bytes));
        let with_tokens = [&mut recovery, &mut bootstrap].into_iter().filter_map(|source| match source {
            Some(Ok(Bootstrap::Kubeconfig(credentials))) => Some(credentials),
            _ => None,
        });
        for credentials in [&mut external, &mut own].into_iter().flatten().flatten().chain(with_tokens) {
            followed.iter().for_each(|followed| followed.apply(credentials));
        }

        let credentials = match (external, own) {
            (Some(Ok(external)), Some(Ok(own))) => Some(Ok(with_rotated_identity(external, own))),
            (external, own) => external.or(own),
        };
        let request = read_file(&self.dir.join(JOIN)).unwrap_or_default();
        State {
            credentials: credentials.map(|read| read.map(|credentials| credentials.via(&self.uplink))),
            join: stored(JOIN),
            recovery,
            bootstrap,
            has_left: left.is_some(),
            is_incomplete,
            followed,
            sources,
            request,
        }
    }

    /// Completes an interrupted `husk leave`, and records which files a later one must disable.
    pub(super) fn tidy(&self, state: &State) -> Result<(), Error> {
        if state.is_incomplete {
            return Ok(());
        }
        if state.has_left && state.join.is_none() && state.bootstrap.is_none() && state.credentials.is_none() {
            return self.remove_credentials();
        }
        if state.has_left && matches!(state.credentials, Some(Ok(_))) {
            [KUBECONFIG, LEFT].iter().try_for_each(|name| files::remove(&self.dir.join(name)))?;
        }
        match read_file(&self.dir.join(SOURCES)).unwrap_or_default() == state.sources.as_bytes() {
            true => Ok(()),
            false => files::write(&self.dir.join(SOURCES), state.sources.as_bytes()),
        }
    }

    /// Stores credentials that a token has obtained.
    pub(super) fn store_bootstrapped(&self, credentials: &Credentials) -> Result<(), Error> {
        let own = self.dir.join(KUBECONFIG);
        // A file with a token may serve other nodes, and serves this one when its certificate has expired.
        self.kubeconfig.as_deref().map_or(Ok(()), files::check_readable)?;
        let has_token = |path: &PathBuf| Credentials::read(path).is_ok_and(|it| is_for_bootstrap(&it));
        let path = self.kubeconfig.as_ref().filter(|path| !has_token(path)).unwrap_or(&own);
        if *path != own {
            files::remove(&own)?;
        }
        files::write(path, credentials.to_kubeconfig().as_bytes())?;
        files::remove(&self.dir.join(LEFT))
    }

    /// Stores a rotated certificate. A kubeconfig that Husk has not written is left unchanged.
    pub(super) fn store_rotated(&self, credentials: &Credentials) -> Result<(), Error> {
        let path = self.managed_kubeconfig().map_or_else(|| self.dir.join(KUBECONFIG), Path::to_owned);
        files::write(&path, credentials.to_kubeconfig().as_bytes())
    }

    /// Marks the request to join as fulfilled.
    ///
    /// The outcome of discovery is kept instead of the command, so that a token alone never selects a CA a second time.
    pub(super) fn finish_join(&self, bootstrap: &Credentials) -> Result<(), Error> {
        match bootstrap.token.as_deref().and_then(Token::parse) {
            // It would give a thief of the device the whole cluster.
            Some(token) if token.is_of_servers() => files::remove(&self.dir.join(RECOVERY))?,
            _ => files::write(&self.dir.join(RECOVERY), bootstrap.to_kubeconfig().as_bytes())?,
        }
        [AUTHORITIES, SERVERS, JOIN, JOIN_KEY, PROGRESS].iter().try_for_each(|name| files::remove(&self.dir.join(name)))
    }

    /// Publishes the state of the request to join.
    pub(super) fn report_progress(&self, state: &State, has_failed: bool, message: &str) {
        let text = format!("{} {} {message}", digest(&state.request), if has_failed { "failed" } else { "pending" });
        // The message is also in the log.
        let _ = files::write(&self.dir.join(PROGRESS), text.as_bytes());
    }

    /// Returns the configured kubeconfig, if Husk has written it.
    fn managed_kubeconfig(&self) -> Option<&Path> {
        let is_managed = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(OWN_CONTEXT);
        self.kubeconfig.as_deref().filter(|path| read_file(path).is_ok_and(is_managed))
    }

    fn remove_credentials(&self) -> Result<(), Error> {
        self.managed_kubeconfig().map_or(Ok(()), files::remove)?;
        let names = [KUBECONFIG, RECOVERY, PROGRESS, SOURCES, JOIN_KEY, CLIENT_KEY, SERVING_KEY, SERVING];
        names
            .iter()
            .chain(&[AUTHORITIES, SERVERS, NODE_PASSWORD])
            .try_for_each(|name| files::remove(&self.dir.join(name)))
    }
}

/// Returns the content of a file, or `None` if it does not exist.
fn read(path: &Path) -> Option<Result<Vec<u8>, Error>> {
    match read_file(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
        content => Some(content.map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))),
    }
}

fn is_for_bootstrap(credentials: &Credentials) -> bool {
    credentials.identity.is_none() && credentials.token.as_deref().is_some_and(is_bootstrap_token)
}

/// Replaces the certificate of a configured kubeconfig with its successor, unless the kubeconfig has a newer one.
fn with_rotated_identity(external: Credentials, own: Credentials) -> Credentials {
    let is_successor = |(old, new): (&Identity, &Identity)| {
        let (old, new) = (old.info(), new.info());
        old.common_name == new.common_name && (new.not_before >= old.not_before || new.not_after > old.not_after)
    };
    match external.is_same_cluster(&own)
        && external.identity.as_ref().zip(own.identity.as_ref()).is_some_and(is_successor)
    {
        true => Credentials { identity: own.identity, ..external },
        false => external,
    }
}
