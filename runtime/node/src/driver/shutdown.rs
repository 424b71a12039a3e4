//! Stops the driver.

use std::time;

use super::{Driver, Slot};
use crate::pod::SandboxOperation;
use crate::pod::directory::{pod_dir, remove};

/// Time that the kubelet waits for its guests at shutdown. A killed guest exits at its next preemption check.
const SHUTDOWN_TIMEOUT: time::Duration = time::Duration::from_secs(10);

impl Driver {
    /// Kills all guests and cleans up after the pods when the driver stops.
    pub(super) async fn kill_all_and_clean_up(mut self) {
        self.hooks.drain().for_each(|(_, task)| task.abort());
        self.pulls.drain().for_each(|(_, task)| task.abort());
        self.instances.values_mut().for_each(Slot::kill);
        for local in self.pods.values() {
            if let SandboxOperation::SettingUp { cancelled, .. } = &local.operation {
                cancelled.notify_one();
            }
        }

        let idle = async {
            while self.is_busy() {
                // Actions that the core returns from here on are not executed.
                let Some(result) = self.results.recv(&self.node).await else { break };
                self.handle_task_results(result);
            }
        };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, idle).await.is_err() {
            tracing::warn!("guests are still running after being killed");
        }
        self.close_saved_logs().await;
        // Keep the volumes if the pods will be restored.
        if self.checkpointer.is_none() {
            for pod in self.pods.keys() {
                remove(&pod_dir(&self.config.data_dir, pod));
            }
        }
    }

    fn is_busy(&self) -> bool {
        !self.instances.is_empty() || self.pods.values().any(|local| !matches!(local.operation, SandboxOperation::None))
    }
}
