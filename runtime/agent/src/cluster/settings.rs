//! Fetches the settings document that the cluster's Node or the node's own names, tries it, and commits or reverts it.

mod keys;
pub(super) mod local;
mod trial;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_ATTEMPT, SETTINGS_KEY, SETTINGS_NAMESPACE};
use husk_apiserver::{Objects, Restart, SECRETS};
use husk_cluster::{Backoff, Client, KubeletEndpoint, Membership, Server, encode};
use husk_images::bundle::{Document, Trust};
use husk_images::managed_keys_or;
use husk_node::Kubelet;
use husk_util::task::spawn_blocking;
use husk_util::{AddressBook, idle};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::managed::boot::Boot;
use crate::managed::state::{Access, Applied, State};
use crate::managed::{MAX_STATE_BYTES, Managed};
use crate::node_events::{self, NodeEvent};
use crate::restart::Restarts;
use crate::settings_request::settings_fields;

/// Interval at which a step is repeated while the disk or a system update prevents it.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum time for which a restart waits until the cluster shows its trial.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of fields in a report, which is part of every change of the Node.
const MAX_REPORTED_FIELDS: usize = 64;

/// The node's trusted keys.
#[derive(Clone)]
pub(crate) struct Keys {
    /// The paths in the configuration.
    pub(crate) own: Vec<PathBuf>,
    pub(crate) data_dir: PathBuf,
}

impl Keys {
    pub(super) async fn read(&self) -> Trust {
        let Self { own, data_dir } = self.clone();
        spawn_blocking(move || Trust::read(&managed_keys_or(own, &data_dir)).0).await.unwrap_or_default()
    }
}

/// The inputs of the task.
pub(super) struct SettingsSync {
    pub(super) managed: Managed,
    pub(super) keys: Keys,
    pub(super) node: Arc<Kubelet>,
    pub(super) objects: Objects,
    pub(super) client: Client,
    /// The addresses at which the node's clients dial the API server.
    pub(super) addresses: AddressBook,
    /// The time at which the agent started.
    pub(super) started: Instant,
    /// The configured interval of the lease, or 0 for the default.
    pub(super) lease_seconds: u64,
    pub(super) restarts: Restarts,
    pub(super) channels: [Channel; 2],
    pub(super) membership: watch::Receiver<Membership>,
    /// The access that the node offers without a cluster.
    pub(super) own_access: Access,
    /// The result of the last renewal of the lease.
    pub(super) connection: watch::Receiver<Option<Result<(), String>>>,
    /// The address at which the cluster reaches the node, directly or through the relay.
    pub(super) endpoint: watch::Receiver<Option<KubeletEndpoint>>,
}

/// The API that holds a request and its Secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Cluster,
    Local,
}

/// The requests of one API, and their results.
pub(super) struct Channel {
    pub(super) origin: Origin,
    pub(super) annotations: watch::Receiver<Option<Value>>,
    /// The field `settings` of the node's report.
    pub(super) status: watch::Sender<Value>,
}

impl Channel {
    /// Reports the outcome of the `wanted` document if it is known, and otherwise that of the last one.
    fn publish(&self, state: &State, wanted: Option<&str>) {
        let reverted = state.reverted.as_ref().filter(|it| match wanted {
            Some(wanted) => it.source == wanted,
            None => it.version > state.committed.document.version,
        });
        let version = state.committed.document.version;

        let mut status = match (&state.trial, reverted) {
            (Some(trial), _) => json!({"source": trial.settings.source, "phase": "Trial"}),
            (None, Some(it)) => json!({"source": it.source, "phase": "Reverted", "message": it.cause}),
            (None, None) if version == 0 => json!({}),
            (None, None) => json!({"source": state.committed.source, "phase": "Committed"}),
        };
        status["attempt"] = state.active().attempt.max(state.reverted.as_ref().map_or(0, |it| it.attempt)).into();
        self.send(state, status);
    }

    /// Reports an outcome, together with the version and the fields of the committed document.
    fn send(&self, state: &State, mut status: Value) {
        status["version"] = state.committed.document.version.into();

        let fields = settings_fields(&state.committed.document);
        if !fields.is_empty() {
            status["fields"] = fields.into_iter().take(MAX_REPORTED_FIELDS).collect();
        }
        self.status.send_if_modified(|known| std::mem::replace(known, status) != *known);
    }
}

/// The document that the annotations of the Node request.
#[derive(PartialEq, Eq)]
struct Request {
    /// Name of its Secret.
    source: String,
    attempt: u64,
}

impl Request {
    fn from_annotations(all: &Option<Value>) -> Option<Self> {
        let all = all.as_ref()?;
        let attempt = all[SETTINGS_ATTEMPT].as_str().and_then(|text| text.parse().ok()).unwrap_or(0);
        Some(Self { source: all[SETTINGS].as_str()?.to_owned(), attempt })
    }
}

/// The reason why a document is not in force.
enum Failure {
    /// A later attempt may succeed.
    Waiting(String),
    Refused(String),
}

