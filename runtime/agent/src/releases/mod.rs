//! Runs each bundle and each manifest file as a release, which is checked, started, judged and undone as a whole.
//!
//! ```text
//! scan ─▶ take in ─▶ check ─▶ switch ─▶ choice ─▶ objects and static pods ─▶ survey ─▶ trial
//!                                         ▲                                              │
//!                                         └──────────────────────────────────────────────┘
//! ```
//!
//! The files always hold the latest release. The store keeps the one that runs and its predecessor, and each decision is
//! stored before it takes effect. The rules are in `husk-release`.

mod check;
mod credentials;
mod data;
mod edition;
mod edits;
mod item;
mod jobs;
mod pass;
mod pods;
mod publish;
mod rehearsal;
mod saved;
mod source;
mod sources;
mod status;
mod survey;
mod workloads;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_api::trial::RECORDS;
use husk_apiserver::{Object, PODS, Registry, StorageError};
use husk_images::bundle::SavedStatus;
use husk_node::host::clock::Clock;
use husk_node::{Finding, Kubelet};
use husk_store::{Scope, Store};
use husk_util::{RestartableLoop, idle, run_blocking};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use self::data::DataVersions;
use self::edits::Edits;
use self::publish::Published;
use self::sources::Sources;
use self::survey::keeps_outdated_variables;
use crate::health::Health;
use crate::sources::contents::{Choice, Chooser, Shipped};
use crate::sources::objects::Applied;
use crate::sources::rehearsals::Rehearsal;
use crate::trials::{Governed, Preparer, subject_of};
use crate::uploads::retention::Retention;

/// Minimum interval between passes, and the time after a change of a pod by which its workload has followed.
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of passes while a release has no verdict, or after an error. A workload can change without its pods.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of the agent that releases use.
pub(crate) struct Services {
    pub(crate) data_dir: PathBuf,
    pub(crate) socket: PathBuf,
    pub(crate) registry: Registry,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Clock,
    pub(crate) node: Arc<Kubelet>,
    pub(crate) preparer: Preparer,
    pub(crate) chooser: Chooser,
    pub(crate) applied: watch::Receiver<Arc<Applied>>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) health: Arc<Health>,
    /// The latest verdicts, which the API serves.
    pub(crate) status: watch::Sender<SavedStatus>,
    pub(crate) governed: watch::Sender<Governed>,
    pub(crate) rehearsals: mpsc::UnboundedReceiver<Rehearsal>,
}

/// The loop that runs all releases.
pub(crate) struct Releases {
    services: Services,
    findings: watch::Receiver<Vec<Finding>>,
    started: Instant,
    sources: Sources,
    /// The scan that was taken in last.
    shipped: Arc<Shipped>,
    is_choice_due: bool,
    /// The objects that are in effect.
    subjects: BTreeSet<String>,
    /// The versions of data that the store has.
    saved_data: DataVersions,
    edits: Edits,
    /// A dry run that the next pass answers.
    rehearsal: Option<Rehearsal>,
    published: Published,
    /// The times at which the present pass wants another.
    wakes: Vec<Duration>,
}

impl Releases {
    /// Reads the stored releases. The trials of single workloads must not start before this has returned.
    pub(crate) fn new(services: Services) -> Self {
        let store = &services.store;
        let node_name = services.node.node_name().to_owned();
        let sources = Sources {
            all: saved::load_sources(store, &node_name),
            data: saved::load_data_versions(store),
            may_have_own_trials: !store.list(Scope { resource: RECORDS, namespace: None }).objects.is_empty(),
            node_name,
        };
        services.governed.send_replace(sources.governed());

        Self {
            findings: services.node.findings(),
            started: Instant::now(),
            shipped: Arc::default(),
            is_choice_due: true,
            subjects: BTreeSet::new(),
            saved_data: sources.data.clone(),
            edits: Edits::default(),
            rehearsal: None,
            published: Published::default(),
            wakes: Vec::new(),
            sources,
            services,
        }
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        self.load_status().await;

        let mut supervised = RestartableLoop::new("releases");
        loop {
            if let Some(Err(error)) = supervised.run(Box::pin(self.step())).await {
                tracing::debug!(%error, "cannot follow the releases; retrying");
                let _ = tokio::time::timeout(POLL_INTERVAL, self.services.chooser.shipped.changed()).await;
            }
        }
    }

