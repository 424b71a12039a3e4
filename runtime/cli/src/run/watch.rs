//! `husk run --watch`: loads the manifests whenever a file changes, and sends the differences to the session.

mod files;
mod versions;

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;

use anyhow::{Result, ensure};
use husk_agent::Configuration;
use husk_api::Problem;
use husk_api::k8s::{ConfigMap, Secret};
use husk_images::ImageTable;
use husk_node::{Kubelet, MemoryReferences};
use tokio::sync::mpsc::UnboundedSender;

use self::files::WatchedFiles;
use self::versions::{Snapshot, Version};
use super::{DataDir, SLOW_PREFLIGHT, Sources, install_references};
use crate::check;
use crate::manifest::{ManifestPod, Manifests};

/// The identity of a pod across edits: its name, and its position among the pods with that name.
pub(super) type PodKey = (String, usize);

/// An instruction from the watcher to the session.
pub(super) enum Change {
    /// Start a pod, after its previous version has gone.
    Start(PodKey, Box<ManifestPod>),
    /// Delete a pod that is no longer in the manifests.
    Remove(PodKey),
    /// Show a message.
    Message(String),
}

/// The parts of a run that the watcher reads or updates.
pub(super) struct Environment<'a> {
    pub(super) node: &'a Kubelet,
    pub(super) references: &'a MemoryReferences,
    pub(super) configuration: &'a Configuration,
    pub(super) data: &'a DataDir,
}

/// Follows the manifests and modules of a run.
pub(super) struct Watcher<'a> {
    environment: Environment<'a>,
    sources: &'a Sources,
    images: Arc<[(String, PathBuf)]>,
    changes: UnboundedSender<Change>,
    /// The version of each pod that the session has received.
    started: HashMap<PodKey, Version>,
    /// The objects that have been put into the references.
    installed: (Vec<ConfigMap>, Vec<Secret>),
    /// The messages about the previous load, which are not repeated.
    problems: Vec<String>,
}

/// Fails unless all manifests can be read repeatedly.
pub(super) fn check_manifests(paths: &[PathBuf]) -> Result<()> {
    for path in paths {
        let is_watchable = path != Path::new("-") && (path.is_file() || path.is_dir());
        ensure!(is_watchable, "cannot watch {}: it is not a regular file; pass the path of a manifest", path.display());
    }
    Ok(())
}

impl<'a> Watcher<'a> {
    pub(super) fn new(
        environment: Environment<'a>,
        sources: &'a Sources,
        images: &[(String, PathBuf)],
        changes: UnboundedSender<Change>,
    ) -> Self {
        Self {
            environment,
            sources,
            images: images.into(),
            changes,
            started: HashMap::new(),
            installed: Default::default(),
            problems: Vec::new(),
        }
    }

    /// Starts the pods, and keeps them up to date until the future is dropped.
    pub(super) async fn run(mut self) -> Infallible {
        let mut files = WatchedFiles::default();
        files.add(self.sources.paths().into_iter().chain(self.images.iter().map(|(_, path)| path.clone())));

        loop {
            files = files.wait_for_change().await;

            let sources = self.sources.clone();
            let table = ImageTable::new(self.images.iter().cloned());
            let store = self.environment.data.private_store();
            let mut snapshot = blocking(move || Snapshot::read(&sources, &table, store.as_ref())).await;

            // A file that was not watched may have changed while it was read.
            if !files.add(std::mem::take(&mut snapshot.paths)) {
                let problems = self.load(snapshot).await;
                self.report(problems);
            }
        }
    }

    /// Sends the changes of a snapshot to the session. Returns the warnings and errors.
    async fn load(&mut self, snapshot: Snapshot) -> Vec<String> {
        let Snapshot { mut manifests, versions, .. } = snapshot;
        let mut problems = lines("warning", &manifests.warnings);

        let mut errors = lines("error", &manifests.errors);
        let allocated = manifests.network.allocate(self.environment.configuration.network().service_range);
        errors.extend(allocated.err().map(|error| format!("error: {error}")));
        if !errors.is_empty() {
            problems.extend(errors);
            problems.push("the manifests are not loaded; waiting for a change".into());
            return problems;
        }
        self.replace_references(&mut manifests);

        let is_removed = |key: &PodKey, _: &mut Version| versions.iter().all(|(known, _)| known != key);
        for (key, _) in self.started.extract_if(is_removed).collect::<Vec<_>>() {
            self.send(Change::Message(format!("{} is no longer in the manifests: deleting it", key.0)));
            self.send(Change::Remove(key));
        }
        if manifests.pods.is_empty() {
            problems.push("the manifests define no pod; waiting for a change".into());
        }

        for (found, (key, version)) in manifests.pods.into_iter().zip(versions) {
            if self.started.get(&key) != Some(&version) {
                problems.extend(self.start(key, version, found).await);
            }
        }
        problems
    }

    fn replace_references(&mut self, manifests: &mut Manifests) {
        let references = self.environment.references;
        let current = (manifests.config_maps.clone(), manifests.secrets.clone());
        let (config_maps, secrets) = std::mem::replace(&mut self.installed, current);
        install_references(references, manifests, self.environment.data.claims());

        for (namespace, name) in versions::removed(&config_maps, &self.installed.0, |object| &object.metadata) {
            references.remove_config_map(namespace, name);
        }
        for (namespace, name) in versions::removed(&secrets, &self.installed.1, |object| &object.metadata) {
            references.remove_secret(namespace, name);
        }
    }

    /// Starts a new version of a pod if it can run. Otherwise returns the errors, and leaves the previous version alone.
    async fn start(&mut self, key: PodKey, version: Version, found: ManifestPod) -> Vec<String> {
        let errors = self.preflight(&found).await;
        if !errors.is_empty() {
            let verb = if self.started.contains_key(&key) { "restarted" } else { "started" };
            let mut problems = lines("error", &errors);
            problems.push(format!("{} is not {verb}; waiting for a change", key.0));
            return problems;
        }

        if let Some(previous) = self.started.get(&key) {
            self.send(Change::Message(format!("{} changed: restarting {}", version.difference(previous), key.0)));
        }
        self.started.insert(key.clone(), version);
        self.send(Change::Start(key, Box::new(found)));
        Vec::new()
    }

    async fn preflight(&self, found: &ManifestPod) -> Vec<Problem> {
        let mut preflight = pin!(self.environment.node.preflight(&found.pod, &found.base));
        let errors = match tokio::time::timeout(SLOW_PREFLIGHT, &mut preflight).await {
            Ok(errors) => errors,
            Err(_) => {
                self.send(Change::Message(format!("compiling {}", found.images().join(", "))));
                preflight.await
            }
        };
        errors.into_iter().map(|error| found.problem(&error.field, error.message)).collect()
    }

    fn report(&mut self, problems: Vec<String>) {
        if problems.is_empty() && !self.problems.is_empty() {
            self.send(Change::Message("the problems are resolved".into()));
        } else if problems != self.problems {
            problems.iter().for_each(|problem| self.send(Change::Message(problem.clone())));
        }
        self.problems = problems;
    }

    fn send(&self, change: Change) {
        // The session closes the channel when the run is stopping.
        let _ = self.changes.send(change);
    }
}

fn lines(kind: &str, problems: &[Problem]) -> Vec<String> {
    problems.iter().map(|problem| check::line(kind, problem)).collect()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
