//! Periodic sampling of the resource usage of running pods.

use std::collections::HashMap;

use husk_core::Input;
use husk_core::io::{InstanceRef, PodUid};
use husk_engine::Container;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::{Driver, Slot, TaskResult};
use crate::stats::usage::{ContainerUsage, PERIOD, PodResourceUsage};

/// Returns the timer for sampling.
pub(super) fn measurements() -> Interval {
    let mut measurements = tokio::time::interval_at(Instant::now() + PERIOD, PERIOD);
    measurements.set_missed_tick_behavior(MissedTickBehavior::Delay);
    measurements
}

impl Driver {
    /// Returns the running containers.
    pub(super) fn running(&self) -> impl Iterator<Item = (&InstanceRef, &Container)> {
        self.instances.iter().filter_map(|(instance, slot)| match slot {
            Slot::Running(container) => Some((instance, container)),
            Slot::Starting { .. } => None,
        })
    }

    /// Samples the current resource usage of all pods.
    pub(super) fn measure(&self) {
        let set_up_pods = self.pods.iter().filter_map(|(uid, local)| Some((uid, local, local.share.as_ref()?)));
        let mut pods: HashMap<PodUid, PodResourceUsage> = set_up_pods
            .map(|(uid, local, share)| {
                (uid.clone(), PodResourceUsage { pod: local.pod.clone(), cpu: share.cpu(), containers: Vec::new() })
            })
            .collect();
        for (instance, container) in self.running() {
            let Some(pod) = pods.get_mut(&instance.pod) else { continue };
            pod.containers.push(ContainerUsage {
                name: instance.container.to_string(),
                cpu: container.cpu(),
                memory: container.memory(),
                fuel: container.fuel(),
                cores: 0.0,
            });
            if container.take_log_throttled() {
                let message = format!(
                    "Container writes more than {} bytes a second to its log and is being throttled (husk.containerLogRate)",
                    self.config.limits.log.rate
                );
                let event = Input::Remark { instance: instance.clone(), reason: "LogThrottled".into(), message };
                let _ = self.result_sender.send(TaskResult::Input(event));
            }
        }
        pods.values_mut().for_each(|pod| pod.containers.sort_unstable_by(|one, other| one.name.cmp(&other.name)));
        self.measures.record(self.now(), pods);
        self.update_memory_limit();
    }
}
