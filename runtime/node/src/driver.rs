//! The kubelet's task, which feeds inputs to the core and executes its actions. The core is `husk_core::Node`, the
//! pod lifecycle state machine, which does no I/O itself.
//!
//! Slow work runs in separate tasks that report back through a channel. Only this task accesses the core.

mod batch;
mod checkpoint;
mod claims;
mod containers;
mod disk_usage;
mod disks;
mod exits;
mod guests;
mod measuring;
mod messages;
mod network;
mod pressure;
mod readmission;
mod restore;
mod retries;
mod sandboxes;
mod saved_logs;
mod scratch;
mod shortage;
mod shutdown;
mod views;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use husk_api::{core_meta, core_spec};
use husk_core::event::{Event, EventKind};
use husk_core::io::{Hook, InstanceRef, PodUid, Urgency};
use husk_core::{Action, Input, Instant, Node, NodeConfig};
use husk_engine::{Container, Engine, StaleCode};
use husk_util::{delayed_ticks, idle, ticks};
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::task::AbortHandle;

use self::batch::Results;
use self::disk_usage::Measuring;
use self::disks::Disks;
pub(crate) use self::messages::Command;
use self::messages::{Created, TaskResult};
use self::pressure::PressureState;
use self::restore::DeferredRecord;
use self::saved_logs::SavedLogs;
use self::shortage::Shortages;
use crate::checkpoint::{Checkpointer, RestoredState};
use crate::config::KubeletConfig;
use crate::container::histories::Histories;
use crate::container::log_store::LogStore;
use crate::container::logs::Logs;
use crate::findings::Findings;
use crate::host::clock::Clock;
use crate::net::NodeNetwork;
use crate::net::addresses::Addresses;
use crate::net::host_addresses::AddressMonitor;
use crate::net::publisher::Publisher;
use crate::pod::sandbox::NodeDeps;
use crate::pod::upkeep::Updating;
use crate::pod::{LocalPod, SandboxOperation, hung};
use crate::probes::ProbeLimiter;
use crate::stats::metrics::Metrics;
use crate::stats::usage::UsageSampler;
use crate::updates::{NodeUpdate, update_capacity};

/// The state of an instance between its start and its exit.
enum Slot {
    /// The instance is being created. If `kill` is set, it is killed as soon as it exists.
    Starting { kill: bool, cancelled: Arc<Notify> },
    /// The instance is running.
    Running(Container),
}

/// A queued step that results from the core's actions.
enum Step {
    /// Execute an action.
    Execute(Action),
    /// Publish an update that was captured when the core returned the action.
    Send(NodeUpdate),
}

/// The state of the main task: the core, and the pods, instances and background tasks that exist on its behalf.
pub(crate) struct Driver {
    config: KubeletConfig,
    deps: NodeDeps,
    /// The lifecycle engine.
    node: Node,
    pub(crate) engine: Engine,
    addresses: Arc<Addresses>,
    pub(crate) network: NodeNetwork,
    network_events: mpsc::UnboundedReceiver<Event>,
    /// Notified when a Service or a policy may have changed.
    network_changes: watch::Receiver<u64>,
    publisher: Publisher,
    clock: Clock,
    /// The wall-clock time of [`Instant::ZERO`] at the start.
    pub(crate) epoch: SystemTime,
    /// The checkpointer, or `None` if no state outlives the agent.
    checkpointer: Option<Arc<dyn Checkpointer>>,
    /// The writer of logs and timelines, or `None` if no state outlives the agent.
    saved_logs: Option<SavedLogs>,
    /// Records that are restored when their pod is applied.
    deferred: HashMap<PodUid, DeferredRecord>,
    shutdown_reported: bool,
    pods: HashMap<PodUid, Box<LocalPod>>,
    instances: HashMap<InstanceRef, Slot>,
    /// The instances that the current batch of results has created. They run once their pods are synced.
    created: Vec<(InstanceRef, Container)>,
    hooks: HashMap<(InstanceRef, Hook), AbortHandle>,
    /// Image pulls in progress.
    pulls: HashMap<InstanceRef, AbortHandle>,
    updating: Updating,
    reading_variables: Updating,
    probe_limiter: ProbeLimiter,
    disks: Disks,
    pressure: PressureState,
    shortages: Shortages,
    measuring: Measuring,
    scratch: scratch::ScratchState,
    pub(crate) pressure_conditions: watch::Sender<BTreeSet<&'static str>>,
    result_sender: mpsc::UnboundedSender<TaskResult>,
    results: Results,
    pub(crate) updates: broadcast::Sender<NodeUpdate>,
    pub(crate) logs: Logs,
    pub(crate) metrics: Metrics,
    pub(crate) measures: UsageSampler,
    pub(crate) histories: Histories,
    pub(crate) findings: Findings,
}

