//! Registers the Node and keeps its status up to date.
//!
//! The status is compared with the watched Node, not with the last one sent. It is therefore restored whenever the
//! control plane has marked the node as unready, and the Node is created again whenever it is missing.

mod extended;
mod labels;
mod object;
pub(crate) mod reservation;
mod system_update;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_ATTEMPT};
use husk_api::trial::HELD_PODS;
use husk_apiserver::{NODES, StorageError};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::labels::Labels;
use self::reservation::Reservation;
use crate::backoff::{pause, sleep_until};
use crate::context::{Context, log_failure, publish, store_error};
use crate::json::{is_outdated, now, pick, uid_of};
use crate::report::pacing::{Pace, Pacer};
use crate::{Backoff, Error, Patch, WatchEvent, Watcher, encode, jitter};

/// Time for which the resources of an ended local pod stay withheld on a metered link.
const METERED_RELEASE_DELAY: Duration = Duration::from_secs(600);
/// Delay before the node's own Node is watched again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the path of a Node.
pub(crate) fn path(name: &str) -> String {
    format!("/api/v1/nodes/{}", encode(name))
}

struct NodeLoop {
    context: Arc<Context>,
    /// The cluster's Node, if it exists. It is meaningless until `is_listed` is set.
    remote: Option<Value>,
    is_listed: bool,
    labels: Labels,
    reservation: Reservation,
    pacer: Pacer,
    backoff: Backoff,
    /// The time at which an unchanged status is sent again.
    heartbeat: Option<Instant>,
}

/// Maintains the Node. Never returns.
pub(crate) async fn maintain(context: Arc<Context>) {
    let mut watcher =
        context.watcher("/api/v1/nodes", &format!("metadata.name={}", context.config.node_name)).compact();
    let mut state = NodeLoop {
        context,
        remote: None,
        is_listed: false,
        labels: Labels::default(),
        reservation: Reservation::default(),
        pacer: Pacer::default(),
        backoff: Backoff::default(),
        heartbeat: None,
    };
    loop {
        if let Err(error) = state.follow(&mut watcher).await {
            tracing::debug!(%error, "watching the node's own Node again");
        }
        pause(RETRY_DELAY).await;
    }
}

impl NodeLoop {
    async fn follow(&mut self, watcher: &mut Watcher) -> Result<(), StorageError> {
        let context = self.context.clone();
        let mut local = context.watch_local(&NODES)?;
        let (mut requests, mut endpoint) = (context.local_requests.subscribe(), context.endpoint.clone());
        let mut connections = context.client.connections();
        loop {
            let wake = if self.is_listed { self.reconcile_or_back_off().await } else { None };
            // The watcher marks its own idle waits, so that its stall counts as one of this loop.
            tokio::select! {
                event = watcher.next() => self.observe(event).await,
                change = local.next_key() => drop(change?),
                Ok(()) = requests.changed() => {}
                Ok(()) = endpoint.changed() => {}
                Ok(()) = connections.changed() => {}
                () = sleep_until(wake) => {}
            }
        }
    }

