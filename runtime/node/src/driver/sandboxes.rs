//! Executes the actions that the core (the pod lifecycle state machine) requests for a whole pod: setting up, updating
//! and tearing down its sandbox and volumes.

use std::sync::Arc;

use husk_core::Input;
use husk_core::io::PodUid;
use husk_core::quantity::Quantity;
use husk_core::resources::pod_limits;
use husk_core::spec::ResourceList;
use husk_engine::Warning;
use husk_images::PullContext;
use tokio::sync::Notify;

use super::{Driver, TaskResult};
use crate::job::job_name;
use crate::pod::annotations::ignored_keys;
use crate::pod::directory::{pod_dir, remove};
use crate::pod::sandbox::Sandbox;
use crate::pod::upkeep::{self, RefreshTarget, Updating};
use crate::pod::{SandboxOperation, hung};
use crate::shares;
use crate::volumes::{Limits, MountedImages, VolumeHistory};
use crate::write_budget::{DIRECTORY_BYTES, WriteSource};

impl Driver {
    pub(super) fn set_up(&mut self, pod: PodUid, attempt: u32) {
        self.detach(&pod);
        if !self.reserve_sandbox(&pod, attempt) {
            return;
        }

        let Some(local) = self.pods.get_mut(&pod) else { return };
        let mut history = std::mem::take(&mut local.volume_history);
        let failed = local.sandbox.take();
        if let Some(failed) = &failed {
            history.disks = failed.volumes.placement();
            local.reserved = Some(failed.address.clone());
            local.share = None;
        }

        let cancelled = Arc::new(Notify::new());
        local.operation = SandboxOperation::SettingUp { then_tear_down: None, cancelled: cancelled.clone() };
        let (object, base) = (local.pod.clone(), local.base.clone());
        let (addresses, reserved) = (self.addresses.clone(), local.reserved.clone());
        let (dir, deps) = (pod_dir(&self.config.data_dir, &pod), self.deps.clone());
        let network = self.network.clone();
        let threads = local.file_threads.clone();
        let sender = self.result_sender.clone();
        self.spawn_task(async move {
            let version = deps.references_version();
            let images = async {
                let Some(spec) =
                    object.spec().filter(|spec| spec.volumes.iter().flatten().any(|it| it.image.is_some()))
                else {
                    return MountedImages::default();
                };
                let pull_context = PullContext::with(deps.pull_secrets(&object.to_pod()).0);
                Box::pin(MountedImages::ensure_pulled(&object.metadata, spec, &base, &deps.images, &pull_context)).await
            };
            let images = tokio::select! {
                images = images => images,
                // The pod is being torn down, so its image volumes are not needed.
                () = cancelled.notified() => {
                    cancelled.notify_one();
                    MountedImages::default()
                }
            };
            let make = move || {
                if let Some(failed) = failed {
                    failed.close();
                }

                if let Err(message) = hung::check(&object.metadata, object.spec()) {
                    return (Err(("FailedMount", message)), history);
                }

                let address = || reserved.map_or_else(|| addresses.allocate().map(Arc::new), Ok);
                let whole = object.to_pod();
                history.warnings.append(&mut ignored_keys(&whole));
                let resolv_conf = network.resolv_conf(&whole);
                (
                    Sandbox::create(&object, images, &deps, address, &resolv_conf, &dir, &mut history).map(Arc::new),
                    history,
                )
            };

            let share = threads.clone();
            let mut making = Box::pin(async move { share.try_run(make).await.map_err(|error| error.to_string()) });
            let warn = || drop(sender.send(TaskResult::SetUpDelayed(pod.clone())));
            let made = hung::wait_for(making.as_mut(), &threads, &cancelled, &warn).await.unwrap_or_else(|| {
                let pod = pod.clone();
                husk_util::task::spawn(async move {
                    drop(making.await);
                    let _ = sender.send(TaskResult::SetUpLate(pod));
                });
                Err(hung::MESSAGE.into())
            });

            let (result, history) =
                made.unwrap_or_else(|message| (Err(("FailedCreatePodSandBox", message)), VolumeHistory::default()));
            TaskResult::SetUp { pod, attempt, version, result, history }
        });
    }

