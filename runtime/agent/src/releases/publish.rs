//! Publishes the state of each release to the API, and to a file for the commands that read only the data directory.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_api::bundle::{BUNDLE_PREFIX, name_of_file};
use husk_images::bundle::{Outcome, Release, ReleaseState, SavedStatus};
use husk_util::run_blocking;

use super::status::{Status, announce_bundle, announce_file};
use super::{POLL_INTERVAL, Releases};
use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::to_node_event;

/// Time within which the scan reads the manifests of an import.
const SCAN_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Published {
    /// The bundles in the index, with their last published states.
    pub(super) installed: Vec<Release>,
    /// Whether the last attempt to read the index has failed.
    pub(super) is_outdated: bool,
    /// The time at which the index was read.
    read_at: Duration,
    /// The last announced state of each file that has had a failure.
    files: BTreeMap<String, (String, ReleaseState)>,
    /// The content of the status file.
    saved: SavedStatus,
}

impl Releases {
    pub(super) async fn load_status(&mut self) {
        let data_dir = self.services.data_dir.clone();
        let saved = run_blocking(move || SavedStatus::load(&data_dir)).await.unwrap_or_default();

        let socket = self.services.socket.to_str().map(str::to_owned);
        self.services.status.send_replace(SavedStatus { socket, ..saved.clone() });
        self.published.saved = saved;
        self.published.is_outdated = true;
    }

    /// Reads the installed bundles, and reports the imports that other processes have made for the node.
    pub(super) async fn read_installed(&mut self) {
        let data_dir = self.services.data_dir.clone();
        let status = self.services.status.borrow().clone();
        let retention = self.services.retention.clone();

        let read = run_blocking(move || {
            let installed = status.installed(&data_dir).ok();
            // The next import may replace a release before the periodic pass has seen its objects.
            if installed.as_ref().is_some_and(|installed| !installed.is_empty()) {
                let _ = retention.refresh();
            }
            (installed, Outcome::collect(&data_dir))
        });
        let (installed, outcomes) = read.await.unwrap_or_default();

        self.published.is_outdated = installed.is_none();
        self.published.read_at = self.started.elapsed();
        match installed {
            Some(installed) => self.published.installed = installed,
            None => self.wakes.push(self.started.elapsed() + POLL_INTERVAL),
        }
        self.record(outcomes.into_iter().map(to_node_event).collect()).await;
    }

    pub(super) async fn publish_status(&mut self) {
        let now = self.started.elapsed();
        let mut events = self.file_events(now);

        let mut installed = std::mem::take(&mut self.published.installed);
        for release in &mut installed {
            let before = release.state;
            let status = self.bundle_status(release, now);

            // An earlier agent may have left a verdict, which lasts until the next.
            let is_kept = status.state == ReleaseState::Progressing && before == ReleaseState::Committed;
            status.apply_to(release);
            if is_kept {
                (release.state, release.causes) = (before, Vec::new());
            }

            events.extend(
                (release.state != before && release.state != ReleaseState::Progressing)
                    .then(|| announce_bundle(release)),
            );
        }

        let by_name = installed.iter().map(|release| (release.name.clone(), release.clone())).collect();
        self.services.node.metrics().set_releases(&installed);
        self.published.installed = installed;
        self.services.status.send_modify(|status| status.releases = by_name);
        self.record(events).await;

        if !self.save_status().await && !self.published.installed.is_empty() {
            self.wakes.push(now + POLL_INTERVAL);
        }
    }

    fn bundle_status(&mut self, release: &Release, now: Duration) -> Status {
        let file = format!("{BUNDLE_PREFIX}{}.yaml", release.name);
        let shipped = self.shipped.files.get(&file);
        let source = self.sources.all.get(&file).filter(|source| {
            let import = source.latest_import();
            (import.time, import.request) == (release.imported, release.request)
                && import.digest == release.digest.to_string()
        });

        match (source, shipped.and_then(|file| file.problem.as_ref())) {
            (_, Some(problem)) => Status::with_message(ReleaseState::Stuck, "its manifests", problem),
            (Some(source), None) => source.status(now),
            (None, None) if !release.has_manifests && shipped.is_none() => Status::committed(),
            (None, None) => {
                let due = self.published.read_at + SCAN_TIME;
                self.wakes.extend(Some(due).filter(|due| now < *due));

                let state = if now < due { ReleaseState::Progressing } else { ReleaseState::Stuck };
                Status::with_message(state, "its manifests", "the agent has not read them; if this lasts, import again")
            }
        }
    }

    /// Returns the events about files whose release has failed or recovered.
    fn file_events(&mut self, now: Duration) -> Vec<NodeEvent> {
        let known = &mut self.published.files;
        known.retain(|file, _| self.sources.all.contains_key(file));

        let mut events = Vec::new();
        for (file, source) in self.sources.all.iter().filter(|(file, _)| name_of_file(file).is_none()) {
            let status = source.status(now);
            let news = (source.latest().label.clone(), status.state);

            // The events of its pods already tell about a first version.
            let has_choice = source.previous.is_some() || source.pending.is_some();
            let is_news = match status.state {
                ReleaseState::Reverted | ReleaseState::Stuck if has_choice => {
                    known.insert(file.clone(), news.clone()) != Some(news)
                }
                ReleaseState::Committed => known.remove(file).is_some(),
                _ => false,
            };
            events.extend(is_news.then(|| announce_file(file, &source.latest().label, &status)));
        }
        events
    }

    async fn record(&self, events: Vec<NodeEvent>) {
        node_events::record(self.services.registry.objects(), &self.sources.node_name, events).await;
    }

    /// Writes the status if it has changed. Returns whether the file is up to date.
    async fn save_status(&mut self) -> bool {
        let status = self.services.status.borrow().clone();
        if status == self.published.saved {
            return true;
        }

        let data_dir = self.services.data_dir.clone();
        let written = run_blocking(move || status.save(&data_dir).map(|()| status)).await;
        written.ok().and_then(Result::ok).map(|status| self.published.saved = status).is_some()
    }
}
