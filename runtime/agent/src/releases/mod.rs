//! Follows each installed bundle until it is committed, reverted or stuck, by whichever route it has arrived.
//!
//! The loop only reports. Controllers and trials decide what runs. A verdict goes to the log, to an event, to the API and
//! to a file for the commands that read only the data directory.

mod edits;
mod pods;
mod survey;
mod verdict;
mod workloads;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_apiserver::{PODS, Registry, StorageError};
use husk_images::internal::{Outcome, Release, ReleaseState, SavedStatus};
use husk_util::internal::{RestartableLoop, idle, progress, run_blocking};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use self::edits::Edits;
use self::survey::{Survey, affects_releases};
use self::verdict::Tracker;
use crate::health::Health;
use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::to_node_event;
use crate::sources::objects::Applied;
use crate::uploads::retention::Retention;

/// Minimum interval between passes, and the time after a change of a pod by which its workload has followed.
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of passes while a release has no verdict, or after an error. A workload can change without its pods.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The loop that reports on releases.
pub(crate) struct Releases {
    pub(crate) data_dir: PathBuf,
    pub(crate) socket: PathBuf,
    pub(crate) node_name: String,
    pub(crate) registry: Registry,
    pub(crate) applied: watch::Receiver<Arc<Applied>>,
    pub(crate) findings: watch::Receiver<Vec<husk_node::internal::Finding>>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) health: Arc<Health>,
    /// The latest verdicts, which the API serves.
    pub(crate) status: watch::Sender<SavedStatus>,
}

/// The state of one run of the loop.
struct Run {
    started: Instant,
    trackers: BTreeMap<String, Tracker>,
    edits: Edits,
    /// The content of the file.
    saved: SavedStatus,
}

impl Releases {
    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        let data_dir = self.data_dir.clone();
        let saved = run_blocking(move || SavedStatus::load(&data_dir)).await.unwrap_or_default();
        self.status.send_replace(SavedStatus { socket: self.socket.to_str().map(str::to_owned), ..saved.clone() });

        let mut run = Run { started: Instant::now(), trackers: BTreeMap::new(), edits: Edits::default(), saved };
        let mut supervised = RestartableLoop::new("releases");
        loop {
            if let Some(Err(error)) = supervised.run(self.follow(&mut run)).await {
                tracing::debug!(%error, "cannot follow the releases of bundles; retrying");
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Reads the installed bundles, and evaluates them until the manifests change.
    async fn follow(&mut self, run: &mut Run) -> Result<(), StorageError> {
        let applied = self.applied.borrow_and_update().clone();
        let mut releases = self.read_installed().await?;
        run.edits = Edits::default();
        run.trackers.retain(|name, _| releases.iter().any(|release| release.name == *name));

        // A node without bundles does not pay for the changes of its pods.
        let mut pods =
            (!releases.is_empty()).then(|| self.registry.objects().watch_from_now(PODS.scope(None))).transpose()?;
        let mut has_changed = true;
        loop {
            let mut wake = self.pass(run, &mut releases, &applied).await?;
            if std::mem::take(&mut has_changed) && pods.is_some() {
                wake = Some(Instant::now());
            }

            let pod_changes = async {
                let Some(pods) = &mut pods else { return std::future::pending().await };
                loop {
                    let change = pods.next_update().await?;
                    if change.after.iter().chain(&change.before).any(affects_releases) {
                        return Ok::<(), StorageError>(());
                    }
                }
            };
            tokio::select! {
                Ok(()) = self.applied.changed() => return Ok(()),
                changed = idle(pod_changes) => has_changed = changed.map(|()| true)?,
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }

            // The next pass covers the changes that happen meanwhile.
            idle(sleep(PASS_INTERVAL)).await;
            pods = pods.map(|_| self.registry.objects().watch_from_now(PODS.scope(None))).transpose()?;
            if self.applied.has_changed().unwrap_or(false) {
                return Ok(());
            }
        }
    }

    /// Returns the installed bundles, and reports the imports that other processes have made for the node.
    async fn read_installed(&self) -> Result<Vec<Release>, StorageError> {
        let data_dir = self.data_dir.clone();
        let status = self.status.borrow().clone();
        let retention = self.retention.clone();

        let read = run_blocking(move || {
            let installed = status.installed(&data_dir);
            // The next import may replace a release before the periodic pass has seen its objects.
            if installed.as_ref().is_ok_and(|installed| !installed.is_empty()) {
                let _ = retention.refresh();
            }
            (installed, Outcome::collect(&data_dir))
        });
        let (installed, outcomes) = read.await.map_err(|error| StorageError::Failed(error.to_string()))?;

        node_events::record(
            self.registry.objects(),
            &self.node_name,
            outcomes.into_iter().map(to_node_event).collect(),
        )
        .await;
        installed.map_err(|error| StorageError::Failed(error.to_string()))
    }

    /// Evaluates and publishes all releases. Returns the time of the next pass, if one is due without a change.
    async fn pass(
        &self,
        run: &mut Run,
        releases: &mut [Release],
        applied: &Applied,
    ) -> Result<Option<Instant>, StorageError> {
        let mut wakes = Vec::new();
        let mut events = Vec::new();

        // The pods that a shutdown stops have not failed.
        if !releases.is_empty() && !self.health.is_shutting_down.load(Ordering::Relaxed) {
            let of_kubelet = self.findings.borrow().clone();
            let survey = Survey::read(&self.registry, of_kubelet).await?;

            for release in releases.iter_mut() {
                progress();
                let findings = survey.findings(release, applied, &mut run.edits).await?;
                let before = release.state;
                let now = run.started.elapsed();

                wakes.extend(run.trackers.entry(release.name.clone()).or_default().update(release, &findings, now));
                wakes.extend((release.state == ReleaseState::Progressing).then_some(now + POLL_INTERVAL));
                events.extend((release.state != before).then(|| announce(release)));
            }
        }

        let by_name = releases.iter().map(|release| (release.name.clone(), release.clone())).collect();
        self.status.send_modify(|status| status.releases = by_name);
        node_events::record(self.registry.objects(), &self.node_name, events).await;

        if !self.save(&mut run.saved).await && !releases.is_empty() {
            wakes.push(run.started.elapsed() + POLL_INTERVAL);
        }
        Ok(wakes.into_iter().min().map(|wake| run.started + wake))
    }

    /// Writes the status if it differs from `saved`. Returns whether the file is up to date.
    async fn save(&self, saved: &mut SavedStatus) -> bool {
        let status = self.status.borrow().clone();
        if status == *saved {
            return true;
        }

        let data_dir = self.data_dir.clone();
        let written = run_blocking(move || status.save(&data_dir).map(|()| status)).await;
        written.ok().and_then(Result::ok).map(|status| *saved = status).is_some()
    }
}

/// Logs a verdict, and returns its event.
fn announce(release: &Release) -> NodeEvent {
    let message = release.verdict();
    let reason = match release.state {
        ReleaseState::Reverted => "BundleReverted",
        ReleaseState::Stuck => "BundleStuck",
        ReleaseState::Committed | ReleaseState::Progressing => {
            tracing::info!("{message}");
            return NodeEvent::normal("BundleCommitted", message);
        }
    };

    tracing::warn!("{message}");
    NodeEvent::warning(reason, message)
}
