//! Reports the ports of Services on which the node cannot listen.

use husk_apiserver::Objects;
use husk_node::net::ServiceProblem;
use husk_util::idle;
use serde_json::json;
use tokio::sync::watch;

/// Logs each new problem and records it as an event of its Service, for the lifetime of the agent.
pub(crate) async fn report(mut problems: watch::Receiver<Vec<ServiceProblem>>, objects: Objects, node: String) {
    let mut reported = Vec::new();
    loop {
        let current = problems.borrow_and_update().clone();
        for ServiceProblem { namespace, name, uid, message, reason, .. } in
            current.iter().filter(|new| !reported.contains(*new))
        {
            tracing::warn!(service = format!("{namespace}/{name}"), "{message}");
            let service = json!({"metadata": {"namespace": namespace, "name": name, "uid": uid}});
            if let Err(error) = objects.record_service_warning(&service, &node, reason, message).await {
                tracing::warn!(%error, "cannot record an event of a Service");
            }
        }
        reported = current;
        if idle(problems.changed()).await.is_err() {
            return;
        }
    }
}
