//! Connects the preparation of successors to the agent's own kubelet.

use std::path::PathBuf;
use std::sync::Arc;

use husk_apiserver::BoxFuture;
pub(crate) use husk_apiserver::preparation::{Preparation, Preparer, Stage};
use husk_node::Kubelet;
use serde_json::Value;
use tokio::sync::watch;

/// Returns the preparer for the pods of the agent's own kubelet.
pub(crate) fn kubelet_preparer(node: &Arc<Kubelet>, data_dir: PathBuf, references: watch::Receiver<u64>) -> Preparer {
    let node = Arc::downgrade(node);
    let prepare = move |pod: Value, base| -> BoxFuture<Result<Box<dyn Send>, String>> {
        let node = node.clone();
        Box::pin(async move {
            let pod = husk_api::from_json(&pod).map_err(|error| error.to_string())?;
            let work = node.upgrade().map(|node| node.prepare(pod, base));
            Ok(Box::new(work.ok_or("the agent is stopping")?.await?) as Box<dyn Send>)
        })
    };
    Preparer::new(Arc::new(prepare), data_dir, references)
}
