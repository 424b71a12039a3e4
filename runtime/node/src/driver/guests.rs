//! Keeps the conditions about running guests up to date: their failing duties, outdated variables and simulated
//! peripherals.

use husk_core::Action;
use husk_core::io::{InstanceRef, PodUid};

use super::{Driver, TaskResult};
use crate::findings::{FindingKind, ObjectName};
use crate::pod::conditions;
use crate::pod::env_sources::Sources;
use crate::pod::upkeep::Updating;
use crate::pod::variables::Variables;
use crate::references::revision;

impl Driver {
    /// Derives a pod's conditions from the findings, and publishes its status if they have changed.
    pub(super) fn publish_guest_conditions(&mut self, pod: &PodUid) {
        if self.update_guest_conditions(pod)
            && let Some(update) = self.status_of(pod.clone())
        {
            self.notify(update);
        }
    }

    /// Like [`Self::publish_guest_conditions`], for a status that is about to be published. Returns whether they changed.
    pub(super) fn update_guest_conditions(&mut self, pod: &PodUid) -> bool {
        let now = self.now();
        let Some(local) = self.pods.get_mut(pod) else { return false };

        let new = {
            let all = self.findings.0.borrow();
            let mut findings = Vec::new();
            let mut simulated = Vec::new();
            // The order of the spec keeps the message from depending on the order of the reports.
            for container in local.containers() {
                let own = all.iter().filter(|it| it.pod == *pod && it.container == container.name);
                let output = self.logs.output(pod, &container.name);
                if output.is_some_and(|output| output.instances.borrow().running().is_some()) {
                    findings.extend(own);
                    simulated.extend(self.deps.devices.simulated_claims(container));
                }
            }

            let mut new = conditions::derive(&findings, local.restart());
            new.extend(conditions::simulated(&simulated));
            new
        };
        if new.is_empty() && local.guest_conditions.is_none() {
            return false;
        }

        let has_changed = local.guest_conditions.get_or_insert_default().replace(new, now);
        if let Some(event) = local.guest_conditions.as_mut().and_then(|guest| guest.take_event(pod, now)) {
            self.execute(Action::Record { event });
        }
        has_changed
    }

    /// Records the events about duties that are to be repeated, or that their rate limit has delayed.
    pub(super) fn record_due_duty_events(&mut self) {
        let now = self.now();
        let mut events = Vec::new();
        for (pod, local) in &mut self.pods {
            events.extend(local.guest_conditions.as_mut().and_then(|guest| guest.take_event(pod, now)));
        }

        for event in events {
            self.execute(Action::Record { event });
        }
    }

    /// Starts to compare the variables of running containers with the objects that have changed.
    pub(super) fn check_variables(&mut self) {
        if self.reading_variables != Updating::Idle {
            self.reading_variables = Updating::RunningAndStale;
            return;
        }

        let mut changed = Vec::new();
        for local in self.pods.values() {
            let revisions = |object: &ObjectName| revision(&local.pod.metadata, &*self.deps.references, object);
            for (instance, variables) in &local.variables {
                if !local.is_pinned()
                    && variables.needs_reading(&revisions)
                    && let Some(container) = local.container(&instance.container)
                {
                    changed.push((instance.clone(), variables.clone(), local.pod.clone(), container.clone()));
                }
            }
        }
        if changed.is_empty() {
            return;
        }

        self.reading_variables = Updating::Running;
        let deps = self.deps.clone();
        self.spawn_blocking_task(move || {
            let mut read = Vec::new();
            for (instance, mut variables, pod, container) in changed {
                let revisions = |object: &ObjectName| revision(&pod.metadata, &*deps.references, object);
                variables.update(&container, &Sources::new(&pod.to_pod(), &deps, None), &revisions);
                read.push((instance, variables));
            }
            TaskResult::VariablesRead(read)
        });
    }

    pub(super) fn handle_variables(&mut self, read: Vec<(InstanceRef, Variables)>) {
        for (instance, variables) in read {
            let mut running = self.pods.get_mut(&instance.pod).into_iter().flat_map(|local| &mut local.variables);
            if let Some((_, known)) = running.find(|(known, _)| *known == instance) {
                *known = variables;
                self.publish_variables(&instance.pod);
            }
        }

        if std::mem::take(&mut self.reading_variables) == Updating::RunningAndStale {
            self.check_variables();
        }
    }

    /// Updates the findings about the variables of a pod's running containers, and its conditions.
    pub(super) fn publish_variables(&mut self, pod: &PodUid) {
        let Some(local) = self.pods.get(pod) else { return };
        for (instance, variables) in &local.variables {
            let outdated = Vec::from_iter(variables.outdated().cloned());
            let is_outdated = !outdated.is_empty() && !local.is_pinned();
            self.findings.set_variables(instance, is_outdated.then_some(FindingKind::OutdatedVariables(outdated)));
        }
        self.publish_guest_conditions(pod);
    }

    /// Follows the variables of an instance that has started.
    pub(super) fn follow_variables(&mut self, instance: &InstanceRef, variables: Variables) {
        if let Some(local) = self.pods.get_mut(&instance.pod).filter(|_| !variables.is_empty()) {
            local.variables.push((instance.clone(), variables));
        }
    }

    /// Forgets the variables of an instance that has exited.
    pub(super) fn forget_variables(&mut self, instance: &InstanceRef) {
        if let Some(local) = self.pods.get_mut(&instance.pod) {
            local.variables.retain(|(known, _)| known != instance);
        }
        self.findings.set_variables(instance, None);
    }
}
