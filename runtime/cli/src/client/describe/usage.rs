//! The memory and the fuel of a pod's exited containers, which the agent keeps in the pod's timeline.

use husk_timeline::Row;
use jiff::{SignedDuration, Timestamp};

/// Maximum difference between the times of an exit in the status, which has whole seconds, and in the timeline.
const MAX_TIME_DIFFERENCE: SignedDuration = SignedDuration::from_secs(2);

/// The timeline's rows about resource usage that have not been shown, oldest first.
#[derive(Default)]
pub(super) struct Exits(Vec<Row>);

impl Exits {
    /// Fetches the rows of a pod. There are none if the server has no timeline for it, or denies access.
    #[cfg(feature = "tools")]
    pub(super) async fn fetch(agent: &crate::client::connection::Agent, pod: &serde_json::Value) -> Self {
        let meta = husk_api::view::meta(pod);
        let path = crate::client::exec::path(meta.namespace(), meta.name(), "timeline");
        let document = agent.json(crate::client::connection::ApiRequest::get(path)).await.ok();
        let document = document.and_then(|json| serde_json::from_value::<husk_timeline::Document>(json).ok());

        let mut rows = document.map(|document| document.changes).unwrap_or_default();
        rows.retain(|row| row.kind == husk_timeline::Kind::Event && row.what == husk_timeline::USAGE);
        Self(rows)
    }

    /// Removes and returns the usage of the container's latest exit at this time.
    pub(super) fn take(&mut self, container: &str, finished: Timestamp) -> Option<String> {
        let index = self.0.iter().rposition(|row| {
            row.container.as_deref() == Some(container)
                && row.time.is_some_and(|time| time.duration_since(finished).abs() <= MAX_TIME_DIFFERENCE)
        })?;
        Some(self.0.remove(index).detail)
    }
}
