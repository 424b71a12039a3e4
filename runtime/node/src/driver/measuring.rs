//! Periodic sampling of the resource usage of running pods.

use std::collections::HashMap;
use std::sync::Arc;

use husk_core::Input;
use husk_core::cpu::Usage;
use husk_core::io::{InstanceRef, PodUid};
use husk_engine::{CompilerUsage, Container, MemoryUse};

use super::{Driver, Slot, TaskResult};
use crate::stats::usage::{ContainerUsage, PodResourceUsage};

impl Driver {
    /// Returns the running containers.
    pub(super) fn running(&self) -> impl Iterator<Item = (&InstanceRef, &Container)> {
        self.instances.iter().filter_map(|(instance, slot)| match slot {
            Slot::Running(container) => Some((instance, container)),
            Slot::Starting { .. } => None,
        })
    }

    /// Samples the current resource usage of all pods.
    pub(super) fn measure(&mut self) {
        let placeholder = Arc::default();
        let mut pods = HashMap::with_capacity(self.pods.len());
        let mut objects = Vec::with_capacity(self.pods.len());
        for (uid, local) in &mut self.pods {
            // This covers the pods that start no container.
            local.pod.compact();

            let Some(share) = &local.share else { continue };
            let containers = Vec::with_capacity(local.users.len());
            pods.insert(uid.clone(), PodResourceUsage { pod: Arc::clone(&placeholder), cpu: share.cpu(), containers });
            objects.push((uid.clone(), local.pod.clone()));
        }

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
        for usage in self.engine.compiler_usage(&|instance| pods.contains_key(&instance.pod)) {
            self.add_compiler_usage(&usage, &mut pods);
        }

        pods.values_mut().for_each(|pod| pod.containers.sort_unstable_by(|one, other| one.name.cmp(&other.name)));
        self.measures.record_deferred(self.now(), pods, objects);
    }

    /// Adds the usage of compilers to that of their pod, and of the instance that waits or has waited for them.
    fn add_compiler_usage(&self, usage: &CompilerUsage, pods: &mut HashMap<PodUid, PodResourceUsage>) {
        let Some(pod) = pods.get_mut(&usage.instance.pod) else { return };
        pod.cpu.cpu += usage.total_cpu;

        let name = &*usage.instance.container;
        match pod.containers.iter_mut().find(|container| container.name == name) {
            Some(running) if self.instances.contains_key(&usage.instance) => running.cpu.cpu += usage.cpu,
            None if usage.memory > 0 => pod.containers.push(ContainerUsage {
                name: name.to_owned(),
                cpu: Usage { cpu: usage.cpu, ..Usage::default() },
                memory: MemoryUse { used: usage.memory, peak: usage.memory, ..MemoryUse::default() },
                fuel: 0,
                cores: 0.0,
            }),
            _ => {}
        }
    }
}
