//! Copies the cluster's NetworkPolicies, and the labels of the namespaces that they select.
//!
//! All policies are stored, because a gateway also enforces those of its microcontrollers' pods.

use std::sync::Arc;
use std::time::Duration;

use husk_core::event::EventKind;
use husk_util::idle;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::copies::{self, CopyKind};
use crate::context::{Context, Task, log_failure, publish};
use crate::json::{fields, items, name_of, text};
use crate::refusals::Refusals;
use crate::{Error, WatchEvent, Watcher};

/// The label of a namespace whose value the node knows without reading the namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// Maximum delay before a refused request is repeated, except on a metered link.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Interval at which a lasting refusal is reported again. A cluster keeps an event for an hour.
const REPORT_INTERVAL: Duration = Duration::from_mins(50);
const METERED_REPORT_INTERVAL: Duration = Duration::from_hours(24);

/// Keeps the policies stored. Never returns.
pub(super) async fn replicate(context: Arc<Context>) {
    let mut policies = Collection::new(&context, CopyKind::Policy, "/apis/networking.k8s.io/v1/networkpolicies");
    let mut namespaces = None;

    loop {
        let stored = match policies.next().await {
            Ok(stored) => stored,
            Err(error) => {
                // A cluster that has not granted the read still runs its pods.
                publish(&context.has_policies, true);
                policies.wait_after_refusal(&error).await;
                continue;
            }
        };

        // Few clusters need this watch, and each one adds to the traffic of a reconnection.
        if stored.iter().any(needs_namespace_labels) {
            namespaces.get_or_insert_with(|| Task::spawn("cluster-namespaces", &context, replicate_namespaces));
        }
        publish(&context.has_policies, true);
    }
}

async fn replicate_namespaces(context: Arc<Context>) {
    let mut namespaces = Collection::new(&context, CopyKind::Namespace, "/api/v1/namespaces");
    loop {
        if let Err(error) = namespaces.next().await {
            namespaces.wait_after_refusal(&error).await;
        }
    }
}

/// Returns whether a policy selects namespaces by a label other than their name.
fn needs_namespace_labels(policy: &Value) -> bool {
    let has_other_key = |peer: &Value| {
        let selector = &peer["namespaceSelector"];
        let labels = fields(&selector["matchLabels"]).map(|(key, _)| key.as_str());
        let expressions = items(&selector["matchExpressions"]).iter().map(|expression| text(&expression["key"]));
        labels.chain(expressions).any(|key| key != NAMESPACE_NAME)
    };

    [("ingress", "from"), ("egress", "to")].into_iter().any(|(rules, peers)| {
        items(&policy["spec"][rules]).iter().any(|rule| items(&rule[peers]).iter().any(has_other_key))
    })
}

/// A collection of the cluster that the node stores completely.
struct Collection<'a> {
    context: &'a Context,
    kind: CopyKind,
    watcher: Watcher,
    refusals: Refusals,
    /// The time of the last event about a refusal.
    reported: Option<Instant>,
}

impl<'a> Collection<'a> {
    fn new(context: &'a Context, kind: CopyKind, path: &str) -> Self {
        let watcher = context.watcher(path, "");
        let watcher = if context.config.is_metered() { watcher.resuming() } else { watcher };
        Self { context, kind, watcher, refusals: Refusals::default(), reported: None }
    }

    /// Stores the next change, and returns the new and changed objects.
    ///
    /// Fails if the cluster refuses the read. The stored copies then stay in force.
    async fn next(&mut self) -> Result<Vec<Value>, Error> {
        let objects = self.context.objects();
        let (changed, removed) = loop {
            match self.watcher.next().await {
                WatchEvent::Listed(listed) => {
                    self.refusals.record_success();
                    let mut removed = copies::names(objects, self.kind).await.unwrap_or_default();
                    for object in &listed {
                        removed.remove(&name_of(object));
                    }
                    break (listed, removed);
                }
                WatchEvent::Applied(object) => break (vec![object], [].into()),
                WatchEvent::Deleted(object) => break (Vec::new(), [name_of(&object)].into()),
                WatchEvent::Failed(error) if error.is_forbidden() || error.is_not_found() => return Err(error),
                WatchEvent::Failed(error) => log_failure("list the NetworkPolicies and their namespaces", &error),
            }
        };

        // Removals come last, so that a renamed policy isolates its pods throughout.
        for object in &changed {
            copies::set_eventually(objects, self.kind, &name_of(object), Some(&copies::copy_of(object))).await;
        }
        for name in &removed {
            copies::set_eventually(objects, self.kind, name, None).await;
        }
        Ok(changed)
    }

    /// Reports a lasting refusal, and waits until the request should be repeated.
    async fn wait_after_refusal(&mut self, error: &Error) {
        let Context { client, config, .. } = self.context;
        let delay = self.refusals.record(client);
        let (delay, interval) = match config.is_metered() {
            true => (delay, METERED_REPORT_INTERVAL),
            false => (delay.min(MAX_RETRY_DELAY), REPORT_INTERVAL),
        };

        if self.refusals.is_lasting() && self.reported.is_none_or(|time| time.elapsed() >= interval) {
            self.reported = Some(Instant::now());
            let message = format!(
                "The node cannot follow the cluster's NetworkPolicies, and enforces only those that it has stored: \
                 {error}; run `husk manifests | kubectl apply -f -`"
            );
            tracing::warn!("{message}");
            self.context.record_event(EventKind::Warning, "NetworkPoliciesUnreadable", &message).await;
        }

        let mut connections = client.connections();
        connections.mark_unchanged();
        drop(idle(timeout(delay, connections.changed())).await);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn namespaces_are_read_only_for_their_labels() {
        for (selector, is_needed) in [
            (Value::Null, false),
            (json!({}), false),
            (json!({"matchLabels": {NAMESPACE_NAME: "kube-system"}}), false),
            (json!({"matchLabels": {"team": "plant"}}), true),
            (json!({"matchExpressions": [{"key": "team", "operator": "Exists"}]}), true),
        ] {
            let peers = json!([{"namespaceSelector": selector}]);
            for spec in [json!({"ingress": [{"from": peers}]}), json!({"egress": [{}, {"to": peers}]})] {
                assert_eq!(needs_namespace_labels(&json!({"spec": spec})), is_needed, "{spec}");
            }
        }
    }
}
