//! Persists a pod's record before a container starts, so that a crash cannot rerun a run-once container or a completed
//! init container (TERM-11).

use std::time::Duration;

use husk_core::Input;
use husk_core::io::InstanceRef;

use super::{Driver, TaskResult};

/// Interval between attempts to write a record that a container waits for.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Driver {
    /// Returns a future that resolves when the guest may run. The record of its start has already been passed to the
    /// checkpointer.
    ///
    /// A container that runs at most once waits until its start is on the disk. The first start of any other container
    /// waits for one write, which records that the init containers have completed, and proceeds even if that write
    /// fails. All other starts do not wait.
    pub(super) fn checkpoint_before_start(&self, instance: &InstanceRef) -> impl Future<Output = ()> + use<> {
        let is_required = self.node.runs_at_most_once(instance);
        let checkpointer = self.checkpointer.clone().filter(|_| self.needs_checkpoint(instance));
        let (sender, instance) = (self.result_sender.clone(), instance.clone());
        async move {
            let Some(checkpointer) = checkpointer else { return };
            let pod = instance.pod.clone();
            let Err(error) = checkpointer.flush_pod(&pod).await else { return };
            if !is_required {
                return;
            }
            let message = format!("The container must not run twice and waits until its start is recorded: {error}");
            let _ =
                sender.send(TaskResult::Input(Input::Remark { instance, reason: "FailedCheckpoint".into(), message }));
            loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                if checkpointer.flush_pod(&pod).await.is_ok() {
                    return;
                }
            }
        }
    }

    /// Returns whether an instance waits for a write of its pod's record.
    pub(super) fn needs_checkpoint(&self, instance: &InstanceRef) -> bool {
        self.node.runs_at_most_once(instance) || self.is_first_start_after_init(instance)
    }

    fn is_first_start_after_init(&self, instance: &InstanceRef) -> bool {
        let (Some(spec), Some(status)) = (self.node.spec(&instance.pod), self.node.status(&instance.pod)) else {
            return false;
        };
        let mut earlier = spec.init_containers.iter().take_while(|container| *container.name != *instance.container);
        let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses);
        earlier.any(|container| !container.is_sidecar())
            && statuses.any(|container_status| {
                *container_status.name == *instance.container && container_status.restart_count == 0
            })
    }
}