impl Driver {
    pub(crate) fn new(
        config: KubeletConfig,
        deps: NodeDeps,
        engine: Engine,
        addresses: Addresses,
        restored: Option<RestoredState>,
    ) -> Self {
        let clock = Clock::starting_at(restored.as_ref().map_or(Instant::ZERO, |state| state.now));
        let epoch = SystemTime::now() - clock.now().since_epoch();
        let budget = restored.as_ref().map(|state| state.keeper.write_budget()).unwrap_or_default();
        let log_store = restored.as_ref().map(|state| {
            LogStore::new(
                &config.data_dir,
                state.memory.logs_dir(),
                config.logs,
                config.limits.log,
                clock,
                budget.clone(),
            )
        });
        let logs = Logs::new(config.limits.log, log_store.clone());

        let (event_sender, network_events) = mpsc::unbounded_channel();
        let network = NodeNetwork::new(config.network.clone(), engine.clone(), clock, event_sender);
        let measures = UsageSampler::new(clock.now());
        let claims = deps.claims.clone();
        let metrics = Metrics::new(&config.node_name, epoch, measures.clone(), network.clone(), claims, budget, clock);

        let (result_sender, results) = mpsc::unbounded_channel();
        engine.set_memory_limit(deps.machine.memory_for_pods());
        let node = NodeConfig {
            node_name: config.node_name.clone(),
            crash_loop: config.limits.crash_loop,
            terminated_pod_gc_threshold: config.limits.terminated_pods,
            ..NodeConfig::default()
        };

        let mut driver = Self {
            config,
            network_changes: deps.references.network_changes(),
            publisher: Publisher::new(network.clone()),
            network,
            network_events,
            deps,
            node: Node::new(node),
            engine,
            addresses: Arc::new(addresses),
            clock,
            epoch,
            checkpointer: None,
            saved_logs: None,
            deferred: HashMap::new(),
            shutdown_reported: false,
            pods: HashMap::new(),
            instances: HashMap::new(),
            created: Vec::new(),
            hooks: HashMap::new(),
            pulls: HashMap::new(),
            updating: Updating::Idle,
            reading_variables: Updating::Idle,
            probe_limiter: ProbeLimiter::default(),
            disks: Disks::default(),
            pressure: PressureState::new(clock.now()),
            shortages: Shortages::new(),
            measuring: Measuring::default(),
            scratch: scratch::ScratchState::default(),
            pressure_conditions: watch::Sender::default(),
            result_sender,
            results: Results::new(results),
            updates: broadcast::Sender::new(update_capacity()),
            logs,
            metrics,
            measures,
            histories: Histories::new(clock, log_store),
            findings: Findings::default(),
        };
        if let Some(state) = restored {
            driver.restore(state);
        }
        driver
    }