    async fn observe(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Listed(nodes) => {
                self.is_listed = true;
                if !self.context.config.is_metered() {
                    // An upgraded server may accept the fields that it has ignored.
                    self.pacer = Pacer::default();
                }
                self.set_remote(nodes.first());
            }
            WatchEvent::Applied(node) if self.remote.as_ref().is_some_and(|known| is_outdated(&node, known)) => {}
            WatchEvent::Applied(node) => self.set_remote(Some(&node)),
            WatchEvent::Deleted(node) if self.remote.as_ref().is_some_and(|known| uid_of(known) != uid_of(&node)) => {}
            WatchEvent::Deleted(_) => {
                tracing::warn!("the Node was deleted and is registered again; use `husk leave` to remove this node");
                self.set_remote(None);
            }
            WatchEvent::Failed(error) => {
                log_failure("read the Node; check that the node's name matches its certificate", &error);
                if self.remote.is_none() {
                    self.context.record_connection(Some(&error)).await;
                }
            }
        }
    }

    fn set_remote(&mut self, node: Option<&Value>) {
        let identity = node.map(|node| {
            let (metadata, spec) = (pick(&node["metadata"], &["uid", "labels"]), pick(&node["spec"], &["taints"]));
            Arc::new(json!({"metadata": metadata, "spec": spec}))
        });
        publish(&self.context.node, identity);
        publish(
            &self.context.annotations,
            node.map(|node| pick(&node["metadata"]["annotations"], &[SETTINGS, SETTINGS_ATTEMPT, DEVICE, HELD_PODS])),
        );
        self.remote = node.map(|node| {
            let mut metadata = pick(&node["metadata"], &["uid", "resourceVersion", "labels"]);
            metadata["annotations"] = system_update::annotations(node);
            json!({"metadata": metadata, "status": node["status"]})
        });
    }

    /// Reconciles the Node, and returns when to do so again if nothing changes.
    async fn reconcile_or_back_off(&mut self) -> Option<Instant> {
        match self.reconcile().await {
            Ok(wake) => {
                self.backoff.reset();
                wake.into_iter().chain(self.reservation.release_at).min()
            }
            Err(error) => {
                log_failure(if self.remote.is_some() { "update the Node" } else { "register the Node" }, &error);
                Some(Instant::now() + self.backoff.delay_after(&error))
            }
        }
    }

    async fn reconcile(&mut self) -> Result<Option<Instant>, Error> {
        let context = self.context.clone();
        let config = &context.config;
        let delay = if config.is_metered() { METERED_RELEASE_DELAY } else { Duration::ZERO };
        self.reservation.update(&context.local_requests.borrow(), delay, Instant::now());
        let key = NODES.key("", &config.node_name);
        let mut copy = |local: &mut Value| self.remote.as_ref().is_some_and(|remote| extended::copy(remote, local));
        let local = match context.objects().modify(&key, &mut copy).await {
            // A full disk must not keep the node from reporting its status.
            Err(_) => context.objects().read(&key).await.map_err(store_error)?,
            Ok(local) => local,
        };
        let Some(local) = local.filter(|local| local.status().is_set()) else { return Ok(None) };
        let local = local.without_managed_fields();
        let (endpoint, source) = (*context.endpoint.borrow(), context.client.local_address());
        let desired = object::status(config, &local["status"], &self.reservation.held, endpoint, source);
        let remote = match self.remote.clone() {
            Some(remote) => remote,
            None => self.register(&desired).await?,
        };
        let wake = self.update_status(&desired, &remote).await?;
        if let Some(node) = self.labels.update(&context, &desired, &remote).await? {
            self.set_remote(Some(&node));
        }
        self.sync_system_update(&local).await?;
        Ok(wake.into_iter().chain(self.labels.retry_at).min())
    }

    /// Passes the cluster's update request to the agent of a board, and reports the board's version and update status.
    async fn sync_system_update(&mut self, local: &Value) -> Result<(), Error> {
        let (context, Some(remote)) = (self.context.clone(), self.remote.clone()) else { return Ok(()) };
        let (name, key) = (&context.config.node_name, NODES.key("", &context.config.node_name));
        let mut copy = |node: &mut Value| {
            system_update::copy_request(&remote, node) | system_update::copy_acknowledgement(&remote, node)
        };
        context.objects().modify(&key, &mut copy).await.map_err(store_error)?;
        if let Some(patch) = system_update::status_patch(local, &remote) {
            let node = context.client.compact().patch(&path(name), Patch::Merge, &patch).await?;
            self.set_remote(Some(&node));
        }
        Ok(())
    }

    async fn register(&mut self, status: &Value) -> Result<Value, Error> {
        let (client, config) = (&self.context.client, &self.context.config);
        let node = match client.create("/api/v1/nodes", &object::registration(config, status, &now())).await {
            Err(error) if error.is_conflict() => client.get(&path(&config.node_name)).await?,
            created => created?,
        };
        tracing::info!(node = config.node_name, "registered the Node in the cluster");
        self.set_remote(Some(&node));
        Ok(node)
    }

    /// Sends the status if it differs or a heartbeat is due. Returns when to check again.
    async fn update_status(&mut self, desired: &Value, remote: &Value) -> Result<Option<Instant>, Error> {
        let (context, current) = (self.context.clone(), &remote["status"]);
        let next_heartbeat = || Instant::now().checked_add(jitter(context.config.report_interval()?, 0.04));
        self.heartbeat = self.heartbeat.or_else(next_heartbeat);
        let changes = object::patch(desired, current);
        let changes = match changes.map(|changes| (self.pacer.check(&changes, Instant::now()), changes)) {
            Some((Pace::Send, changes)) => Some(changes),
            Some((Pace::Wait(time), _)) => return Ok(Some(time)),
            _ if self.heartbeat.is_some_and(|due| due <= Instant::now()) => None,
            _ => return Ok(self.heartbeat),
        };

        // The result of a heartbeat arrives through the watch.
        let client = if changes.is_some() { context.client.compact() } else { context.client.metadata_only() };
        let mut status = changes.clone().unwrap_or_else(|| pick(desired, &["conditions"]));
        object::stamp(&mut status, current, &now());
        let path = format!("{}/status", path(&context.config.node_name));
        let node = match client.patch(&path, Patch::Strategic, &json!({"status": status})).await {
            Err(error) if error.is_not_found() => {
                self.set_remote(None);
                return Err(error);
            }
            patched => patched?,
        };

        if let Some(changes) = changes {
            self.pacer.sent(&changes, object::patch(desired, &node["status"]).as_ref(), Instant::now());
            self.set_remote(Some(&node));
        }
        self.heartbeat = next_heartbeat();
        Ok(self.heartbeat)
    }
}
