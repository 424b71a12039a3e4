//! The container statuses that decide a pod's phase and conditions.

use crate::lookup;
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
        self.init.iter().chain(self.app).find(|status| lookup::is_same(&status.name, name))
    }

    /// Like [`find`](Self::find), but without a scan if the statuses are generated ones. `index` is the container's
    /// position in its list of the spec.
    pub(crate) fn find_at(&self, index: usize, name: &str) -> Option<&'a ContainerStatus> {
        let init = self.init.get(index).filter(|status| lookup::is_same(&status.name, name));
        init.or_else(|| self.app.get(position(self.app, index, name)?)).or_else(|| self.find(name))
    }
}

/// Returns the position of a container's status in a list. A generated list needs no scan, because it either has the
/// status at `index`, the container's position in the spec, or is sorted by name.
pub(crate) fn position(statuses: &[ContainerStatus], index: usize, name: &str) -> Option<usize> {
    let matches = |index: &usize| statuses.get(*index).is_some_and(|status| lookup::is_same(&status.name, name));
    if matches(&index) {
        return Some(index);
    }

    let sorted = statuses.partition_point(|status| lookup::compare(&status.name, name).is_lt());
    Some(sorted).filter(matches).or_else(|| (0..statuses.len()).find(matches))
}

impl<'a> From<&'a PodStatus> for Statuses<'a> {
    fn from(status: &'a PodStatus) -> Self {
        Self { init: &status.init_container_statuses, app: &status.container_statuses }
    }
}