    /// Runs until the command channel closes.
    pub(crate) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut collection = self.deps.images.gc_interval();
        let mut disk_checks = ticks(disks::PERIOD);
        let mut readmissions = delayed_ticks(readmission::PERIOD);
        let mut measurements = delayed_ticks(crate::stats::usage::PERIOD);
        let [mut shortages, mut pressure] = [shortage::PERIOD, pressure::PERIOD].map(ticks);
        let http_port_added = self.network.http_port_added();
        let full = self.engine.arbitrate_memory();
        let mut storage = ticks(disk_usage::PERIOD);
        let mut changes = self.deps.references.changes();
        let mut listener_retries = ticks(network::RETRY_INTERVAL);
        let monitor = AddressMonitor::new();
        let mut address_change = Box::pin(monitor.changed());
        self.refresh_addresses();
        self.load_network_objects();
        self.recheck_claims();
        self.check_shortages();
        loop {
            while self.execute_pending() {}
            self.cancel_unneeded_pulls();
            if self.node.is_shut_down() && !self.shutdown_reported {
                self.shutdown_reported = true;
                self.notify(NodeUpdate::ShutDown { at: self.now() });
            }
            let wake = self.node.next_wake().map(|at| self.clock.until(at));
            let sleep = async {
                match wake {
                    Some(time) => tokio::time::sleep(time).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                            command = idle(commands.recv()) => match command {
                                Some(Command::End) | None => return self.kill_all_and_clean_up().await,
                                Some(command) => self.command(command),
                            },
                            Some(result) = self.results.recv(&self.node) => self.handle_task_results(result),
                            Ok(()) = changes.changed() => self.references_changed(),
                            Ok(()) = self.network_changes.changed() => self.load_network_objects(),
                            Some(event) = self.network_events.recv() => self.execute(Action::Record { event }),
                            () = &mut address_change => {
                                address_change.set(monitor.changed());
                                self.refresh_addresses();
                            }
                            _ = listener_retries.tick(), if self.publisher.has_problems() => self.publisher.reconcile(),
                            () = http_port_added.notified() => self.publisher.reconcile(),
                            () = sleep => self.node.advance(self.now()),
                            _ = collection.tick() => self.collect_images(StaleCode::Orphaned),
                            _ = disk_checks.tick() => self.check_disks(),
                            _ = readmissions.tick(), if !self.pods.is_empty() => self.readmit_evicted_pods(),
                            _ = measurements.tick() => {
             self.measure();
             self.record_due_duty_events();
            }
                            _ = shortages.tick(), if self.needs_shortage_checks() => self.check_shortages(),
                            () = full.notified() => self.check_shortages(),
                            _ = pressure.tick() => self.check_pressure(),
                            _ = storage.tick(), if !self.instances.is_empty() => self.enforce_storage_limits(),
                        }
        }
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.now();
        self.histories.input(now, &input);
        self.findings.observe(&input);
        self.node.handle(now, input);
    }