impl SettingsSync {
    /// Follows the Node's annotation. Never returns.
    pub(super) async fn run(&self) {
        let mut state = self.load().await;
        self.channels.iter().for_each(|channel| channel.publish(&state, None));
        if self.managed.has_abandoned_trial() {
            self.save(&state).await;
        }
        // The agent may have restarted ahead of the reboot into a trial, or its start may have ended one.
        if is_board_outdated(&state) {
            return self.restart(Restart::Board).await;
        }
        Box::pin(self.judge(&mut state)).await;

        let [first, second] = &self.channels;
        loop {
            let (accepted, channel) = tokio::select! {
                accepted = Box::pin(self.follow(first)) => (accepted, first),
                accepted = Box::pin(self.follow(second)) => (accepted, second),
            };
            Box::pin(self.apply(accepted, channel)).await;
        }
    }

    /// Answers the requests of a channel until one is acceptable, and returns the state that it leads to.
    async fn follow(&self, channel: &Channel) -> State {
        let mut annotations = channel.annotations.clone();
        loop {
            let wanted = Request::from_annotations(&annotations.borrow_and_update());
            // `husk leave` removes the documents.
            let state = self.load().await;
            self.use_servers(&state);
            channel.publish(&state, wanted.as_ref().map(|request| request.source.as_str()));

            let is_changed = |all: &Option<Value>| all.is_some() && Request::from_annotations(all) != wanted;
            let changed = async { drop(idle(annotations.wait_for(is_changed)).await) };
            tokio::select! {
                accepted = Box::pin(self.obtain(&state, wanted.as_ref(), channel)) => return accepted,
                () = changed => {}
            }
        }
    }