    /// Makes one pass, and waits for a reason for the next.
    async fn step(&mut self) -> Result<(), StorageError> {
        // A node without releases does not pay for the changes of its pods.
        let mut pods = Some(self.services.registry.objects().watch_from_now(PODS.scope(None))?);
        let mut preparations = self.services.preparer.entries.subscribe();
        let passed = Instant::now();

        self.wakes.clear();
        self.pass().await?;
        let is_active = !self.sources.all.is_empty();
        pods.take_if(|_| !is_active);

        let wake = self.wakes.iter().min().map(|wake| self.started + *wake);
        let Self { services, findings, subjects, sources, rehearsal, .. } = self;
        let changes = async {
            let pod_changes = async {
                let Some(pods) = &mut pods else { return std::future::pending().await };
                loop {
                    let change = pods.next_update().await?;
                    if change.after.iter().chain(&change.before).any(|it| is_relevant(it, subjects, &sources.node_name))
                    {
                        return Ok::<(), StorageError>(());
                    }
                }
            };

            tokio::select! {
                changed = pod_changes => changed?,
                Ok(()) = services.applied.changed(), if is_active => {}
                Ok(()) = findings.changed(), if is_active => {}
            }
            sleep(PASS_INTERVAL).await;
            Ok(())
        };

        tokio::select! {
            Ok(()) = services.chooser.shipped.changed() => Ok(()),
            Ok(()) = preparations.changed() => Ok(()),
            Some(asked) = services.rehearsals.recv() => {
                *rehearsal = Some(asked);
                Ok(())
            }
            changed = idle(changes) => changed,
            () = sleep_until(wake.unwrap_or(passed).max(passed + PASS_INTERVAL)), if wake.is_some() => Ok(()),
        }
    }

    async fn pass(&mut self) -> Result<(), StorageError> {
        let shipped = self.services.chooser.shipped.borrow_and_update().clone();
        if !Arc::ptr_eq(&shipped, &self.shipped) || self.published.is_outdated {
            self.read_installed().await;
            self.sources.take_in(&shipped, &self.published.installed);
            self.shipped = shipped;
            self.is_choice_due = true;
        }
        self.enact().await;

        // The pods that a shutdown stops have not failed.
        if !self.sources.all.is_empty() && !self.services.health.is_shutting_down.load(Ordering::Relaxed) {
            Box::pin(self.check_pending(self.started.elapsed())).await?;
            self.enact().await;

            Box::pin(self.judge_running(self.started.elapsed())).await?;
            self.enact().await;
        }

        self.publish_status().await;
        if let Some(rehearsal) = self.rehearsal.take() {
            Box::pin(self.rehearse(rehearsal)).await;
        }
        Ok(())
    }

    /// Stores all decisions, and then puts them into effect. A store that fails must not prevent a return.
    async fn enact(&mut self) {
        let files = self.is_choice_due.then(|| self.sources.choose());
        if !self.save().await {
            self.wakes.push(self.started.elapsed() + POLL_INTERVAL);
        }

        let Some(files) = files else { return };
        self.is_choice_due = false;
        self.subjects = self.sources.subjects();
        self.edits = Edits::default();

        self.services.governed.send_replace(self.sources.governed());
        self.services.chooser.choice.send_replace(Arc::new(Choice { shipped: self.shipped.clone(), files }));
    }

    /// Returns whether the store is up to date.
    async fn save(&mut self) -> bool {
        let Sources { all, data, node_name, .. } = &mut self.sources;
        let is_saved = *data == self.saved_data && all.values().all(|it| it.saved.as_ref() == Some(it.trial.record()));
        if is_saved && !self.is_choice_due {
            return true;
        }

        // The records that cannot be read at present must not be replaced.
        let store = self.services.store.clone();
        if store.is_incomplete() {
            return false;
        }

        let batch = saved::changes(&store, all, Some(&*data).filter(|it| **it != self.saved_data), node_name);
        let now = self.services.clock.now();
        if !batch.is_empty() && !matches!(run_blocking(move || store.commit(now, batch)).await, Ok(Ok(_))) {
            return false;
        }

        all.values_mut().for_each(|source| source.saved = Some(source.trial.record().clone()));
        self.saved_data.clone_from(data);
        true
    }
}

/// Returns whether a pod belongs to a release, perhaps through a CronJob, or may wait for the variables of one.
fn is_relevant(pod: &Object, subjects: &BTreeSet<String>, node_name: &str) -> bool {
    let has_cron_jobs = || subjects.range("CronJob ".to_owned()..).next().is_some_and(|it| it.starts_with("CronJob "));
    let is_own = |subject: String| subjects.contains(&subject) || (subject.starts_with("Job ") && has_cron_jobs());

    subject_of(pod.meta(), node_name).is_some_and(is_own) || pod.is_terminating() || keeps_outdated_variables(pod)
}