    /// Passes the core the attributes of a pod that its record does not hold, or clears them if the pod is gone. Must
    /// precede the pod's admission.
    fn declare(&mut self, pod: &PodUid) {
        let is_replica = self.pods.get(pod).is_some_and(|local| local.is_replica());
        self.node.set_bound(pod, is_replica);

        // The cluster's scheduler no longer counts a held pod, so a pod that does not fit waits for its end.
        let has_started = self.pods.get(pod).and_then(|local| local.pod.status()?.start_time.as_ref()).is_some();
        if has_started || (is_replica && self.pods.values().any(|local| local.is_held())) {
            self.node.set_resumed(pod);
        }
        self.declare_host_ports(pod);
        self.declare_claims(pod);
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Apply(local) => {
                let object = local.pod.to_pod();
                let (meta, spec) = (core_meta(&object), core_spec(&object));
                let pod = PodUid::from(meta.uid.as_str());
                self.deps.devices.declare(&object);
                self.metrics.add_pod(&object, self.deps.users.assigns_range(&object));
                self.deps.images.reserve(&pod, local.image_names().collect());
                match self.pods.entry(pod.clone()) {
                    Entry::Occupied(known) => {
                        let known = known.into_mut();
                        let file = local.file().filter(|file| known.file() != Some(file)).map(str::to_owned);
                        let was_pinned = known.is_pinned();
                        known.update(*local);
                        let has_other_pin = known.is_pinned() != was_pinned;
                        let volumes = known.refresh_target();
                        if let Some(file) = file {
                            self.notify(NodeUpdate::Moved { at: self.now(), pod: pod.clone(), file });
                        }
                        // Downward API volumes may contain the labels and annotations.
                        self.update_volumes_of(volumes.into_iter().collect());

                        if has_other_pin {
                            self.publish_variables(&pod);
                            self.check_variables();
                        }
                    }
                    Entry::Vacant(unknown) => {
                        unknown.insert(local);
                        self.declare(&pod);
                        self.restore_deferred(&pod);
                        self.count_new_pod();
                    }
                }
                self.handle_input(Input::Applied { meta, spec: Box::new(spec) });
                self.retry_if_unblocked(&pod);
                self.update_endpoint(&pod);
            }
            Command::Update(local) => match PodUid::from(local.pod.metadata.uid.as_deref().unwrap_or_default()) {
                uid if self.pods.contains_key(&uid) => self.command(Command::Apply(local)),
                uid => self.logs.forget(&uid),
            },
            Command::SetBudgets(budgets) => self.node.set_disruption_budgets(budgets),
            Command::Delete { pod, grace_seconds } => self.handle_input(Input::DeleteRequested { pod, grace_seconds }),
            Command::Send(input) => {
                // The node affinity of a volume depends on the node's labels.
                let affects_claims = matches!(*input, Input::NodeChanged { .. });
                self.handle_input(*input);
                if affects_claims {
                    self.recheck_claims();
                }
            }
            Command::CollectImages => self.collect_images(StaleCode::Orphaned),
            Command::SetEvictions(config) => self.set_evictions(config),
            Command::ForgetUnclaimed => self.forget_unclaimed(),
            Command::DeferRecord(record) => self.defer_record(*record),
            // The caller may have stopped waiting.
            Command::Ping(reply) => drop(reply.send(())),
            Command::ListPods(reply) => drop(reply.send(self.pods.keys().filter_map(|pod| self.state(pod)).collect())),
            Command::GetPod(pod, reply) => drop(reply.send(self.state(&pod))),
            // Handled in `run`.
            Command::End => {}
        }
    }

    fn handle_task_result(&mut self, task_result: TaskResult) {
        match task_result {
            TaskResult::Exited { instance, outcome, message, limit } => {
                self.handle_exit(instance, outcome, message, limit)
            }
            TaskResult::Reported(pod) => self.publish_guest_conditions(&pod),
            TaskResult::VariablesRead(read) => self.handle_variables(read),
            TaskResult::Input(input) => {
                if let Input::TornDown { pod, .. } = &input
                    && let Some(local) = self.pods.get_mut(pod)
                {
                    local.operation = SandboxOperation::None;
                    // The pod may have held a `ReadWriteOncePod` claim.
                    if crate::volumes::has_claims(local.pod.spec()) {
                        self.recheck_claims();
                    }
                }
                self.handle_input(input);
            }
            TaskResult::Image { instance, found, code } => {
                let (image_id, pulled) = (found.id.clone(), found.pulled);
                if let Some(local) = self.pods.get_mut(&instance.pod) {
                    local.images.insert(instance.container.to_string(), found);
                    local.code.insert(instance.container.to_string(), code);
                }
                self.handle_input(Input::ImageReady { instance, image_id, pulled });
            }
            TaskResult::SetUpDelayed(pod) => self.node.warn(self.now(), &pod, "FailedMount", hung::MESSAGE.into()),
            TaskResult::SetUpLate(pod) => self.remove_late_files(pod),
            TaskResult::VolumeFailed { pod, message } => self.node.volume_failed(self.now(), &pod, message),
            TaskResult::SetUp { pod, attempt, version, result, history } => {
                self.keep_volume_history(&pod, history);
                self.handle_setup_result(pod, attempt, version, result)
            }
            TaskResult::Created { instance, version, result } => self.handle_create_result(instance, version, result),
            TaskResult::DiskMeasured(check) => self.handle_disk_check(check),
            TaskResult::Collected(warning) => {
                if let Some((reason, message)) = warning {
                    self.notify(NodeUpdate::Node { at: self.now(), kind: EventKind::Warning, reason, message });
                }
            }
            TaskResult::Updated => {
                if std::mem::take(&mut self.updating) == Updating::RunningAndStale {
                    self.update_volumes();
                }
            }
            TaskResult::Hook { instance, hook, result } => self.handle_hook_result(instance, hook, result),
        }
    }

    /// Executes the core's pending actions. Returns `false` if there were none.
    fn execute_pending(&mut self) -> bool {
        let mut steps = Vec::new();
        while let Some(action) = self.node.poll_action() {
            self.histories.action(self.now(), &action);
            match action {
                // Persist before publishing, so that a status that was observed is not lost.
                Action::Persist { pod, urgency } => self.persist(&pod, urgency),
                Action::StatusChanged { pod } => {
                    self.apply_pod_resources(&pod);
                    self.update_endpoint(&pod);
                    steps.extend(self.status_of(pod).map(Step::Send));
                }
                other => steps.push(Step::Execute(other)),
            }
        }
        self.histories.settled(self.now(), &self.node);
        self.save_exits();
        let any_steps = !steps.is_empty();
        for step in steps {
            match step {
                Step::Execute(action) => self.execute(action),
                Step::Send(update) => self.notify(update),
            }
        }
        any_steps
    }

    fn persist(&self, pod: &PodUid, urgency: Urgency) {
        if let (Some(checkpointer), Some(record)) = (&self.checkpointer, self.node.record(pod)) {
            checkpointer.persist(self.now(), &record, urgency);
        }
    }

    fn execute(&mut self, action: Action) {
        // A terminating pod must leave its Services before any of its containers is asked to stop.
        if let Action::Signal { instance, .. } | Action::Kill { instance } | Action::RunHook { instance, .. } = &action
        {
            self.update_endpoint(&instance.pod);
        }
        match action {
            Action::SetUp { pod, attempt } => self.set_up(pod, attempt),
            Action::PullImage { instance } => self.pull(instance),
            Action::Start { instance } => self.start(instance),
            Action::Signal { instance, signal } => self.send_stop_signal(&instance, &signal),
            Action::Kill { instance } => match self.instances.get_mut(&instance) {
                Some(slot) => slot.kill(),
                // Unless its start is deferred, the instance has already exited, and the core has been notified.
                None => self.cancel_deferred(instance),
            },
            Action::RunProbe { instance, kind, run, timeout } => self.probe(instance, kind, run, timeout),
            Action::RunHook { instance, hook } => self.run_hook(instance, hook),
            Action::CancelHook { instance, hook } => {
                if let Some(task) = self.hooks.remove(&(instance, hook)) {
                    task.abort();
                }
            }
            Action::UpdateResources { instance, revision, resources } => {
                self.update_resources(instance, revision, &resources);
            }
            Action::Teardown { pod, attempt } => self.tear_down(pod, attempt),
            // The caller handles these two itself, because their order matters.
            Action::StatusChanged { .. } | Action::Persist { .. } => {}
            // Only the object is gone. The pod's containers may still be running and are torn down afterwards.
            Action::Gone { pod } => self.notify(NodeUpdate::Gone { at: self.now(), pod }),
            Action::Forget { pod } => {
                self.detach(&pod);
                self.pods.remove(&pod);
                self.declare(&pod);
                self.deps.images.release(&pod);
                self.logs.forget(&pod);
                self.findings.forget(&pod);
                self.delete_saved_logs(&pod);
                self.notify(NodeUpdate::Forgotten { at: self.now(), pod });
            }
            Action::Record { event } => {
                self.log_failure(&event);
                self.notify(NodeUpdate::Event { at: self.now(), event: Arc::new(event) });
            }
        }
    }

    fn notify(&self, update: NodeUpdate) {
        self.metrics.observe(&update);
        // There may be no subscribers.
        let _ = self.updates.send(update);
    }

    fn spawn_task(&self, work: impl Future<Output = TaskResult> + Send + 'static) -> AbortHandle {
        let sender = self.result_sender.clone();
        // The task would otherwise have room for two copies of the future.
        let work = Box::pin(work);
        let task = husk_util::task::spawn(async move {
            let _ = sender.send(work.await);
        });
        task.abort_handle()
    }

    fn spawn_blocking_task(&self, work: impl FnOnce() -> TaskResult + Send + 'static) {
        let sender = self.result_sender.clone();
        husk_util::task::detach(move || {
            let _ = sender.send(work());
        });
    }
}
