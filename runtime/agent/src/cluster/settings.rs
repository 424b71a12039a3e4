//! Fetches the settings document that the Node names, tries it, and commits or reverts it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_KEY, SETTINGS_NAMESPACE, is_replica_metadata};
use husk_apiserver::Objects;
use husk_apiserver::internal::Restart;
use husk_cluster::{Backoff, Client, KubeletEndpoint, encode};
use husk_engine::task::spawn_blocking;
use husk_images::bundle::Trust;
use husk_images::internal::{Document, managed_keys_or};
use husk_util::internal::idle;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::managed::boot::Boot;
use crate::managed::state::{Applied, State};
use crate::managed::{MAX_STATE_BYTES, Managed};
use crate::node::LocalNode;
use crate::node_events::{self, NodeEvent};
use crate::restart::Restarts;

/// Interval at which a step is repeated while the disk or a system update prevents it.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum time for which a restart waits until the cluster shows its trial.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time for checking the images of one pod against new keys.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(600);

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
    pub(super) node: Arc<LocalNode>,
    pub(super) objects: Objects,
    pub(super) client: Client,
    pub(super) restarts: Restarts,
    pub(super) annotations: watch::Receiver<Option<Value>>,
    /// The result of the last renewal of the lease.
    pub(super) connection: watch::Receiver<Option<Result<(), String>>>,
    /// The address at which the cluster reaches the node, directly or through the relay.
    pub(super) endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    /// The field `settings` of the node's report.
    pub(super) status: watch::Sender<Value>,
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
        self.publish(&state, None);
        if self.managed.has_abandoned_trial() {
            self.save(&state).await;
        }
        // The agent may have restarted ahead of the reboot into a trial, or its start may have ended one.
        if is_board_outdated(&state) {
            return self.restart(Restart::Board).await;
        }
        if state.trial.is_some() {
            Box::pin(self.judge(&mut state)).await;
        }

        let mut annotations = self.annotations.clone();
        let wanted = |all: &Option<Value>| all.as_ref().and_then(|all| all[SETTINGS].as_str()).map(str::to_owned);
        loop {
            let source = wanted(&annotations.borrow_and_update());
            // `husk leave` removes the documents.
            state = self.load().await;
            self.publish(&state, source.as_deref());

            let is_new = |source: &&str| {
                *source != state.committed.source && state.reverted.as_ref().is_none_or(|it| it.source != *source)
            };
            let changed =
                async { drop(idle(annotations.wait_for(|all| all.is_some() && wanted(all) != source)).await) };
            let Some(name) = source.as_deref().filter(is_new) else {
                changed.await;
                continue;
            };

            let accepted = tokio::select! {
                accepted = Box::pin(self.obtain(&state, name)) => accepted,
                () = changed => continue,
            };
            Box::pin(self.apply(&state, &accepted)).await;
        }
    }

    /// Waits until the document in a Secret is acceptable, and returns the state that it leads to.
    async fn obtain(&self, state: &State, source: &str) -> State {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));
        loop {
            let (phase, message) = match self.check(state.clone(), source).await {
                Ok(accepted) => return accepted,
                Err(Failure::Waiting(message)) => ("Waiting", message),
                Err(Failure::Refused(message)) => ("Refused", message),
            };

            let status = json!({"version": state.committed.document.version, "source": source, "phase": phase, "message": message});
            self.status.send_if_modified(|known| std::mem::replace(known, status) != *known);
            if phase == "Refused" {
                self.record(NodeEvent::warning("SettingsRefused", format!("{source}: {message}"))).await;
                return idle(std::future::pending()).await;
            }
            idle(sleep(backoff.next_delay())).await;
        }
    }

    async fn check(&self, mut state: State, source: &str) -> Result<State, Failure> {
        if husk_update::is_on_trial() {
            return Err(Failure::Waiting("a system update is on trial".into()));
        }
        let secret =
            self.client.get(&format!("/api/v1/namespaces/{SETTINGS_NAMESPACE}/secrets/{}", encode(source))).await;
        let secret = secret.map_err(|error| match error.is_forbidden() {
            true => Failure::Waiting("the node may not read the document; apply `husk manifests`".into()),
            false => Failure::Waiting(format!("cannot read the document: {error}")),
        })?;

        let file: ByteString = serde_json::from_value(secret["data"][SETTINGS_KEY].clone()).unwrap_or_default();
        let managed = self.managed.clone();
        let own = spawn_blocking(move || managed.own_trust().ok()).await.ok().flatten();
        let trust = state.trust().or(own).ok_or_else(|| Failure::Waiting("cannot read the trusted keys".into()))?;

        let document = Document::verify(&file.0, &trust).map_err(|error| Failure::Refused(error.to_string()))?;
        if !document.nodes.is_empty() && !document.nodes.iter().any(|name| name == self.node.node_name()) {
            return Err(Failure::Refused("the document is for other nodes".into()));
        }

        let file = String::from_utf8_lossy(&file.0).into_owned();
        let own_board = Boot::read().unwrap_or_default().own_board;
        state.accept(Applied { source: source.to_owned(), file, own_board, document }).map_err(Failure::Refused)?;
        self.managed.merge(&state).map_err(Failure::Refused)?;

        if serde_json::to_vec(&state).is_ok_and(|text| text.len() > MAX_STATE_BYTES) {
            let remedy = "put the current key among the node's own keys, and restart its agent";
            return Err(Failure::Refused(format!("the node has stored too many changes of its keys; {remedy}")));
        }
        Ok(state)
    }

    /// Puts an accepted document into force.
    async fn apply(&self, before: &State, state: &State) {
        self.save(state).await;
        if state.trial.is_some() {
            self.publish(state, None);
        }

        if state.active().document.trusted_keys != before.active().document.trusted_keys {
            self.refresh_images().await;
        }

        let version = state.active().document.version;
        if state.trial.is_none() {
            return self
                .record(NodeEvent::normal("SettingsCommitted", format!("Settings version {version} is in force")))
                .await;
        }

        // A rollout must learn of the trial first, because the new settings may cut the node off.
        let is_reported = |all: &Option<Value>| {
            let report = all.as_ref().and_then(|all| serde_json::from_str::<Value>(all[DEVICE].as_str()?).ok());
            report.is_some_and(|report| report["settings"]["phase"] == "Trial")
        };
        let mut annotations = self.annotations.clone();
        drop(idle(timeout(REPORT_TIMEOUT, annotations.wait_for(is_reported))).await);

        self.record(NodeEvent::normal("SettingsOnTrial", format!("Restarting to try settings version {version}")))
            .await;
        self.restart_with(state).await;
    }

    /// Checks the images of the cluster's pods against new keys. An image may have been signed again, and the node must
    /// learn that while it is online.
    async fn refresh_images(&self) {
        let mut pods = self.node.pods().await.unwrap_or_default();
        pods.retain(|state| is_replica_metadata(&state.pod.metadata) && state.deletion.is_none());

        for state in pods {
            let check = husk_node::internal::prepare(&self.node, (*state.pod).clone(), self.keys.data_dir.clone());
            if let Ok(Err(cause)) = idle(timeout(REFRESH_TIMEOUT, check)).await {
                let name = state.pod.metadata.name.as_deref().unwrap_or_default();
                self.record(NodeEvent::warning("PodCannotRestart", format!("pod {name}: {cause}"))).await;
            }
        }
    }

    /// Commits the settings on trial if the node stays in touch with its cluster, and otherwise reverts them.
    async fn judge(&self, state: &mut State) {
        let seconds = state.active().document.trial_seconds;
        let limit = Duration::from_secs(seconds);
        let mut connection = self.connection.clone();
        let mut endpoint = self.endpoint.clone();
        let proof = async {
            // A first success could precede the effect of the settings, so a later renewal of the lease is required.
            sleep(limit / 10).await;
            drop(endpoint.wait_for(Option::is_some).await);
            connection.mark_unchanged();
            while connection.changed().await.is_ok() && !matches!(*connection.borrow(), Some(Ok(()))) {}
        };

        let version = state.active().document.version;
        if idle(timeout(limit, proof)).await.is_ok() {
            state.commit();
            self.save(state).await;
            return self
                .record(NodeEvent::normal("SettingsCommitted", format!("Settings version {version} is in force")))
                .await;
        }

        let last = self.connection.borrow().clone().and_then(Result::err).map(|error| format!(": {error}"));
        let cause =
            format!("the node did not reach its cluster or its relay within {seconds} s{}", last.unwrap_or_default());
        tracing::warn!("reverting settings version {version}: {cause}");
        state.revert(cause);
        match idle(timeout(RETRY_DELAY * 3, self.save(state))).await {
            Ok(()) => self.restart_with(state).await,
            // A start that cannot be counted uses the committed settings.
            Err(_) => self.restart(Restart::Agent).await,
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

    /// Reports the outcome of the `wanted` document if it is known, and otherwise that of the last one.
    fn publish(&self, state: &State, wanted: Option<&str>) {
        let reverted = state.reverted.as_ref().filter(|it| match wanted {
            Some(wanted) => it.source == wanted,
            None => it.version > state.committed.document.version,
        });
        let version = state.committed.document.version;

        let status = match (&state.trial, reverted) {
            (Some(trial), _) => json!({"version": version, "source": trial.settings.source, "phase": "Trial"}),
            (None, Some(it)) => {
                json!({"version": version, "source": it.source, "phase": "Reverted", "message": it.cause})
            }
            (None, None) if version == 0 => json!({"version": 0}),
            (None, None) => json!({"version": version, "source": state.committed.source, "phase": "Committed"}),
        };
        self.status.send_if_modified(|known| std::mem::replace(known, status) != *known);
    }

    async fn record(&self, event: NodeEvent) {
        tracing::info!("{}", event.message);
        node_events::record(&self.objects, self.node.node_name(), vec![event]).await;
    }
}

fn is_board_outdated(state: &State) -> bool {
    Boot::read().is_some_and(|boot| boot.is_outdated(state))
}
