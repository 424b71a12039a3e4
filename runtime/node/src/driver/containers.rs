//! Executes the actions that the core (the pod lifecycle state machine) requests for a container: image pulls, starts,
//! resizes, probes and hooks.

use std::sync::Arc;
use std::time;

use husk_core::io::{Hook, InstanceRef, PodUid, ProbeOutcome};
use husk_core::memory::Throttle;
use husk_core::shortage::MemoryLimit;
use husk_core::spec::{ProbeKind, PullPolicy, Resources};
use husk_core::{Input, reasons};
use husk_engine::{Container, LoadedCode, StaleCode, StartError, Warning};
use husk_images::{ImageUnavailable, PullContext, PullErrorKind, PullEvent, exec_programs, is_shell_in_builtin};
use husk_util::{inherit, monitor};
use k8s_openapi::api::core::v1::PodSpec;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::{Created, Driver, Slot, TaskResult};
use crate::container::instance::{self, MessagePolicy};
use crate::container::toolbox::Toolbox;
use crate::findings::FindingKind;
use crate::pod::directory::pod_dir;
use crate::pod::start::{self, Prepared};
use crate::pod::target_view::TargetView;
use crate::pod::{LocalPod, hung, module_pin};
use crate::probes::{self, Target};
use crate::{hooks, shares};

/// Maximum time for which a container waits for the first time slices of the sidecars before it.
const MAX_SIDECAR_DELAY: time::Duration = time::Duration::from_secs(2);

/// Returns whether a pod tolerates every taint and does not select Husk, as the add-ons of many clusters do.
fn is_for_any_node(spec: &PodSpec) -> bool {
    let tolerated = || spec.tolerations.iter().flatten().map(|it| it.key.as_deref().unwrap_or_default());
    let has_selector = spec.node_selector.iter().flatten().any(|(_, value)| value != "linux");

    tolerated().any(str::is_empty)
        && !tolerated().any(|key| key.starts_with("husk.dev/"))
        && spec.runtime_class_name.is_none()
        && !has_selector
}

impl Slot {
    pub(super) fn kill(&mut self) {
        match self {
            Self::Running(container) => container.kill(),
            Self::Starting { kill, cancelled } => {
                *kill = true;
                cancelled.notify_one();
            }
        }
    }
}

impl Driver {
    pub(super) fn pull(&mut self, instance: InstanceRef) {
        self.expand(&instance.pod);
        let Some(local) = self.pods.get(&instance.pod) else { return };
        let image = local.container(&instance.container).and_then(|c| c.image.clone()).unwrap_or_default();
        let images = self.deps.images_for(&local.pod.metadata, local.pod.spec());
        let (engine, base) = (self.engine.clone(), local.base.clone());
        // A later release may have moved the tag of a held or restored pod.
        let kept = crate::references::pinned_image(&local.pod.metadata, &image);
        let policy = match self.pull_policy(&instance).unwrap_or_default() {
            PullPolicy::Always if kept.is_some() => PullPolicy::IfNotPresent,
            PullPolicy::Always if self.deps.prepared.contains(&instance.pod) => PullPolicy::IfNotPresent,
            policy => policy,
        };
        let pin = module_pin(&local.pod.metadata, &image);
        let pull_context = self.pull_context(&instance, &image, local);
        let programs = local.container(&instance.container).map(exec_programs).unwrap_or_default();
        let (key, toolbox) = (instance.clone(), self.toolbox());
        let (sender, is_replica) = (self.result_sender.clone(), local.is_replica());
        let is_stray = is_replica && local.pod.to_pod().spec.as_ref().is_some_and(is_for_any_node);
        let images = if is_stray { images.skipping_linux() } else { images };
        let pod = self.node.spec(&instance.pod).zip(self.node.meta(&instance.pod));
        let requester =
            pod.map(|(spec, meta)| shares::requester(spec, meta, Some(instance.clone()))).unwrap_or_default();
        let task = self.spawn_task(async move {
            let mut cause = None;
            let found = async {
                let name = kept.as_deref().unwrap_or(&image);
                let found = images.ensure(name, pin, &base, policy, &pull_context, &mut cause).await?;
                if pin.is_some_and(|pin| pin.digest.to_string() != found.id) {
                    let message =
                        format!("Running the file {image}, not the module that was applied; run `husk apply`");
                    let event =
                        Input::Remark { instance: instance.clone(), reason: "ModuleNotApplied".into(), message };
                    let _ = sender.send(TaskResult::Input(event));
                }
                if engine.needs_compilation(&found.image).await {
                    let message = format!("Compiling image \"{image}\"; the container starts when this is done");
                    let event =
                        Input::Remark { instance: instance.clone(), reason: reasons::COMPILING.into(), message };
                    let _ = sender.send(TaskResult::Input(event));
                }
                let code = match toolbox.prepare(&engine, &found.image, &programs, &requester).await {
                    Ok(code) => code,
                    // The image is present, so these errors are reported when the container is created.
                    Err(error) if error.is_compile_error() || error.is_unsupported() => LoadedCode::default(),
                    Err(error) => return Err(error.into()),
                };
                Ok((found, code))
            };
            let found = found.await;
            match found {
                Ok((found, code)) => TaskResult::Image { instance, found, code },
                Err(ImageUnavailable { reason, message }) => {
                    // A cluster's DaemonSet may put a Linux image on every device for an unlimited time.
                    let is_refused = is_replica && cause == Some(PullErrorKind::Refused);
                    let reason = if is_refused { reasons::IMAGE_REFUSED } else { reason };
                    TaskResult::Input(Input::ImageFailed { instance, reason: reason.into(), message })
                }
            }
        });
        self.pulls.insert(key, task);
    }

