//! Executes the actions of `husk-core`, the pod state machine, and reports the results of processes, probes and hooks
//! back to it.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use husk_core::io::{InstanceRef, Outcome, ProbeOutcome, Urgency};
use husk_core::{Action, Input, signal};
use husk_mcu_wire::admission::Region;
use husk_mcu_wire::manifest::Command;
use husk_mcu_wire::message::NodeEvent;

use crate::agent::Agent;
use crate::agent::pods::{Live, Process, Role, share};
use crate::engine::instance::Termination;

const KILL: i32 = 9;
const TERM: i32 = 15;
/// Signals that `husk:lifecycle` has a name for. All others are delivered as TERM.
const NAMED_SIGNALS: [i32; 6] = [1, 2, 3, 10, 12, 28];

impl Agent<'_> {
    /// Executes all pending actions. Returns whether there were any.
    #[inline(never)]
    pub(crate) fn execute_actions(&mut self) -> bool {
        let mut any = false;
        while let Some(action) = self.node.poll_action() {
            any = true;
            self.execute_action(action);
        }
        any
    }

    /// Executes one action. Returns `None` if its pod, container or process does not exist.
    fn execute_action(&mut self, action: Action) -> Option<()> {
        let pod = self.pods.iter_mut().find(|pod| pod.uid == *action.pod())?;
        match action {
            Action::StatusChanged { .. } | Action::Record { .. } | Action::Gone { .. } => {
                pod.revision = pod.revision.wrapping_add(1);
            }
            // Non-urgent state can be rediscovered after a reset, so it is not worth the flash wear.
            Action::Persist { urgency, .. } => pod.is_unsaved |= urgency == Urgency::Soon,
            Action::Forget { .. } if !pod.is_of_bundle() => {
                let number = pod.number;
                self.gateway.forget(number);
            }
            Action::Forget { .. } => {
                let number = pod.number;
                self.forget(number);
            }
            // The pod's memory regions and code have been in place since admission.
            Action::SetUp { pod, attempt } => self.send_input(Input::SandboxReady { pod, attempt, ips: Vec::new() }),
            Action::Teardown { pod, attempt } => self.send_input(Input::TornDown { pod, attempt }),
            Action::PullImage { instance } => {
                self.send_input(Input::ImageReady { instance, image_id: String::new(), pulled: None })
            }
            // Resource updates never reach the core on a microcontroller.
            Action::UpdateResources { .. } => {}
            Action::Start { instance } => self.start(instance)?,
            Action::Signal { instance, signal } => {
                self.signal(self.running_container(&instance)?, signal::number(&signal)?)?
            }
            Action::Kill { instance } => self.signal(self.running_container(&instance)?, KILL)?,
            Action::RunProbe { instance, kind, run, timeout } => {
                let (at, role) = (self.running_container(&instance)?, Role::Probe { kind, run, timeout });
                let container = &self.containers[at];
                match container.spec.probes.iter().find(|probe| probe.0 == kind as u8)?.1 {
                    Some(command) => self.spawn(at, role, command, self.pods[container.pod].probe_region),
                    None if container.live.as_ref()?.is_ready => self.report(at, role, Ok(())),
                    None => self.report(at, role, Err("guest has not reported ready")),
                }
            }
            Action::RunHook { instance, hook } => {
                let at = self.running_container(&instance)?;
                let (_, command) = self.containers[at].spec.hooks.iter().find(|known| known.0 == hook as u8)?;
                self.spawn(at, Role::Hook(hook), command, self.containers[at].regions.1);
            }
            Action::CancelHook { instance, hook } => {
                let wanted = (self.running_container(&instance)?, Role::Hook(hook));
                self.remove(self.processes.iter().position(|process| (process.container, process.role) == wanted)?);
            }
        }
        Some(())
    }

    /// Returns the index of the container in which `instance` is running.
    fn running_container(&self, instance: &InstanceRef) -> Option<usize> {
        self.containers
            .iter()
            .position(|container| container.live.as_ref().is_some_and(|live| live.instance == *instance))
    }

    fn start(&mut self, instance: InstanceRef) -> Option<()> {
        if let Err(why) = self.pods.iter().find(|pod| pod.uid == instance.pod)?.programs {
            self.send_input(Input::StartFailed {
                instance,
                reason: "CreateContainerError".into(),
                message: why.into(),
            });
            return None;
        }
        let now = self.now();
        let (at, container) = (self.containers.iter_mut().enumerate())
            .find(|(_, known)| self.pods[known.pod].uid == instance.pod && known.spec.name == &*instance.container)?;
        let share = self.queue.add(now, self.pods[container.pod].share, share(container.spec.cpu))?;
        container.live = Some(Live { instance: instance.clone(), share, signal: None, is_ready: false, queued: 0 });
        let (command, region) = (container.spec.command, container.regions.0);
        // Only the first start: a container that its restart rules restart repeatedly must stay within the write
        // budget.
        self.pods[container.pod].is_urgent |= instance.attempt == 0 && self.node.runs_at_most_once(&instance);
        self.send_input(Input::Started { id: format!("husk://{}", instance.attempt), instance });
        self.spawn(at, Role::Main, command, region);
        Some(())
    }

    fn spawn(&mut self, container: usize, role: Role, command: Command<'static>, region: usize) {
        let (region, paused) = (Region::new(self.board, &command, region), self.now());
        let process = Process {
            container,
            role,
            command,
            region,
            instance: None,
            paused_at: paused,
            deadline: None,
            caller: Default::default(),
        };
        if self.processes.push(process).is_err() {
            self.on_process_exit(container, role, (Outcome::Signal(KILL), "too many processes".into()));
        }
    }

    fn signal(&mut self, container_index: usize, signal: i32) -> Option<()> {
        let container = &mut self.containers[container_index];
        if signal != KILL && container.spec.handles_signals {
            container.live.as_mut()?.signal = Some(if NAMED_SIGNALS.contains(&signal) { signal } else { TERM });
        } else if signal::ends_by_default(signal) {
            self.on_process_exit(container_index, Role::Main, (Outcome::Signal(signal), String::new()));
        }
        Some(())
    }

    /// Terminates a process without notifying the core. Returns its container index and role.
    pub(crate) fn remove(&mut self, process: usize) -> (usize, Role) {
        let Process { container, role, instance, .. } = self.processes.remove(process);
        if let Some(instance) = instance {
            self.pods[self.containers[container].pod].has_leaked |= !instance.end(self.hardware.processor);
        }
        (container, role)
    }

    /// Handles the exit of a process. When a container's main process exits, all its other processes are terminated.
    pub(crate) fn on_process_exit(&mut self, container_index: usize, role: Role, (outcome, message): Termination) {
        if role != Role::Main {
            return self.report(
                container_index,
                role,
                if outcome == Outcome::Code(0) { Ok(()) } else { Err("command failed") },
            );
        }
        while let Some(process) = self.processes.iter().position(|process| process.container == container_index) {
            self.remove(process);
        }
        self.release_devices(self.containers[container_index].spec.devices);
        let container = &mut self.containers[container_index];
        let Some(Live { instance, share, .. }) = container.live.take() else { return };
        self.queue.remove(share);
        let message =
            self.gateway.complete_trace(self.pods[container.pod].number, container.spec.command.module, message);

        // The status of a deleted pod is gone before a client can read it, so record the exit code as an event.
        if self.node.deletion(&instance.pod).is_some() {
            let stopped = NodeEvent::Stopped(self.pods[container.pod].number, container.number, outcome.exit_code());
            self.record_event(stopped);
        }
        self.reset_ready_period();
        self.send_input(Input::Exited { instance, outcome, message });
    }

    /// Reports the result of a probe or hook. The message never comes from a guest, because each distinct message costs
    /// an event on the agent's heap.
    pub(crate) fn report(&mut self, container_index: usize, role: Role, result: Result<(), &'static str>) {
        let Some(instance) = self.containers[container_index].live.as_ref().map(|live| live.instance.clone()) else {
            return;
        };
        match role {
            Role::Main => {}
            Role::Hook(hook) => {
                self.send_input(Input::HookDone { instance, hook, result: result.map_err(String::from) })
            }
            Role::Probe { kind, run, .. } => {
                let message = result.err().unwrap_or_default().into();
                let result = if result.is_ok() { ProbeOutcome::Success } else { ProbeOutcome::Failure };
                self.send_input(Input::ProbeResult { instance, kind, run, result, message });
            }
        }
    }
}