    /// Records the warnings of a setup, and keeps the rest of its history for the next one.
    pub(super) fn keep_volume_history(&mut self, pod: &PodUid, mut history: VolumeHistory) {
        for Warning { reason, message } in std::mem::take(&mut history.warnings) {
            self.node.warn(self.now(), pod, reason, message);
        }
        if let Some(local) = self.pods.get_mut(pod) {
            local.volume_history = history;
        }
    }

    pub(super) fn tear_down(&mut self, pod: PodUid, attempt: u32) {
        self.detach(&pod);
        let Some(local) = self.pods.get_mut(&pod) else { return };
        if let SandboxOperation::SettingUp { then_tear_down, cancelled } = &mut local.operation {
            *then_tear_down = Some(attempt);
            cancelled.notify_one();
            return;
        }
        local.operation = SandboxOperation::TearingDown;
        local.code = Default::default();
        let sandbox = local.sandbox.take();
        local.reserved = None;
        local.share = None;
        hung::abandon(&local.pod.metadata, local.pod.spec(), std::mem::take(&mut local.file_threads));

        let remove_files = self.removal_of_files(pod.clone());
        self.spawn_blocking_task(move || {
            if let Some(sandbox) = &sandbox {
                sandbox.close();
            }
            remove_files();
            // Release the address only after everything else of the pod is gone.
            drop(sandbox);
            TaskResult::Input(Input::TornDown { pod, attempt })
        });
    }

    /// Removes the files that an abandoned setup has created, unless a pod with the same UID uses them.
    pub(super) fn remove_late_files(&self, pod: PodUid) {
        let is_used = self.pods.get(&pod).is_some_and(|local| {
            local.sandbox.is_some() || matches!(local.operation, SandboxOperation::SettingUp { .. })
        });
        if !is_used {
            husk_util::task::detach(self.removal_of_files(pod));
        }
    }

    /// Returns the blocking work that removes a pod's own files. It uses no volume outside the node's directories.
    fn removal_of_files(&self, pod: PodUid) -> impl FnOnce() + Send + use<> {
        let dir = pod_dir(&self.config.data_dir, &pod);
        let memory = self.deps.memory.clone();
        let users = self.deps.users.clone();
        move || {
            memory.remove(&pod);
            remove(&dir);
            users.release(&dir);
        }
    }