    fn expand(&mut self, pod: &PodUid) {
        if let Some(local) = self.pods.get_mut(pod) {
            local.pod.expand();
        }
    }

    fn toolbox(&self) -> Arc<Toolbox> {
        Toolbox::new(self.deps.images.clone(), self.config.data_dir.clone())
    }

    /// Returns the credentials for a pull, and a callback that turns its progress into events.
    fn pull_context(&self, instance: &InstanceRef, image: &str, local: &LocalPod) -> PullContext {
        let (keys, warnings) = self.deps.pull_secrets(&local.pod.to_pod());
        let (sender, instance, image) = (self.result_sender.clone(), instance.clone(), image.to_owned());
        let send = move |input| drop(sender.send(TaskResult::Input(input)));
        let event_input = |instance: &InstanceRef, reason: &'static str, message| Input::Remark {
            instance: instance.clone(),
            reason: reason.into(),
            message,
        };
        let on_event = move |event| match event {
            PullEvent::Started => {
                for warning in &warnings {
                    send(event_input(&instance, "FailedToRetrieveImagePullSecret", warning.clone()));
                }
                send(Input::ImagePulling { instance: instance.clone() });
            }
            PullEvent::FailedWithFallback(why) => {
                let message = format!("Failed to pull image \"{image}\": {why}; using the image on the node");
                send(event_input(&instance, "Failed", message));
            }
        };
        PullContext { keys, on_event: Box::new(on_event) }
    }

    /// Cancels the pulls that no container is waiting for.
    pub(super) fn cancel_unneeded_pulls(&mut self) {
        self.pulls.retain(|instance, task| {
            let is_awaited = self.node.awaits_image(instance);
            if !is_awaited {
                task.abort();
            }
            is_awaited
        });
    }

    /// Runs image garbage collection, keeping the images that this node's pods may need, and removes `stale` code.
    pub(super) fn collect_images(&self, stale: StaleCode) {
        // Any image may belong to a pod that cannot be read yet.
        if self.checkpointer.as_ref().is_some_and(|checkpointer| !checkpointer.has_all_records()) {
            return;
        }

        let needed_images = self.pods.values().flat_map(|local| local.image_names()).collect();
        let images = self.deps.images.clone();
        let engine = self.engine.clone();
        let collection = async move {
            let warning = images.collect_and_report(needed_images).await;
            husk_util::task::detach(move || _ = engine.remove_code(stale));
            TaskResult::Collected(warning)
        };
        self.spawn_task(inherit(monitor("image-gc", collection)));
    }

    pub(super) fn pull_policy(&self, instance: &InstanceRef) -> Option<PullPolicy> {
        let spec = self.node.spec(&instance.pod)?;
        spec.container(&instance.container).map(|(_, container)| container.image_pull_policy)
    }

    pub(super) fn start(&mut self, instance: InstanceRef) {
        if self.refuse_displaced(&instance) || !self.reserve_start(&instance) {
            return;
        }

        self.catch_up_with_network_objects();
        self.expand(&instance.pod);
        let Some(local) = self.pods.get(&instance.pod) else { return };
        let target = local.target_of(&instance.container).and_then(|target| {
            let dir = pod_dir(&self.config.data_dir, &instance.pod).join("targets").join(&*instance.container);
            let output = self.logs.output(&instance.pod, &target.name)?;
            Some(start::Target { container: target.clone(), output, dir })
        });
        let allocated = self.node.allocated(&instance.pod, &instance.container);
        let throttle = allocated.and_then(|resources| self.throttle(&instance.pod, resources));
        let start = match local.start(&instance, allocated, throttle, target) {
            Ok(start) => start,
            Err(message) => {
                let (reason, message) = ("CreateContainerConfigError".into(), message.to_owned());
                return self.handle_input(Input::StartFailed { instance, reason, message });
            }
        };
        let log = local.logs.get(&*instance.container).cloned().unwrap_or_default();
        let [namespace, pod] = [&local.pod.metadata.namespace, &local.pod.metadata.name].map(Option::as_deref);
        let name = format!("{}/{}/{}", namespace.unwrap_or_default(), pod.unwrap_or_default(), instance.container);
        let (engine, deps, toolbox) = (self.engine.clone(), self.deps.clone(), self.toolbox());
        let sidecars = self.new_sidecars_before(&instance);
        let threads = local.file_threads.clone();
        let sender = self.result_sender.clone();
        let cancelled = Arc::new(Notify::new());
        self.instances.insert(instance.clone(), Slot::Starting { kill: false, cancelled: cancelled.clone() });
        self.spawn_task(async move {
            let deadline = time::Instant::now() + MAX_SIDECAR_DELAY;
            for sidecar in sidecars {
                sidecar.wait_for_first_slice(deadline.saturating_duration_since(time::Instant::now())).await;
            }

            let version = deps.references_version();
            let mut create = Box::pin(async {
                let prepared = match start.may_block() {
                    true => threads
                        .try_run(move || start.config(&deps))
                        .await
                        .map_err(|error| StartError::Create(error.to_string()))?,
                    false => start.config(&deps),
                };
                let Prepared { config, mut options, view, user, variables } = prepared?;
                if is_shell_in_builtin(&config.image, &config.command) {
                    options.command_source = Some(toolbox.clone());
                }

                let container = engine.create_with(config, options, log).await?;
                container.set_toolbox(toolbox);
                container.profile_as(name);
                if let Some(view) = view {
                    husk_util::task::spawn(update_view_while_running(container.clone(), view));
                }
                Ok(Created { container, user, variables })
            });

            let warn = || {
                let event = Input::Remark {
                    instance: instance.clone(),
                    reason: "FailedMount".into(),
                    message: hung::MESSAGE.into(),
                };
                let _ = sender.send(TaskResult::Input(event));
            };
            let result = hung::wait_for(create.as_mut(), &threads, &cancelled, &warn).await;
            let result = result.unwrap_or_else(|| Err(StartError::Create(hung::MESSAGE.into())));
            TaskResult::Created { instance, version, result }
        });
    }

    /// Returns the running sidecars that precede a container and have not had their first time slice.
    fn new_sidecars_before(&self, instance: &InstanceRef) -> Vec<Container> {
        let init_containers = self.node.spec(&instance.pod).into_iter().flat_map(|spec| &spec.init_containers);
        let earlier = init_containers.take_while(|container| *container.name != *instance.container);
        let running = earlier.filter(|container| container.is_sidecar()).filter_map(|sidecar| {
            let output = self.logs.output(&instance.pod, &sidecar.name)?;
            output.instances.borrow().running().cloned()
        });
        running.filter(|sidecar| !sidecar.had_first_slice()).collect()
    }

    pub(super) fn handle_create_result(
        &mut self,
        instance: InstanceRef,
        version: u64,
        result: Result<Created, StartError>,
    ) {
        self.charge_directories(&instance.pod, self.engine.take_new_roots());
        let slot = self.instances.remove(&instance);
        let Created { container, user, variables } = match result {
            Ok(created) => created,
            Err(error) => {
                let (reason, message) = (error.reason().into(), error.to_string());
                self.handle_input(Input::StartFailed { instance: instance.clone(), reason, message });
                self.schedule_retry(&instance.pod, Some(&instance.container));
                if version != self.deps.references_version() {
                    self.handle_input(Input::TryAgain { pod: instance.pod });
                }
                return;
            }
        };
        if matches!(slot, Some(Slot::Starting { kill: true, .. })) {
            container.kill();
        }
        let spec = self.node.spec(&instance.pod).and_then(|spec| spec.container(&instance.container));
        self.logs.started(&instance, &container, spec.and_then(|(_, spec)| spec.stop_signal.as_deref()));
        self.note_start(&instance, &container);
        self.instances.insert(instance.clone(), Slot::Running(container.clone()));
        let id = container.id().to_owned();
        if let Some(local) = self.pods.get_mut(&instance.pod) {
            local.users.insert(instance.container.to_string(), user);
            local.end_wait(Some(&instance.container));
        }
        self.handle_input(Input::Started { instance: instance.clone(), id });
        self.report_warnings(&instance, &container);

        let probe =
            self.pods.get(&instance.pod).and_then(|local| local.probe(&instance.container, ProbeKind::Liveness));
        self.findings.reset(&instance, probe.map(|_| FindingKind::Unprobed));
        self.follow_variables(&instance, variables);
        self.created.push((instance, container));
    }

    /// Runs a created instance, and reports its exit. Its pod must have been synced since the core received its start.
    pub(super) fn run_instance(&self, instance: InstanceRef, container: Container) {
        // The task lasts as long as the instance, and would keep room for two copies of an unboxed future.
        let checkpoint = Box::pin(self.checkpoint_before_start(&instance));
        let definition = self.pods.get(&instance.pod).and_then(|local| local.container(&instance.container));
        let policy = definition.map(MessagePolicy::from_container).unwrap_or_default();
        let findings = self.findings.clone();

        let log = self.logs.output(&instance.pod, &instance.container).unwrap_or_default().log;
        let sender = self.result_sender.clone();
        husk_util::task::spawn(async move {
            tokio::select! {
                () = checkpoint => container.start(),
                _ = container.wait() => {}
            }
            let report = |Warning { reason, message }| {
                let event = Input::Remark { instance: instance.clone(), reason: reason.into(), message };
                let _ = sender.send(TaskResult::Input(event));
            };
            let reported = || drop(sender.send(TaskResult::Reported(instance.pod.clone())));
            let outcome = tokio::select! {
                // An attempt just before the exit must not be missed.
                biased;
                never = findings.follow_tls(&instance, &container) => match never {},
                outcome = instance::wait_with_warnings(&container, report) => outcome,
                never = findings.follow_reports(&instance, &log, container.first_line(), reported) => match never {},
            };
            let message = instance::exit_message(&container, outcome, policy);
            let limit = container.exceeded_limit().unwrap_or(MemoryLimit::Own);
            let _ = sender.send(TaskResult::Exited { instance, outcome, message, limit });
        });
    }

    /// Records an event for each setting that a started container cannot follow.
    fn report_warnings(&mut self, instance: &InstanceRef, container: &Container) {
        let warnings = [
            ("WorkingDirUnsupported", container.working_dir_warning()),
            ("CommandNotFound", container.command_warning()),
        ];
        for (reason, message) in warnings {
            if let Some(message) = message {
                self.handle_input(Input::Remark { instance: instance.clone(), reason: reason.into(), message });
            }
        }
    }

    /// Applies the allocated resources to a running instance (RES-11).
    pub(super) fn update_resources(&mut self, instance: InstanceRef, revision: u32, resources: &Resources) {
        // A starting instance has the resources that were allocated at its start. The core retries.
        let changed = match self.instances.get(&instance) {
            Some(Slot::Running(running)) => {
                let changed = running.change_memory_limit(shares::memory_limit(resources));
                if changed.is_ok() {
                    running.change_memory_throttle(self.throttle(&instance.pod, resources));
                    running.change_cpu(shares::of_container(resources));
                }
                changed.map_err(|error| error.to_string())
            }
            _ => Err("the container is not running".to_owned()),
        };
        self.handle_input(match changed {
            Ok(()) => Input::ResourcesUpdated { instance, revision },
            Err(message) => Input::ResourcesFailed { instance, revision, message },
        });
    }

    /// Returns the memory throttle for a container with the given allocated resources (RES-10).
    fn throttle(&self, pod: &PodUid, granted: &Resources) -> Option<Throttle> {
        let allocatable = self.deps.machine.memory_for_pods()?;
        self.config.limits.memory_qos.throttle(self.node.spec(pod)?, granted, allocatable)
    }

    /// Applies the allocated resources to the pod as a whole. There is no action for this; it follows each status
    /// change.
    pub(super) fn apply_pod_resources(&self, pod: &PodUid) {
        let share = self.pods.get(pod).and_then(|local| local.share.as_ref());
        if let (Some(share), Some(spec)) = (share, self.node.spec(pod)) {
            share.change_cpu(shares::of_pod(spec));
            self.config.limits.memory_qos.reserve(share, spec);
            // Retried at the next status change. Until then the old limit applies.
            if let Err(error) = share.change_memory_limit(shares::pod_memory_limit(spec)) {
                tracing::debug!(%pod, %error, "the pod holds more memory than it was granted");
            }
        }
    }

    pub(super) fn probe(&mut self, instance: InstanceRef, kind: ProbeKind, run: u32, timeout: time::Duration) {
        let found = self.pods.get(&instance.pod).and_then(|local| {
            let probe = local.probe(&instance.container, kind)?.clone();
            let container = local.container(&instance.container)?.clone();
            Some((probe, container, local.attached.as_ref()?.network.clone()))
        });
        let (Some((probe, container, network)), Some(Slot::Running(running))) = (found, self.instances.get(&instance))
        else {
            // The instance has exited. The core will receive the exit and discard this result.
            let (result, message) = (ProbeOutcome::Failure, "the container is not running".into());
            return self.handle_input(Input::ProbeResult { instance, kind, run, result, message });
        };
        let (running, limiter, metrics) = (running.clone(), self.probe_limiter.clone(), self.metrics.clone());
        let unauthenticated_api = self.config.network.unauthenticated_api;
        self.spawn_while_running(running.clone(), async move {
            let target = Target { container: &container, running: &running, network: &network, unauthenticated_api };
            let ((result, message), took) = limiter.run(probes::run(&probe, kind, target, timeout)).await;
            metrics.probed(&instance, kind, result, took);
            TaskResult::Input(Input::ProbeResult { instance, kind, run, result, message })
        });
    }

    pub(super) fn run_hook(&mut self, instance: InstanceRef, hook: Hook) {
        let found = self.pods.get(&instance.pod).and_then(|local| {
            let handler = local.hook(&instance.container, hook)?.clone();
            let container = local.container(&instance.container)?.clone();
            Some((handler, container, local.attached.as_ref()?.network.clone()))
        });
        let (Some((handler, container, network)), Some(Slot::Running(running))) =
            (found, self.instances.get(&instance))
        else {
            let result = Err("the container is not running".into());
            return self.handle_input(Input::HookDone { instance, hook, result });
        };
        let (running, key) = (running.clone(), (instance.clone(), hook));
        let unauthenticated_api = self.config.network.unauthenticated_api;
        let task = self.spawn_while_running(running.clone(), async move {
            running.started().await;
            let target = Target { container: &container, running: &running, network: &network, unauthenticated_api };
            TaskResult::Hook { instance, hook, result: hooks::run(&handler, target).await }
        });
        self.hooks.insert(key, task);
    }

    /// Runs a probe or a hook, and abandons it without a result if its container exits first.
    ///
    /// A failure that the exit causes must not reach the core before the exit does. The core would stop the container
    /// for that failure, and under `OnFailure` it would restart a container that has succeeded.
    fn spawn_while_running(
        &self,
        container: Container,
        work: impl Future<Output = TaskResult> + Send + 'static,
    ) -> AbortHandle {
        let sender = self.result_sender.clone();
        let task = husk_util::task::spawn(async move {
            tokio::select! {
                _ = container.wait() => {}
                result = work => {
                    if !container.has_exited() {
                        let _ = sender.send(result);
                    }
                }
            }
        });
        task.abort_handle()
    }
}

/// Keeps an ephemeral container's view of its target up to date while the container runs.
async fn update_view_while_running(container: Container, view: TargetView) {
    tokio::select! {
        _ = container.wait() => {}
        () = view.keep_updated() => {}
    }
}
