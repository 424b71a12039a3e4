//! The container statuses that decide a pod's phase and conditions.

use crate::status::{ContainerStatus, PodStatus};

/// The statuses of a pod's init and app containers, for lookup by name.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statuses<'a> {
    /// Statuses of the init containers.
    pub init: &'a [ContainerStatus],
    /// Statuses of the app containers.
    pub app: &'a [ContainerStatus],
}

impl<'a> Statuses<'a> {
    /// Returns the status of the container with the given name.
    pub fn find(&self, name: &str) -> Option<&'a ContainerStatus> {
        self.init.iter().chain(self.app).find(|status| status.name == name)
    }
}

impl<'a> From<&'a PodStatus> for Statuses<'a> {
    fn from(status: &'a PodStatus) -> Self {
        Self { init: &status.init_container_statuses, app: &status.container_statuses }
    }
}
