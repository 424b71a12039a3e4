//! Observes a node whose settings are on trial, for the [`Trial`] that all kinds of change share.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use husk_api::json::items;
use husk_apiserver::{NODES, PODS, StorageError};
use husk_cluster::{Backoff, Server, encode};
use husk_core::trial::{Health, Trial, Verdict};
use husk_util::idle;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use super::SettingsSync;
use crate::managed::boot::NETWORK_UNPROVEN;
use crate::managed::health::{Expected, is_starting};
use crate::managed::state::{Access, State};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay between two attempts to reach the cluster or a registry.
const MAX_PROBE_DELAY: Duration = Duration::from_secs(15);
/// Minimum time for which pods must stay Ready, unless that exceeds half of the trial.
const MIN_SETTLE_TIME: Duration = Duration::from_secs(10);
/// Time after the agent's start in which pods that are not Ready are assumed to be starting.
const START_TIME: Duration = Duration::from_secs(60);
/// The longest back-off of a container, in seconds.
const MAX_BACKOFF_SECONDS: u64 = 300;
/// Time after a crash for which a pod does not count as healthy.
const CRASH_MEMORY: Duration = Duration::from_secs(600);

impl SettingsSync {
    /// Returns the health that the node must regain after its restart.
    pub(super) async fn expected_health(&self, state: &State) -> Result<Expected, StorageError> {
        // Reverted settings may have left a healthy pod in a back-off that is about as long as a trial.
        let backoff = state.reverted.as_ref().map_or(0, |_| state.active().document.trial_seconds);
        let start_time = START_TIME + Duration::from_secs(backoff.min(MAX_BACKOFF_SECONDS));

        loop {
            let (node, pods) = self.local_objects().await?;
            // A node that was off receives its document before its pods are Ready.
            if self.started.elapsed() >= start_time || !pods.iter().any(|pod| is_starting(pod)) {
                // A crash before the agent's start may have been caused by other settings.
                let memory = self.started.elapsed().min(CRASH_MEMORY).as_secs() as i64;
                return Ok(Expected::new(&node, pods, jiff::Timestamp::now().as_second() - memory));
            }
            idle(sleep(POLL_INTERVAL)).await;
        }
    }

