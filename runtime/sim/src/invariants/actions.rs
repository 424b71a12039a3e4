//! Invariants on the core's actions.

use std::time::Duration;

use husk_core::grace::DEFAULT_GRACE_SECONDS;
use husk_core::io::{Hook, InstanceRef};
use husk_core::record::PodRecord;
use husk_core::spec::{ProbeKind, RestartPolicy};
use husk_core::status::{ContainerState, PodStatus};
use husk_core::{Action, Instant, Node};

use super::model::{HookState, PodModel, Role, Sandbox};
use super::{InvariantChecker, rule};
use crate::broken::Violation;

/// Minimum time between the stop signal and SIGKILL.
const MINIMUM_GRACE: Duration = Duration::from_secs(2);

/// Event reasons with which the node terminates a pod.
const TERMINATION_REASONS: [&str; 6] =
    ["Evicted", "Preempted", "Terminated", "DeadlineExceeded", "TaintManagerEviction", "NodeShutdown"];

impl InvariantChecker {
    /// Checks an action. `slack` is the longest time that the simulated runtime may add to a deletion.
    pub(crate) fn action(
        &mut self,
        now: Instant,
        action: &Action,
        node: &Node,
        slack: Duration,
    ) -> Result<(), Violation> {
        let (shutting_down, suspending) = (self.shutting_down, self.suspending);
        let Some(pod) = self.pod_mut(action.pod()) else { return Ok(()) };
        // A shutdown does not terminate pods that are still waiting to be scheduled.
        pod.terminated_by_node |= shutting_down && !suspending && pod.scheduled;
        pod.suspended = suspending;
        // Within a step, only the actions after this one belong to the pod's termination.
        if matches!(action, Action::StatusChanged { .. }) && !pod.gone {
            pod.track_deletion(now, node, slack)?;
        }
        pod.action(now, action, node)
    }
}

