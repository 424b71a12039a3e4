//! Renews the node's lease, which is its heartbeat.

use std::sync::Arc;
use std::time::Duration;

use husk_api::view;
use husk_util::idle;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::backoff::pause;
use crate::context::{Context, log_failure};
use crate::json::uid_of;
use crate::{Backoff, Client, Error, Patch, encode, jitter};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Timeout of a regular renewal. When it expires the client drops the connection, so this also detects a silent one.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum delay between attempts, as for a kubelet.
const MAX_DELAY: Duration = Duration::from_secs(7);
/// Maximum delay between attempts that the server rejects.
const MAX_REJECTED_DELAY: Duration = Duration::from_secs(60);

/// The last known state of the node's lease.
#[derive(Default)]
struct Lease {
    /// The uid of the Node that owns the lease, or `None` if the lease has to be read first.
    owner: Option<String>,
    renewed: Option<Timestamp>,
}

/// Renews the lease while the Node is registered. Never returns.
pub(crate) async fn maintain(context: Arc<Context>) {
    let (mut node, mut lease) = (context.node.subscribe(), Lease::default());
    let mut backoff = Backoff::new(Duration::from_millis(200), MAX_DELAY);
    let mut rejections = Backoff::new(Duration::from_secs(1), MAX_REJECTED_DELAY);
    let mut client = context.client.clone();
    loop {
        let registered = idle(node.wait_for(Option::is_some)).await.ok().and_then(|node| node.clone());
        let Some(registered) = registered else { return };
        let result = lease.renew(&context, &client, uid_of(&registered)).await;
        // A retry has the normal timeout, because a slow link needs longer for a new connection.
        client = if result.is_ok() { context.client.with_timeout(TIMEOUT) } else { context.client.clone() };
        let delay = match &result {
            Ok(()) => {
                backoff.reset();
                rejections.reset();
                jitter(context.config.renewal_interval(), 0.04)
            }
            Err(error) if error.is_transient() => backoff.delay_after(error),
            Err(error) => {
                log_failure("renew the node's lease", error);
                rejections.next_delay()
            }
        };
        context.record_connection(result.err().as_ref()).await;
        pause(delay).await;
    }
}

impl Lease {
    async fn renew(&mut self, context: &Context, client: &Client, node_uid: &str) -> Result<(), Error> {
        let name = &context.config.node_name;
        let path = format!("{LEASES}/{}", encode(name));
        if self.owner.as_deref() == Some(node_uid) {
            let patch = json!({"spec": {"renewTime": self.next_time()}});
            match client.metadata_only().patch(&path, Patch::Merge, &patch).await {
                Err(error) if error.is_not_found() => self.owner = None,
                renewed => return renewed.map(drop),
            }
        }
        let exists = match client.get(&path).await {
            Ok(lease) => {
                self.renewed = view::Lease::new(&lease).spec().renew_time().and_then(|time| time.parse().ok());
                true
            }
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error),
        };
        let seconds = context.config.renewal_interval().as_secs().saturating_mul(4).clamp(1, 86_400);
        let mut lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {
                "name": name,
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node_uid}],
            },
            "spec": {"holderIdentity": name, "leaseDurationSeconds": seconds, "renewTime": self.next_time()},
        });
        if !exists {
            client.create(LEASES, &lease).await?;
        }
        // This ends the tracking of field managers, whose entries would be the larger part of each response.
        lease["metadata"]["managedFields"] = json!([{}]);
        client.metadata_only().patch(&path, Patch::Merge, &lease).await?;
        self.owner = Some(node_uid.to_owned());
        Ok(())
    }

    fn next_time(&mut self) -> String {
        let time = renew_time(self.renewed, Timestamp::now());
        self.renewed = Some(time);
        format!("{time:.6}")
    }
}

/// Returns the next `renewTime`. It increases even if the clock was set back, because the control plane would regard an
/// earlier one as silence.
fn renew_time(previous: Option<Timestamp>, now: Timestamp) -> Timestamp {
    let earliest = previous.and_then(|previous| previous.checked_add(SignedDuration::from_millis(1)).ok());
    earliest.map_or(now, |earliest| earliest.max(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renew_time_never_decreases() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        assert_eq!(renew_time(None, at(5)), at(5));
        assert_eq!(renew_time(Some(at(4)), at(5)), at(5));
        assert_eq!(format!("{:.6}", renew_time(Some(at(60)), at(5))), "1970-01-01T00:01:00.001000Z");
    }
}
