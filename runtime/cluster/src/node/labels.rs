//! Sets the configured labels on a Node that existed before, once per run of the agent.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{object, path};
use crate::context::Context;
use crate::json::{fields, uid_of};
use crate::refusals::Refusals;
use crate::{Error, Patch};

#[derive(Default)]
pub(super) struct Labels {
    /// The uid of the Node whose labels have been set. Administrators may change them afterwards.
    labelled: String,
    refusals: Refusals,
    /// The time at which labels that the cluster has refused are sent again.
    pub(super) retry_at: Option<Instant>,
}

impl Labels {
    /// Sends the labels if that is due, and returns the Node that results.
    pub(super) async fn update(
        &mut self,
        context: &Context,
        status: &Value,
        remote: &Value,
    ) -> Result<Option<Value>, Error> {
        if self.labelled == uid_of(remote) || self.retry_at.is_some_and(|time| time > Instant::now()) {
            return Ok(None);
        }
        self.retry_at = None;

        let labels = object::labels(&context.config, status);
        let mut node = None;
        if fields(&labels).any(|(key, value)| remote["metadata"]["labels"][key] != *value) {
            let patch = json!({"metadata": {"labels": labels}});
            match context.client.patch(&path(&context.config.node_name), Patch::Merge, &patch).await {
                Ok(patched) => node = Some(patched),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) if error.is_forbidden() => {
                    self.retry_at = Some(Instant::now() + self.refusals.record(&context.client));
                    if self.refusals.should_report() {
                        report(&error);
                    }
                    return Ok(None);
                }
                Err(error) => report(&error),
            }
        }

        *self = Self { labelled: uid_of(remote).to_owned(), ..Self::default() };
        Ok(node)
    }
}

fn report(error: &Error) {
    tracing::warn!(%error, "cannot set the Node's labels; correct --node-labels");
}