    /// Waits for the end of the trial. The error is the reason to revert.
    pub(super) async fn outcome(&self, state: &State, expected: &Expected) -> Result<(), String> {
        let failure = async {
            loop {
                match self.next_failure(expected).await {
                    Ok(cause) => return cause,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        };
        tokio::select! {
            biased;
            cause = idle(failure) => Err(cause),
            outcome = self.observe(state, expected) => outcome,
        }
    }

    /// Waits until a healthy pod fails. Polling would miss that, because a controller deletes the pod at once.
    async fn next_failure(&self, expected: &Expected) -> Result<String, StorageError> {
        let mut changes = self.objects.watch_from_now(PODS.scope(None))?;
        let mut pods = self.local_objects().await?.1;
        loop {
            if let Some(cause) = pods.iter().find_map(|pod| expected.failure(pod)) {
                return Ok(cause);
            }
            pods = Vec::from_iter(changes.next_update().await?.into_change()?.after);
        }
    }

    async fn observe(&self, state: &State, expected: &Expected) -> Result<(), String> {
        let start = Instant::now();
        let limit = Duration::from_secs(state.active().document.trial_seconds.min(u32::MAX.into()));
        let mut settle = Duration::ZERO;
        if state.needs_restart() {
            settle = (limit / 10).max(MIN_SETTLE_TIME.min(limit / 2));
            // A first success could precede the effect of the settings.
            sleep(limit / 10).await;
        }

        // A check over the network has to pass only once, so that a poor link does not revert good settings.
        self.probe_until(state, start + limit).await?;

        let old_lease =
            state.trial.as_ref().filter(|trial| trial.access == Access::Cluster).and_then(|trial| trial.lease_seconds);
        let has_longer_lease = old_lease.is_some_and(|old| self.lease_seconds > old);
        let ready_since = if has_longer_lease { self.ready_since().await.ok() } else { None };

        let mut trial = Trial::new(limit.as_millis() as u64, settle.as_millis() as u64);
        loop {
            let objects = self.local_objects().await.map_err(|error| error.to_string());
            // The condition lasts for minutes, in which the node would evict pods.
            let has_pressure = objects.as_ref().is_ok_and(|(node, _)| expected.new_pressure(node).is_some());
            let unhealthy = if has_pressure { Health::Failed } else { Health::Unhealthy };
            let result = objects.and_then(|(node, pods)| expected.compare(&node, &pods));
            let health = result.as_ref().map_or(unhealthy, |&restarts| Health::Healthy { restarts });

            match trial.observe(start.elapsed().as_millis() as u64, health) {
                Verdict::Unproven | Verdict::Settling => sleep(POLL_INTERVAL).await,
                Verdict::Revert => return Err(result.err().unwrap_or_else(|| "a pod keeps restarting".into())),
                Verdict::Commit => break,
            }
        }

        // A lease that is renewed too rarely shows only towards the end of its interval.
        if let Some(before) = ready_since {
            let end = Duration::from_secs(self.lease_seconds).saturating_sub(POLL_INTERVAL);
            sleep(end.min(limit).saturating_sub(start.elapsed())).await;

            // The node repairs the condition at once, so only the time of its transition remains.
            if self.ready_since().await.is_ok_and(|since| since != before) {
                return Err("husk.cluster.leaseInterval exceeds the cluster's --node-monitor-grace-period".into());
            }
        }
        Ok(())
    }

    /// Repeats the checks that use the network until they pass, or returns the last failure at the deadline.
    async fn probe_until(&self, state: &State, deadline: Instant) -> Result<(), String> {
        let seconds = state.active().document.trial_seconds;
        let unreached = format!("the node did not reach its cluster or its relay within {seconds} s");
        let access = state.trial.as_ref().map_or(Access::Cluster, |trial| trial.access);
        let needs_cluster = access == Access::Cluster && (state.needs_restart() || state.changes_servers());
        let needs_network = access != Access::Cluster && state.changes_board();
        if access == Access::Api && self.own_access != Access::Api {
            return Err("the API no longer listens; check husk.secureListen and husk.credentialsPath".into());
        }

        let mut cause = unreached.clone();
        let mut fallbacks = 0;
        let attempts = async {
            let mut backoff = Backoff::new(POLL_INTERVAL, MAX_PROBE_DELAY.min(Duration::from_secs(seconds / 10 + 1)));
            loop {
                // A pod may have pulled another image between the first check and the change of the keys.
                if let Err(error) = self.verify_images(state.active()).await {
                    cause = error;
                } else if needs_cluster && let Err(error) = self.reach_cluster(state, &mut fallbacks).await {
                    cause = format!("{unreached}: {error}");
                } else if needs_network && Path::new(NETWORK_UNPROVEN).exists() {
                    cause = "no uplink works; to give one up on purpose, set network.check.trialSeconds: 0".into();
                } else {
                    return;
                }
                sleep(backoff.next_delay()).await;
            }
        };
        let result = timeout_at(deadline, attempts).await;
        result.map_err(|_| cause)
    }

    /// Checks the connection once. `fallbacks` counts the checks that have found it at an unlisted address.
    async fn reach_cluster(&self, state: &State, fallbacks: &mut u32) -> Result<(), String> {
        let renewal = self.connection.borrow().clone();
        renewal.ok_or("its lease has not been renewed")??;
        if self.endpoint.borrow().is_none() {
            return Err("it has no tunnel and no port".into());
        }
        if self.ready_since().await?.is_null() {
            return Err("the cluster shows it as unreachable".into());
        }

        let listed = &state.active().document.extension.servers;
        let is_listed = |used: Server| listed.iter().any(|url| Server::parse(url).is_ok_and(|server| server == used));
        if !state.changes_servers() || listed.is_empty() || self.client.server().is_some_and(is_listed) {
            return Ok(());
        }

        // The client has fallen back to the address of its kubeconfig, and would stay there. Reconnecting is expensive.
        *fallbacks += 1;
        if fallbacks.is_power_of_two() {
            self.addresses.set_servers(listed.clone());
            self.client.disconnect();
        }
        Err("no address in `servers` works; check them, and the names in the API server's certificate".into())
    }

    /// Returns the last transition of the condition `Ready` in the cluster, or null if its status is unknown.
    async fn ready_since(&self) -> Result<Value, String> {
        let node = self.client.get(&format!("/api/v1/nodes/{}", encode(self.node.node_name()))).await;
        let node = node.map_err(|error| error.to_string())?;

        let conditions = items(&node["status"]["conditions"]);
        let ready = conditions.iter().find(|it| it["type"] == "Ready" && it["status"] != "Unknown");
        Ok(ready.map(|it| it["lastTransitionTime"].clone()).unwrap_or_default())
    }

    /// Returns the Node and the pods in the node's own API.
    async fn local_objects(&self) -> Result<(Arc<Value>, Vec<Arc<Value>>), StorageError> {
        let node = self.objects.get(&NODES.key("", self.node.node_name())).await?.unwrap_or_default();
        Ok((node, self.objects.list(&PODS.scope(None)).await?.items))
    }
}