impl PodModel {
    fn action(&mut self, now: Instant, action: &Action, node: &Node) -> Result<(), Violation> {
        let uid = self.uid.clone();
        rule!(self.exists(), now, "actions refer to existing pods", "{action:?}");
        match action {
            Action::SetUp { .. } => {
                self.check_may_start(now, action)?;
                let alive = self.containers.iter().any(|container| container.alive.is_some());
                let again = matches!(self.sandbox, Sandbox::Ordered | Sandbox::Ending);
                rule!(!alive && !again, now, "one sandbox at a time", "{uid} has one: {:?}", self.sandbox);
                self.sandbox = Sandbox::Ordered;
            }
            Action::PullImage { instance } => {
                self.check_may_start(now, action)?;
                self.check_post_start_order(now, instance)?;
                self.pull(now, instance)?;
            }
            Action::Start { instance } => {
                self.check_may_start(now, action)?;
                self.start(now, instance)?;
                let granted = node.allocated(&uid, &instance.container).cloned();
                if let Some(container) = self.container(&instance.container) {
                    (container.resources, container.pending_resize) = (granted, None);
                }
            }
            Action::Signal { instance, .. } => self.signal(now, instance, node)?,
            Action::Kill { instance } => self.kill(now, instance, node)?,
            Action::RunProbe { instance, kind, run, .. } => self.probe(now, instance, *kind, *run, node)?,
            Action::RunHook { instance, hook } => self.hook(now, instance, *hook, node)?,
            Action::CancelHook { instance, hook } => {
                let container = self.container(&instance.container);
                let runs = container.as_ref().is_some_and(|c| c.hooks[*hook as usize] == HookState::Runs);
                // A hook is also cancelled when its instance has just exited.
                let ended = container.as_ref().is_some_and(|container| container.alive.is_none());
                rule!(runs || ended, now, "only running hooks are cancelled", "{action:?}");
                if let Some(container) = container.filter(|container| container.alive.is_some()) {
                    container.hooks[*hook as usize] = HookState::Over;
                }
            }
            Action::UpdateResources { instance, revision, resources } => {
                let runs = self.is_instance_running(instance);
                rule!(runs && !self.gone, now, "only running instances are resized", "{action:?}");
                rule!(self.revision.is_none_or(|last| last < *revision), now, "revisions increase", "{action:?}");
                let allocated = node.allocated(&uid, &instance.container);
                rule!(allocated == Some(resources), now, "an instance gets its allocated resources", "{action:?}");
                self.revision = Some(*revision);
                if let Some(container) = self.container(&instance.container) {
                    container.pending_resize = Some((*revision, resources.clone()));
                }
            }
            Action::Teardown { .. } => {
                let alive: Vec<_> = self.containers.iter().filter(|c| c.alive.is_some()).map(|c| &c.name).collect();
                rule!(alive.is_empty(), now, "the sandbox is removed last", "{alive:?} of {uid} still run");
                self.sandbox = Sandbox::Ending;
            }
            Action::StatusChanged { .. } => {
                rule!(!self.gone, now, "a removed pod has no status changes", "{uid}");
                return self.status_changed(now, node);
            }
            Action::Gone { .. } => {
                rule!(!self.gone, now, "a pod is removed once", "{uid}");
                rule!(self.deletion_requested, now, "only deleted pods are removed", "{uid}");
                self.check_limit(now)?;
                self.gone = true;
            }
            // If the pod is already gone, a later `Forget` undoes this.
            Action::Persist { .. } => {}
            Action::Forget { .. } => {
                rule!(self.gone, now, "Forget follows Gone", "{uid}");
                let alive = self.containers.iter().any(|container| container.alive.is_some());
                rule!(!alive, now, "no container outlives its pod", "a container of {uid} still runs");
                self.forgotten = true;
            }
            Action::Record { event } => {
                let is_suspension = self.suspended && !self.deletion_requested && !self.terminated_by_node;
                if let Some(container) = event.container().and_then(|name| self.container(name)) {
                    match &*event.reason {
                        "Started" => container.started_at = Some(now),
                        "Killing" => {
                            container.stopping = true;
                            container.interrupted = is_suspension && !container.has_stop_cause;
                        }
                        _ => {}
                    }
                }
                self.scheduled |= event.reason == "Scheduled";
                self.terminated_by_node |=
                    TERMINATION_REASONS.contains(&&*event.reason) || event.reason.starts_with("OutOf");
                if event.reason == "SandboxChanged" {
                    (self.terminated_by_node, self.ends_by) = (false, None);
                }
                // A container that is stopped for its own reason may restart. Any other stop starts the pod's
                // termination.
                let caused =
                    || self.containers.iter().any(|own| own.has_stop_cause && Some(&*own.name) == event.container());
                if event.reason == "Killing"
                    && !self.deletion_requested
                    && !self.terminated_by_node
                    && self.all_apps_stopping()
                    && !caused()
                {
                    let grace = node.spec(&uid).and_then(|spec| spec.termination_grace_period_seconds);
                    let grace = u64::try_from(grace.unwrap_or(DEFAULT_GRACE_SECONDS)).unwrap_or_default();
                    self.ends_by.get_or_insert(now + Duration::from_secs(grace));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the instance exists and has started.
    fn is_instance_running(&self, at: &InstanceRef) -> bool {
        let container = self.containers.iter().find(|container| container.name == at.container);
        container.is_some_and(|container| container.alive == Some(at.attempt) && container.started)
    }

    /// Checks that nothing starts in a pod that is terminating or not yet scheduled.
    fn check_may_start(&self, now: Instant, action: &Action) -> Result<(), Violation> {
        let ends = self.gone || self.deletion_requested || self.phase.is_terminal();
        rule!(!ends, now, "nothing starts in a terminating pod", "{action:?}");
        rule!(self.scheduled, now, "nothing starts before the pod is scheduled", "{action:?}");
        Ok(())
    }

    fn pull(&mut self, now: Instant, at: &InstanceRef) -> Result<(), Violation> {
        let ready = self.sandbox == Sandbox::Ready;
        rule!(ready, now, "the sandbox is ready before a pull", "{at:?}");
        let Some(container) = self.container(&at.container) else { return Ok(()) };
        rule!(container.alive.is_none(), now, "one instance at a time", "{at:?} beside {:?}", container.alive);
        rule!(container.last_attempt.is_none_or(|last| last < at.attempt), now, "attempt numbers increase", "{at:?}");
        container.last_attempt = Some(at.attempt);
        self.began = true;
        let Some(container) = self.container(&at.container) else { return Ok(()) };
        (container.pulling, container.pulled) = (Some(at.attempt), None);
        Ok(())
    }

    fn start(&mut self, now: Instant, at: &InstanceRef) -> Result<(), Violation> {
        let (policy, restart_all) = (self.policy, self.restart_all);
        let index = self.containers.iter().position(|container| container.name == at.container);
        let Some(index) = index else { return Ok(()) };
        let role = self.containers[index].role;
        for (n, other) in self.containers.iter().enumerate() {
            let before = match role {
                Role::Init | Role::Sidecar => n < index,
                Role::App => true,
                Role::Ephemeral => false,
            };
            let done = match other.role {
                Role::Init => other.ended == Some(0) && other.alive.is_none(),
                Role::Sidecar => other.ever_started || !other.lost && other.ended.is_some(),
                Role::App | Role::Ephemeral => true,
            };
            rule!(!before || done, now, "init containers come first", "{at:?} before {} was done", other.name);
        }
        let container = &mut self.containers[index];
        rule!(container.pulled == Some(at.attempt), now, "the image is pulled before a start", "{at:?}");
        rule!(container.alive.is_none(), now, "one instance at a time", "{at:?} beside {:?}", container.alive);
        if let (Some(code), 0, false, false) = (container.ended, container.rule_count, container.may_rerun, restart_all)
        {
            let again = match (role, container.policy.unwrap_or(policy)) {
                (Role::Ephemeral, _) | (_, RestartPolicy::Never) => false,
                (Role::Init, _) | (_, RestartPolicy::OnFailure) => code != 0,
                (Role::Sidecar | Role::App, RestartPolicy::Always) => true,
            };
            rule!(again, now, "restart policies are honoured", "{at:?} after exit code {code}");
        }
        (container.started_at, container.stopping) = (None, false);
        container.interrupted = false;
        (container.alive, container.pulled, container.ended, container.may_rerun) =
            (Some(at.attempt), None, None, false);
        Ok(())
    }

    fn signal(&mut self, now: Instant, at: &InstanceRef, node: &Node) -> Result<(), Violation> {
        rule!(self.is_instance_running(at), now, "only running instances are signalled", "{at:?}");
        self.check_may_stop(now, at, node)?;
        let must_stop_in_order =
            self.deletion_requested && !self.terminated_by_node && !self.suspended && !self.deadline && !self.gone;
        let grace_expired = self.deletion.is_none_or(|deletion| deletion.timestamp <= now)
            || self.ends_by.is_some_and(|ends_by| ends_by <= now);
        let index = self.containers.iter().position(|container| container.name == at.container).unwrap_or_default();
        if must_stop_in_order
            && !grace_expired
            && self.containers[index].role == Role::Sidecar
            && !self.containers[index].has_stop_cause
        {
            // As upstream, a sidecar waits only for the next one. If that has already exited, it need not wait for
            // later ones.
            let next = self.containers.iter().skip(index + 1).position(|other| other.role == Role::Sidecar);
            for (n, other) in self.containers.iter().enumerate() {
                let first = match other.role {
                    Role::App => true,
                    Role::Sidecar => next.is_some_and(|next| n == index + 1 + next),
                    Role::Init | Role::Ephemeral => false,
                };
                let up = other.alive.is_some();
                rule!(!first || !up, now, "sidecars stop last", "{at:?} got its signal while {} was up", other.name);
            }
        }
        let container = &mut self.containers[index];
        rule!(container.signalled.is_none(), now, "one stop signal", "{at:?} got another");
        container.signalled = Some(now);
        Ok(())
    }

    fn kill(&mut self, now: Instant, at: &InstanceRef, node: &Node) -> Result<(), Violation> {
        self.check_may_stop(now, at, node)?;
        let forced = self.restart_all;
        let Some(container) = self.container(&at.container) else { return Ok(()) };
        rule!(container.alive == Some(at.attempt), now, "only existing instances are killed", "{at:?}");
        rule!(!container.killed, now, "killed once", "{at:?}");
        if container.started && !forced {
            let since = container.signalled.map(|at| now - at);
            let long_enough = since.is_some_and(|since| since >= MINIMUM_GRACE);
            rule!(long_enough, now, "KILL comes at least 2 s after the signal", "{at:?}: {since:?}");
        }
        container.killed = true;
        Ok(())
    }

    /// Checks that there is a reason to stop the instance.
    fn check_may_stop(&mut self, now: Instant, at: &InstanceRef, node: &Node) -> Result<(), Violation> {
        let granted = node.allocated(&self.uid, &at.container);
        let suspended = self.suspended;
        if let Some(container) = self.container(&at.container) {
            container.has_stop_cause |= suspended;
            // The stop continues even if the resize is reverted meanwhile.
            container.has_stop_cause |= container.restarts_for(granted);
        }
        let pod_ends = self.deletion_requested
            || self.terminated_by_node
            || self.deadline
            || self.restart_all
            || self.gone
            || self.all_apps_stopping();
        let caused = self.container(&at.container).is_some_and(|container| container.has_stop_cause);
        rule!(pod_ends || caused, now, "nothing is stopped without a cause", "{at:?}");
        Ok(())
    }

    fn probe(
        &mut self,
        now: Instant,
        at: &InstanceRef,
        kind: ProbeKind,
        run: u32,
        node: &Node,
    ) -> Result<(), Violation> {
        rule!(
            self.is_instance_running(at) && !self.gone,
            now,
            "only running instances are probed",
            "{kind:?} of {at:?}"
        );
        let ends = self.deletion_requested;
        let uid = self.uid.clone();
        let shows_running = node.status(&uid).is_some_and(|status| is_running(status, &at.container));
        let Some(container) = self.container(&at.container) else { return Ok(()) };
        rule!(shows_running, now, "probes come after postStart", "{kind:?} of {at:?}");
        let open = container.open_probes[kind as usize].replace(run);
        rule!(open.is_none(), now, "one run of a probe at a time", "{kind:?} of {at:?} beside {open:?}");
        if container.has_startup && kind != ProbeKind::Startup {
            let passed = node.probe_verdict(&uid, &at.container, ProbeKind::Startup);
            rule!(passed == Some(true), now, "startup gates the others", "{kind:?} of {at:?}");
        }
        let stops = ends && container.role != Role::Sidecar && kind != ProbeKind::Readiness;
        rule!(!stops, now, "terminating pods get only readiness probes", "{kind:?} of {at:?}");
        Ok(())
    }

    fn hook(&mut self, now: Instant, at: &InstanceRef, hook: Hook, node: &Node) -> Result<(), Violation> {
        let is_due = !self.gone || hook == Hook::PreStop;
        rule!(self.is_instance_running(at) && is_due, now, "hooks run only in running instances", "{hook:?} of {at:?}");
        if hook == Hook::PreStop {
            self.check_may_stop(now, at, node)?;
        }
        let Some(container) = self.container(&at.container) else { return Ok(()) };
        let before = std::mem::replace(&mut container.hooks[hook as usize], HookState::Runs);
        rule!(before == HookState::Not, now, "each hook runs once", "{hook:?} of {at:?}");
        rule!(container.signalled.is_none(), now, "preStop comes before the signal", "{hook:?} of {at:?}");
        Ok(())
    }
}

pub(super) fn is_running(status: &PodStatus, name: &str) -> bool {
    let mut all = status.init_container_statuses.iter().chain(&status.container_statuses);
    all.any(|container| container.name == name && matches!(container.state, ContainerState::Running { .. }))
}

/// Checks that a record round-trips through serialization.
pub(crate) fn check_record(now: Instant, record: &PodRecord, bytes: &[u8]) -> Result<(), Violation> {
    let read = PodRecord::from_bytes(bytes);
    rule!(read.as_ref() == Ok(record), now, "records round-trip", "{read:?} of {record:?}");
    Ok(())
}
