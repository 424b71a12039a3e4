//! The node's heartbeat lease (NODE-01).

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::metadata::now;
use crate::objects::Objects;
use crate::resources::{LEASES, NODES};
use crate::storage::StorageError;

/// Lease duration in seconds, as upstream.
const LEASE_DURATION_SECONDS: i64 = 40;

impl Objects {
    /// Renews the node's lease, creating it if necessary.
    pub async fn renew_lease(&self, node: &str) -> Result<(), StorageError> {
        let key = LEASES.key("kube-node-lease", node);
        let time = format!("{:.6}", Timestamp::now());
        let mut renew = |lease: &mut Value| {
            lease["spec"]["renewTime"] = time.as_str().into();
            true
        };
        if self.modify(&key, &mut renew).await?.is_some() {
            return Ok(());
        }
        let object = self.read(&NODES.key("", node)).await?;
        let uid = object.map(|object| object.uid().to_owned());
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "name": node,
                "namespace": "kube-node-lease",
                "uid": uuid::Uuid::new_v4().to_string(),
                "creationTimestamp": now().to_string(),
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid}],
            },
            "spec": {"holderIdentity": node, "leaseDurationSeconds": LEASE_DURATION_SECONDS, "renewTime": time},
        });
        match self.insert(&key, lease).await {
            Ok(_) | Err(StorageError::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
