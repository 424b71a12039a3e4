//! Connects the preparation of successors to the agent's own kubelet.

use std::path::PathBuf;
use std::sync::Arc;

use husk_apiserver::BoxFuture;
pub(crate) use husk_apiserver::internal::preparation::{Preparation, Preparer, Stage};
use serde_json::Value;
use tokio::sync::watch;

use crate::node::LocalNode;

/// Returns the preparer for the pods of the agent's own kubelet.
pub(crate) fn kubelet_preparer(node: &Arc<LocalNode>, data_dir: PathBuf, references: watch::Receiver<u64>) -> Preparer {
    let node = Arc::downgrade(node);
    let prepare = move |pod: Value, base| -> BoxFuture<Result<Box<dyn Send>, String>> {
        let node = node.clone();
        Box::pin(async move {
            let pod = husk_api::from_json(&pod).map_err(|error| error.to_string())?;
            let work = node.upgrade().map(|node| husk_node::internal::prepare(&node, pod, base));
            Ok(Box::new(work.ok_or("the agent is stopping")?.await?) as Box<dyn Send>)
        })
    };
    Preparer::new(Arc::new(prepare), data_dir, references)
}