    /// Waits until a new document is acceptable, and returns the state that it leads to.
    async fn obtain(&self, state: &State, wanted: Option<&Request>, channel: &Channel) -> State {
        let Some(request) = wanted.filter(|it| !state.has_answered(&it.source, it.attempt)) else {
            if wanted.is_some() && state.committed.document.extension.force_key_removal {
                self.refresh_images().await;
            }
            return idle(std::future::pending()).await;
        };

        let Request { source, attempt } = request;
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));
        loop {
            let (phase, message) = match Box::pin(self.check(state.clone(), request, channel.origin)).await {
                Ok(accepted) => return accepted,
                Err(Failure::Waiting(message)) => ("Waiting", message),
                Err(Failure::Refused(message)) => ("Refused", message),
            };

            channel.send(state, json!({"source": source, "attempt": attempt, "phase": phase, "message": message}));
            if phase == "Refused" {
                self.record(NodeEvent::warning("SettingsRefused", format!("{source}: {message}"))).await;
                return idle(std::future::pending()).await;
            }
            tracing::info!("{source} is waiting: {message}");
            idle(sleep(backoff.next_delay())).await;
        }
    }

    async fn secret(&self, name: &str, origin: Origin) -> Result<Arc<Value>, String> {
        if origin == Origin::Local {
            let secret = self.objects.get(&SECRETS.key(SETTINGS_NAMESPACE, name)).await.ok().flatten();
            return secret.ok_or_else(|| "cannot read the document's Secret; submit the document again".into());
        }

        let secret =
            self.client.get(&format!("/api/v1/namespaces/{SETTINGS_NAMESPACE}/secrets/{}", encode(name))).await;
        secret.map(Arc::new).map_err(|error| match error.is_forbidden() {
            true => "the node may not read the document; run `husk fleet configure` again".into(),
            false => format!("cannot read the document: {error}"),
        })
    }

    async fn check(&self, mut state: State, request: &Request, origin: Origin) -> Result<State, Failure> {
        let source = &request.source;
        if husk_update::is_on_trial() {
            return Err(Failure::Waiting("a system update is on trial".into()));
        }
        let secret = self.secret(source, origin).await.map_err(Failure::Waiting)?;

        let file: ByteString = serde_json::from_value(secret["data"][SETTINGS_KEY].clone()).unwrap_or_default();
        let managed = self.managed.clone();
        let own = spawn_blocking(move || managed.own_trust().ok()).await.ok().flatten();
        let trust = state.trust().or(own).ok_or_else(|| Failure::Waiting("cannot read the trusted keys".into()))?;

        let document = Document::verify(&file.0, &trust).map_err(|error| Failure::Refused(error.to_string()))?;
        if !document.nodes.is_empty() && !document.nodes.iter().any(|name| name == self.node.node_name()) {
            return Err(Failure::Refused("the document is for other nodes".into()));
        }

        if let Some(error) = document.extension.servers.iter().find_map(|url| Server::parse(url).err()) {
            return Err(Failure::Refused(format!("servers: {error}")));
        }

        let remaining = document.trust();
        let mut removed_keys = Vec::from_iter(trust.keys().map(|key| key.id()));
        removed_keys.retain(|id| !document.extension.force_key_removal && remaining.keys().all(|key| key.id() != *id));

        let file = String::from_utf8_lossy(&file.0).into_owned();
        let own_board = Boot::read().unwrap_or_default().own_board;
        let settings =
            Applied { source: source.clone(), file, own_board, attempt: request.attempt, removed_keys, document };
        state.accept(settings).map_err(Failure::Refused)?;
        self.managed.merge(&state).map_err(Failure::Refused)?;
        if let Some(trial) = state.trial.as_mut().filter(|_| *self.membership.borrow() != Membership::Member) {
            trial.access = self.own_access;
        }

        self.verify_images(state.active()).await.map_err(Failure::Waiting)?;
        if state.needs_restart() {
            let expected = self.expected_health(&state).await.map_err(|error| Failure::Waiting(error.to_string()))?;
            if let Some(trial) = &mut state.trial {
                trial.expected = expected;
                trial.lease_seconds = Some(self.lease_seconds);
            }
        }

        if serde_json::to_vec(&state).is_ok_and(|text| text.len() > MAX_STATE_BYTES) {
            let remedy = "put the current key among the node's own keys, and restart its agent";
            return Err(Failure::Refused(format!("the node has stored too many changes of its keys; {remedy}")));
        }
        Ok(state)
    }

    /// Puts an accepted document into force.
    async fn apply(&self, mut state: State, channel: &Channel) {
        self.save(&state).await;
        if state.trial.is_none() {
            return self.record_commit(&state).await;
        }

        // A change of only the keys is usually decided at once, and cannot cut the node off.
        if state.needs_restart() || state.changes_servers() {
            self.announce_trial(&state, channel).await;
        }
        if !state.needs_restart() {
            return Box::pin(self.judge(&mut state)).await;
        }

        let message = format!("Restarting to try settings version {}", state.active().document.version);
        self.record(NodeEvent::normal("SettingsOnTrial", message)).await;
        self.restart_with(&state).await;
    }

    async fn announce_trial(&self, state: &State, channel: &Channel) {
        self.channels.iter().for_each(|channel| channel.publish(state, None));

        // A rollout must learn of the trial first, because the new settings may cut the node off.
        let is_reported = |all: &Option<Value>| {
            let report = all.as_ref().and_then(|all| serde_json::from_str::<Value>(all[DEVICE].as_str()?).ok());
            report.is_some_and(|report| report["settings"]["phase"] == "Trial")
        };
        let mut annotations = channel.annotations.clone();
        drop(idle(timeout(REPORT_TIMEOUT, annotations.wait_for(is_reported))).await);
    }

    /// Runs the trial, if there is one, and commits or reverts its settings.
    async fn judge(&self, state: &mut State) {
        let Some(trial) = &state.trial else { return };
        self.use_servers(state);

        let outcome = self.outcome(state, &trial.expected).await;
        let Err(cause) = outcome else {
            state.commit();
            self.save(state).await;
            return self.record_commit(state).await;
        };

        tracing::warn!("reverting settings version {}: {cause}", state.active().document.version);
        let needs_restart = state.needs_restart();
        state.revert(cause);
        match idle(timeout(RETRY_DELAY * 3, self.save(state))).await {
            Ok(()) if needs_restart => self.restart_with(state).await,
            Ok(()) => {}
            // A start that cannot be counted uses the committed settings.
            Err(_) => self.restart(Restart::Agent).await,
        }
    }

    /// Makes the node's clients dial the servers of the settings in force.
    fn use_servers(&self, state: &State) {
        if self.addresses.set_servers(state.active().document.extension.servers.clone()) {
            self.client.disconnect();
        }
    }

    /// Starts the agent again, or the board if its own settings have changed. Never returns.
    async fn restart_with(&self, state: &State) {
        self.restart(if is_board_outdated(state) { Restart::Board } else { Restart::Agent }).await;
    }

    async fn restart(&self, part: Restart) {
        while self.restarts.request(part).is_err() {
            idle(sleep(RETRY_DELAY)).await;
        }
        idle(std::future::pending()).await
    }

    async fn load(&self) -> State {
        loop {
            let managed = self.managed.clone();
            match spawn_blocking(move || managed.load()).await {
                Ok(Ok(state)) => return state,
                Ok(Err(error)) => tracing::warn!(%error, "cannot read the managed settings; retrying"),
                Err(_) => {}
            }
            idle(sleep(RETRY_DELAY)).await;
        }
    }

    /// Stores the state, which on a full disk may take long.
    async fn save(&self, state: &State) {
        loop {
            let (managed, state) = (self.managed.clone(), state.clone());
            let Ok(Err(error)) = spawn_blocking(move || managed.save(&state)).await else { return };
            tracing::warn!(%error, "cannot store the managed settings; retrying");
            idle(sleep(RETRY_DELAY)).await;
        }
    }

    async fn record_commit(&self, state: &State) {
        let message = format!("Settings version {} is in force", state.committed.document.version);
        self.record(NodeEvent::normal("SettingsCommitted", message)).await;
    }

    async fn record(&self, event: NodeEvent) {
        tracing::info!("{}", event.message);
        node_events::record(&self.objects, self.node.node_name(), vec![event]).await;
    }
}

fn is_board_outdated(state: &State) -> bool {
    Boot::read().is_some_and(|boot| boot.is_outdated(state))
}
