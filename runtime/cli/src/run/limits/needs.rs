//! The memory that a container needs when its probes and hooks coincide.

use husk_api::k8s::{Container, ExecAction, LifecycleHandler, Probe};
use husk_engine::{Container as Instance, Need};

/// The memory that one run of a container needs.
#[derive(Clone, Debug, Default)]
pub(in crate::run) struct Needs {
    pub(super) bytes: u64,
    /// The parts of the container that have not run to their end, and whose memory is an estimate.
    pub(super) estimated: Vec<&'static str>,
    /// Whether the container is an HTTP handler, which has an instance for each request.
    pub(super) is_handler: bool,
}

impl Needs {
    /// Returns the needs of an instance that has exited. Its log counts with its full size, which may take days to reach.
    pub(in crate::run) async fn measure(instance: &Instance, container: &Container, log_bytes: u64) -> Self {
        let probe = |probe: &Option<Probe>| {
            let command = command(probe.as_ref().and_then(|probe| probe.exec.as_ref()));
            husk_api::probe_command(container, &command).unwrap_or(command)
        };
        let hook = |hook: Option<&LifecycleHandler>| command(hook.and_then(|hook| hook.exec.as_ref()));
        let hooks = container.lifecycle.as_ref();

        let mut needs = Self { is_handler: instance.has_http_handler(), ..Self::default() };
        let main = needs.count("HTTP handler", instance.main_memory());
        let mut exec = async |name, command: Vec<String>| needs.count(name, instance.exec_memory(&command).await);
        let post_start = exec("postStart hook", hook(hooks.and_then(|hooks| hooks.post_start.as_ref()))).await;
        let startup = exec("startup probe", probe(&container.startup_probe)).await;
        let liveness = exec("liveness probe", probe(&container.liveness_probe)).await;
        let readiness = exec("readiness probe", probe(&container.readiness_probe)).await;
        let pre_stop = exec("preStop hook", hook(hooks.and_then(|hooks| hooks.pre_stop.as_ref()))).await;

        // The first three phases exclude each other, but a stop can begin in any of them.
        needs.bytes = main + post_start.max(startup).max(liveness + readiness) + pre_stop + log_bytes;
        needs
    }

    fn count(&mut self, part: &'static str, need: Need) -> u64 {
        match need {
            Need::Measured(bytes) => bytes,
            Need::Estimated(bytes) => {
                self.estimated.push(part);
                bytes
            }
        }
    }
}

fn command(action: Option<&ExecAction>) -> Vec<String> {
    action.and_then(|action| action.command.clone()).unwrap_or_default()
}
