//! Maintenance of the volumes of running pods: updates their files when the source objects change, and enforces their
//! size limits.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::pod::sandbox::{NodeDeps, Sandbox};
use crate::pod_object::PodObject;
use crate::volumes::{Limits, MountedImages};

/// Minimum interval between measurements of a pod's volumes.
const PERIOD: Duration = Duration::from_secs(2);
/// Spend at most 1/50 of a CPU's time on measuring a pod's volumes.
const PAUSE_FACTOR: u32 = 50;
/// Maximum interval for memory-backed volumes, whatever the cost, because nothing else limits their size.
const MEMORY_PERIOD: Duration = Duration::from_secs(5);

/// A pod whose volumes exist: its object and its sandbox.
pub(crate) type RefreshTarget = (PodObject, Arc<Sandbox>);

/// The state of a task that follows the changes of ConfigMaps and Secrets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Updating {
    /// No update is running.
    #[default]
    Idle,
    /// An update is running.
    Running,
    /// An update is running, and another is needed because something changed after it started.
    RunningAndStale,
}

/// Updates the volumes of pods. Blocks while the files are written.
pub(crate) fn update(deps: &NodeDeps, pods: &[RefreshTarget]) {
    // Image volumes never change.
    let images = MountedImages::default();
    for (pod, sandbox) in pods {
        let pod = &pod.to_pod();
        sandbox.volumes.update(deps.volume_context(pod, &images));
        sandbox.account.iter().for_each(|account| account.update(pod));
    }
}

/// Measures a pod's volumes periodically. Returns a message when one exceeds its limit, or `None` when the pod is gone.
pub(crate) async fn wait_for_limit_exceeded(limits: Limits, sandbox: Weak<Sandbox>) -> Option<String> {
    let mut pause = PERIOD;
    loop {
        tokio::time::sleep(pause).await;
        let (sandbox, limits) = (sandbox.upgrade()?, limits.clone());
        let is_memory_backed = limits.is_memory_backed();
        let measured = husk_util::task::spawn_blocking(move || {
            let started = Instant::now();
            (limits.exceeded(&sandbox.volumes), started.elapsed())
        });
        let (message, took) = measured.await.ok()?;
        if message.is_some() {
            return message;
        }
        pause = pause_after(took, is_memory_backed);
    }
}

fn pause_after(took: Duration, is_memory_backed: bool) -> Duration {
    let pause = PERIOD.max(took * PAUSE_FACTOR);
    if is_memory_backed { pause.min(MEMORY_PERIOD) } else { pause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_capped_for_memory_volumes() {
        for (took, on_disk, in_memory) in [(0, 2, 2), (80, 4, 4), (2000, 100, 5)] {
            let pauses = [false, true].map(|of_memory| pause_after(Duration::from_millis(took), of_memory).as_secs());
            assert_eq!(pauses, [on_disk, in_memory]);
        }
    }
}
