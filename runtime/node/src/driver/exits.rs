//! Stops containers, and reports their exits and the failures of their hooks.

use husk_core::Input;
use husk_core::io::{Hook, InstanceRef, Outcome};
use husk_core::runtime::StopReason;
use husk_core::shortage::MemoryLimit;
use husk_engine::{Consumption, StopCause};

use super::{Driver, Slot};
use crate::container::instance::{self, ExecFailure};
use crate::exits::Exit;
use crate::hooks::{HOOK_FAILED, HookOutcome, HookWarning};

impl Driver {
    /// Sends an instance its stop signal. The image's signal replaces `signal` unless the container specifies one.
    pub(super) fn send_stop_signal(&self, instance: &InstanceRef, signal: &str) {
        let Some(Slot::Running(container)) = self.instances.get(instance) else { return };

        // After a forced deletion, the core no longer shows the pod's spec.
        let spec = self.pods.get(&instance.pod).and_then(|local| local.container(&instance.container));
        let is_default = spec.is_some_and(|spec| spec.lifecycle.iter().all(|it| it.stop_signal.is_none()));
        let signal = container.image_stop_signal().filter(|_| is_default).unwrap_or(signal);

        match self.node.stopping(self.now(), instance).map(|stopping| stopping.reason) {
            Some(StopReason::LivenessProbe) => container.set_stop_cause(StopCause::LivenessProbe),
            Some(StopReason::StartupProbe) => container.set_stop_cause(StopCause::StartupProbe),
            // Such a kill is no sign of a hang.
            _ if husk_core::signal::number(signal) == Some(husk_core::signal::KILL) => {}
            _ => container.set_stop_cause(StopCause::Other),
        }
        instance::signal(container, signal);
    }

    pub(super) fn handle_hook_result(
        &mut self,
        instance: InstanceRef,
        hook: Hook,
        result: Result<HookOutcome, ExecFailure>,
    ) {
        self.hooks.remove(&(instance.clone(), hook));

        let result = match result {
            Ok(None) => Ok(()),
            Ok(Some(HookWarning { reason, message })) => {
                self.handle_input(Input::Remark { instance: instance.clone(), reason: reason.into(), message });
                Ok(())
            }
            Err(failure) => {
                self.report_failed_hook(&instance, hook, &failure);
                Err(failure.message())
            }
        };
        self.handle_input(Input::HookDone { instance, hook, result });
    }

    /// Records the cause of a hook's failure as an event. The hook's output may contain secrets, and events are widely
    /// readable, so it goes only to the container's log.
    fn report_failed_hook(&mut self, instance: &InstanceRef, hook: Hook, failure: &ExecFailure) {
        let name = match hook {
            Hook::PostStart => "postStart",
            Hook::PreStop => "preStop",
        };
        let message = format!("{name} hook failed: {}", failure.cause());

        if let ExecFailure::Failed { output, .. } = failure
            && !output.is_empty()
            && let Some(Slot::Running(container)) = self.instances.get(instance)
        {
            container.log_message(&format!("{message}: {output}"));
        }
        self.handle_input(Input::Remark { instance: instance.clone(), reason: HOOK_FAILED.into(), message });
    }

    pub(super) fn handle_exit(
        &mut self,
        instance: InstanceRef,
        mut outcome: Outcome,
        mut message: String,
        limit: MemoryLimit,
    ) {
        let stopping = self.node.stopping(self.now(), &instance);
        if stopping.is_some_and(|stopping| stopping.has_hook_overrun) {
            let cause = "it did not finish within the grace period; raise terminationGracePeriodSeconds";
            self.report_failed_hook(&instance, Hook::PreStop, &ExecFailure::failed(cause));
        }

        let limit = self.explain_kill(&instance, &mut outcome, &mut message).unwrap_or(limit);
        self.note_exit(&instance, outcome, &message);
        self.logs.ended(&instance);
        let slot = self.instances.remove(&instance);
        self.limit_exited_logs(&instance);
        self.forget_variables(&instance);

        let now = self.now();
        if let Some(Slot::Running(container)) = slot {
            self.histories.usage(now, &instance, Consumption::from_container(&container));
            if let Some(observer) = &self.config.on_exit {
                let stopped_for = stopping.map(|stopping| stopping.reason);
                observer(Exit {
                    instance: instance.clone(),
                    container,
                    outcome,
                    message: message.clone(),
                    stopped_for,
                });
            }
        }

        self.histories.input(now, &Input::Exited { instance: instance.clone(), outcome, message: message.clone() });
        husk_core::handle_exit(&mut self.node, now, &instance, outcome, message, limit);
    }
}
