//! Reports the node's keys, CAs and settings in an annotation of its Node, and detects a second device with its name.
//!
//! The report names this run of the agent. If another run keeps replacing it, two devices share the Node.

use std::time::Duration;

use husk_api::json::text;
use husk_api::replica::DEVICE;
use husk_apiserver::Objects;
use husk_cluster::{Backoff, Client, Error, Patch, describe_authorities, encode};
use husk_util::idle;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::settings::Keys;
use crate::node_events::{self, NodeEvent};

/// The condition of a Node that two devices use.
const CONDITION: &str = "DuplicateName";
/// Number of replacements that prove a second device. One may be a cluster that was restored from a backup.
const MIN_REPLACEMENTS: u32 = 2;
/// Maximum delay before a replaced report is written again.
const MAX_DELAY: Duration = Duration::from_secs(120);
/// Time without a replacement after which the other device counts as gone.
const QUIET_TIME: Duration = Duration::from_secs(300);
/// Maximum time for which the watch is expected to lag behind a write.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the key files are read again.
const KEY_INTERVAL: Duration = Duration::from_secs(600);
/// Number of digits by which a key or a CA is named.
const SHORT_DIGEST: usize = 12;

/// The inputs of the task.
pub(super) struct Reporter {
    pub(super) node_name: String,
    /// A random name for this run of the agent.
    pub(super) run: String,
    pub(super) keys: Keys,
    pub(super) client: Client,
    pub(super) objects: Objects,
    pub(super) annotations: watch::Receiver<Option<Value>>,
    pub(super) settings: watch::Receiver<Value>,
}

/// The evidence of another device. The caller passes in the time.
#[derive(Default)]
struct Rivalry {
    replacements: u32,
    last: Option<Instant>,
}

impl Rivalry {
    fn record(&mut self, now: Instant) {
        self.replacements = if self.quiet_at().is_some_and(|quiet| now < quiet) { self.replacements + 1 } else { 1 };
        self.last = Some(now);
    }

    fn quiet_at(&self) -> Option<Instant> {
        self.last.map(|last| last + QUIET_TIME)
    }

    fn is_proven(&self, now: Instant) -> bool {
        self.replacements >= MIN_REPLACEMENTS && self.quiet_at().is_some_and(|quiet| now < quiet)
    }
}

impl Reporter {
    /// Keeps the report up to date. Never returns.
    pub(super) async fn run(&self) {
        let mut annotations = self.annotations.clone();
        let mut settings = self.settings.clone();
        let mut credentials = self.client.credentials();
        let mut rivalry = Rivalry::default();
        let mut backoff = Backoff::new(Duration::from_secs(1), MAX_DELAY);
        // The watch lags behind a write, so only a report that it has shown can be replaced.
        let mut was_own = false;
        let mut is_flagged = false;

        drop(idle(settings.wait_for(|status| !status.is_null())).await);
        loop {
            let seen =
                idle(annotations.wait_for(Option::is_some)).await.ok().and_then(|all| all.clone()).unwrap_or_default();
            let seen: Value = serde_json::from_str(seen[DEVICE].as_str().unwrap_or_default()).unwrap_or_default();
            let is_own = seen["run"] == self.run;
            if std::mem::replace(&mut was_own, is_own) && !is_own && seen["run"].is_string() {
                rivalry.record(Instant::now());
            }

            let is_duplicate = rivalry.is_proven(Instant::now());
            is_flagged |= seen["duplicate"] == true;
            let report = self.report(is_duplicate).await;
            let mut wake = Instant::now() + KEY_INTERVAL;

            if seen != report {
                match Box::pin(self.write(&report, is_duplicate || is_flagged)).await {
                    Ok(()) => {
                        is_flagged = is_duplicate;
                        // A rival may replace the report during the delay below.
                        let is_shown = |all: &Option<Value>| {
                            all.as_ref().is_some_and(|all| text(&all[DEVICE]).contains(&self.run))
                        };
                        was_own |= idle(timeout(WATCH_TIMEOUT, annotations.wait_for(is_shown))).await.is_ok();
                        annotations.mark_changed();
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot report the node's keys and settings");
                        wake = Instant::now();
                    }
                }
                idle(sleep(backoff.next_delay())).await;
            } else if rivalry.quiet_at().is_none_or(|quiet| quiet <= Instant::now()) {
                backoff.reset();
            }

            tokio::select! {
                _ = annotations.changed() => {}
                _ = settings.changed() => {}
                _ = credentials.changed() => {}
                () = idle(sleep_until(rivalry.quiet_at().filter(|_| is_duplicate).map_or(wake, |quiet| quiet.min(wake)))) => {}
            }
        }
    }

    async fn report(&self, is_duplicate: bool) -> Value {
        let short = |digest: &str| digest.trim_start_matches("sha256:").chars().take(SHORT_DIGEST).collect::<String>();
        let keys: Vec<String> = self.keys.read().await.keys().map(|key| short(&key.id().to_string())).collect();
        let credentials = self.client.credentials().borrow().clone();
        let (authorities, issuer) = credentials.as_deref().map(describe_authorities).unwrap_or_default();

        json!({
            "run": self.run,
            "keys": keys,
            "authorities": Vec::from_iter(authorities.iter().map(|hash| short(hash))),
            "issuer": issuer.as_deref().map(short),
            "settings": *self.settings.borrow(),
            "duplicate": is_duplicate,
        })
    }

    /// Writes the report, and the condition if it has one or has had one.
    async fn write(&self, report: &Value, has_condition: bool) -> Result<(), Error> {
        let mut patch = json!({"metadata": {"annotations": {DEVICE: report.to_string()}}});
        let name = &self.node_name;

        if report["duplicate"] == true {
            let message = format!(
                "Two devices run as node {name}. Turn one off, or run `husk leave` on it and join it under another name"
            );
            let now = format!("{:.0}", jiff::Timestamp::now());
            patch["status"]["conditions"] = json!([{
                "type": CONDITION, "status": "True", "reason": "ReportReplaced", "message": message, "lastHeartbeatTime": now,
            }]);
            tracing::warn!("{message}");
            node_events::record(&self.objects, name, vec![NodeEvent::warning(CONDITION, message)]).await;
        } else if has_condition {
            patch["status"]["conditions"] = json!([{"type": CONDITION, "$patch": "delete"}]);
        }

        // This subresource also takes annotations, so one request changes both.
        let path = format!("/api/v1/nodes/{}/status", encode(name));
        self.client.metadata_only().patch(&path, Patch::Strategic, &patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_replacements_prove_a_second_device() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut rivalry = Rivalry::default();

        rivalry.record(at(0));
        rivalry.record(at(1000));
        assert!(!rivalry.is_proven(at(1000)));

        rivalry.record(at(1100));
        assert_eq!([1100, 1399, 1400].map(|seconds| rivalry.is_proven(at(seconds))), [true, true, false]);
    }
}