    pub(super) fn handle_setup_result(
        &mut self,
        pod: PodUid,
        attempt: u32,
        version: u64,
        result: Result<Arc<Sandbox>, (&'static str, String)>,
    ) {
        let result = result.and_then(|sandbox| {
            self.attach(&pod, &sandbox).map_err(|message| ("FailedCreatePodSandBox", message))?;
            Ok(sandbox)
        });
        if result.as_ref().is_ok_and(|sandbox| sandbox.is_on_disk) {
            self.charge_directories(&pod, 1);
        }
        // The pod is forgotten only after its teardown, which waits for this setup.
        let Some(local) = self.pods.get_mut(&pod) else { return };
        let work = std::mem::take(&mut local.operation);
        let has_failed = result.is_err();
        local.end_wait(None);
        let input = match result {
            Ok(sandbox) => {
                let ips = local.set_addresses(&self.network.current_addresses());
                local.sandbox = Some(sandbox);
                local.reserved = None;
                self.disks.forget(&pod);
                local.share = self.node.spec(&pod).map(|spec| {
                    let mut share = self.engine.pod(shares::of_pod(spec), shares::pod_memory_limit(spec));
                    self.config.limits.memory_qos.reserve(&share, spec);
                    share.set_file_threads(local.file_threads.clone());
                    share
                });
                Input::SandboxReady { pod: pod.clone(), attempt, ips }
            }
            Err((reason, message)) => {
                Input::SandboxFailed { pod: pod.clone(), attempt, reason: reason.into(), message }
            }
        };
        match work {
            SandboxOperation::SettingUp { then_tear_down: Some(attempt), .. } => return self.tear_down(pod, attempt),
            _ => self.handle_input(input),
        }
        if has_failed {
            self.schedule_retry(&pod, None);
        }
        self.watch_limits(&pod);
        // A ConfigMap or Secret changed during the setup, which may have read the old version.
        if version != self.deps.references_version() {
            self.handle_input(Input::TryAgain { pod });
            self.update_volumes();
        }
    }

    /// Charges new directories of a pod or of its containers to the write budget.
    pub(super) fn charge_directories(&self, pod: &PodUid, count: u32) {
        let Some(checkpointer) = &self.checkpointer else { return };
        let source = match self.pods.get(pod).and_then(|local| job_name(&local.pod.metadata)) {
            Some(_) => WriteSource::JobDirectories,
            None => WriteSource::PodDirectories,
        };
        checkpointer.write_budget().charge(self.now(), source, u64::from(count) * DIRECTORY_BYTES);
    }

    /// Starts tasks that terminate the pod if its volumes exceed their size limits.
    fn watch_limits(&self, pod: &PodUid) {
        let Some(local) = self.pods.get(pod) else { return };
        let Some(sandbox) = &local.sandbox else { return };
        let spec = local.pod.spec();
        // Use separate tasks, because memory fills quickly and counting many files on disk is slow.
        for limits in [Limits::on_disk(spec), Limits::in_memory(spec, self.max_memory(pod).as_ref())] {
            if limits.is_empty() {
                continue;
            }
            let (overflow, sender, pod) = (
                upkeep::wait_for_limit_exceeded(limits, Arc::downgrade(sandbox)),
                self.result_sender.clone(),
                pod.clone(),
            );
            husk_util::task::spawn(async move {
                if let Some(message) = overflow.await {
                    let _ = sender.send(TaskResult::Input(Input::LimitExceeded { pod, message }));
                }
            });
        }
    }

    /// Returns the most memory that a pod may use: its limit, if the pod or all its containers have one, capped at the
    /// node's allocatable memory.
    fn max_memory(&self, pod: &PodUid) -> Option<Quantity> {
        let memory = |list: &ResourceList| list.get("memory").cloned().filter(|amount| *amount > Quantity::ZERO);
        let limit = self.node.spec(pod).and_then(|spec| {
            let is_limited =
                spec.resources.as_ref().is_some_and(|pod_resources| memory(&pod_resources.limits).is_some())
                    || spec.all_containers().all(|(_, container)| memory(&container.resources.limits).is_some());
            memory(&pod_limits(spec)).filter(|_| is_limited)
        });
        limit.into_iter().chain(memory(&self.deps.machine.allocatable())).min()
    }

    /// Handles a change of ConfigMaps, Secrets, claims or Services: updates the volumes and retries the pods that may
    /// be waiting for one.
    pub(super) fn references_changed(&mut self) {
        self.recheck_claims();
        let waiting: Vec<PodUid> =
            self.pods.iter().filter(|(_, local)| !local.waits.is_empty()).map(|(pod, _)| pod.clone()).collect();
        for pod in waiting {
            self.retry_if_unblocked(&pod);
        }
        self.update_volumes();
        self.check_variables();
    }

    pub(super) fn update_volumes(&mut self) {
        if self.updating != Updating::Idle {
            self.updating = Updating::RunningAndStale;
            return;
        }
        self.update_volumes_of(self.pods.values().filter_map(|local| local.refresh_target()).collect());
    }

    /// Updates the volumes of some pods. If an update is running, one of all pods follows it instead.
    pub(super) fn update_volumes_of(&mut self, pods: Vec<RefreshTarget>) {
        if pods.is_empty() {
            return;
        }
        if self.updating != Updating::Idle {
            self.updating = Updating::RunningAndStale;
            return;
        }
        self.updating = Updating::Running;
        let deps = self.deps.clone();
        self.spawn_blocking_task(move || {
            upkeep::update(&deps, &pods);
            TaskResult::Updated
        });
    }
}
