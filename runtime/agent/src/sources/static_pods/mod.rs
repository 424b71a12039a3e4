//! Static pods: the manifests in a directory run for as long as they exist (META-12).
//!
//! The directory's content is authoritative. It is scanned on every change notification, and periodically. A file is
//! read only after it has stopped changing, and counts as removed only after it has been absent for a while, so an
//! editor's writes and renames neither create nor terminate pods. An invalid manifest is reported, and the pods of its
//! last valid version keep running.
//!
//! A pod's UID is derived from its node, namespace, name and content, so it does not depend on the file name, the
//! formatting or agent restarts. A changed manifest yields a new pod, which starts after the old one has terminated
//! with its own grace period.
//!
//! On a node with an API server, the same scan also provides the files' other objects to [`super::objects`].

mod names;
mod problem;
mod scan;
mod spares;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use husk_api::k8s::Pod;
use husk_api::static_pod::{BUNDLE_PREFIX, Identity, StaticPod};
use husk_api::{Gates, trial, view};
use husk_core::io::PodUid;
use husk_node::pod::directory::remove;
use husk_node::{Kubelet, NodeUpdate};
use husk_util::{idle, inherit, monitor, next_tick, run_blocking};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use self::scan::ManifestDirs;
use self::spares::Spares;
use crate::sources::contents::Offers;
use crate::sources::dir_watcher::DirWatcher;
use crate::sources::objects::Publisher;
use crate::trials::{Preparation, Stage, Substitutes, kubelet_preparer, record_key};

pub use self::problem::ManifestProblem;
pub use self::scan::check_pod_file;
pub(crate) use self::scan::{claimed_contents, manifest_digests};

/// Maximum number of problems that are logged at once. [`StaticPods::problems`] has all of them.
const MAX_LOGGED: usize = 20;
/// Maximum debounce time, as a multiple of the settle time. After it, a directory is scanned even if it keeps changing.
const MAX_DEBOUNCE_FACTOR: u32 = 10;

/// The sources of static pods.
#[derive(Clone, Debug)]
pub struct StaticPodsConfig {
    /// `staticPodPath`: the manifest directory. Manifests are the files that end in `.yaml`, `.yml` or `.json` and do
    /// not start with a dot.
    pub folder: Option<PathBuf>,
    /// The directory with the pods from bundles, if any. It need not exist.
    pub bundles: Option<PathBuf>,
    /// `fileCheckFrequency`: the interval between scans in the absence of change notifications.
    pub check: Duration,
    /// Time for which a file must be unchanged before it is read, or absent before it counts as removed.
    pub settle: Duration,
    /// The enabled feature gates.
    pub gates: Gates,
    /// The digests of the manifests that may have mistakes, because an earlier release has accepted them.
    pub accepted: BTreeSet<String>,
}

impl StaticPodsConfig {
    /// Creates a configuration for one directory, with upstream's default frequency.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder: Some(folder), ..Self::default() }
    }

    fn sources(&self) -> Vec<ManifestSource> {
        let manifests =
            self.folder.iter().map(|path| ManifestSource { prefix: "", path: path.clone(), may_be_missing: false });
        let bundle_source =
            |path: &PathBuf| ManifestSource { prefix: BUNDLE_PREFIX, path: path.clone(), may_be_missing: true };
        manifests.chain(self.bundles.iter().map(bundle_source)).collect()
    }
}

impl Default for StaticPodsConfig {
    fn default() -> Self {
        let (check, settle) = (Duration::from_secs(20), Duration::from_millis(500));
        Self { folder: None, bundles: None, check, settle, gates: Gates::default(), accepted: BTreeSet::new() }
    }
}

/// A directory with manifests.
#[derive(Clone, Debug)]
struct ManifestSource {
    /// The prefix for the names of its files.
    prefix: &'static str,
    path: PathBuf,
    may_be_missing: bool,
}

/// Returns the directory of a manifest, given the file name from a pod's `husk.dev/config.file` annotation.
pub(crate) fn manifest_dir<'a>(file: &str, static_pod_dir: Option<&'a Path>, bundles: &'a Path) -> Option<&'a Path> {
    if file.starts_with(BUNDLE_PREFIX) { Some(bundles) } else { static_pod_dir }
}

/// A handle to the task that reconciles a node's static pods. The pods keep running when it is dropped.
#[derive(Debug)]
pub struct StaticPods {
    task: JoinHandle<()>,
    rescan: Arc<Notify>,
    problems: watch::Receiver<Vec<ManifestProblem>>,
}

impl StaticPods {
    /// Starts running the directory's manifests on a node.
    pub fn start(config: StaticPodsConfig, node: Arc<Kubelet>) -> Self {
        Self::restore(config, node, Vec::new(), Vec::new())
    }

    /// Like `start`, for a node that already has static pods from the previous run. Those whose manifests are gone are
    /// terminated. `leftovers` are pod directories that are removed unless they belong to one of the manifests.
    pub fn restore(config: StaticPodsConfig, node: Arc<Kubelet>, pods: Vec<Pod>, leftovers: Vec<PathBuf>) -> Self {
        let preparer = kubelet_preparer(&node, PathBuf::new(), watch::Sender::default().subscribe());
        let substitutes = Substitutes { pods: watch::Sender::default().subscribe(), preparer };
        Self::restore_with(config, node, pods, leftovers, None, None, substitutes)
    }

    /// Like `restore`. With `releases`, those choose the version of each file, which may also define other objects.
    /// With `data_dir`, they may get spares.
    pub(crate) fn restore_with(
        config: StaticPodsConfig,
        node: Arc<Kubelet>,
        pods: Vec<Pod>,
        leftovers: Vec<PathBuf>,
        releases: Option<(Offers, Publisher)>,
        data_dir: Option<&Path>,
        substitutes: Substitutes,
    ) -> Self {
        let rescan = Arc::new(Notify::new());
        let (report, problems) = watch::channel(Vec::new());
        let running: BTreeMap<Identity, StaticPod> =
            pods.into_iter().filter_map(StaticPod::from_mirror).map(|pod| (pod.identity.clone(), pod)).collect();
        let mut dirs = ManifestDirs::new(config.clone(), node.node_name().to_owned(), running.values());
        let (offers, objects) = releases.unzip();
        dirs.allows_objects = objects.is_some();
        dirs.spares = config.folder.as_deref().zip(data_dir).and_then(|(dir, data_dir)| Spares::new(dir, data_dir));
        let reconciler = StaticPodReconciler {
            watchers: config.sources().into_iter().map(|source| DirWatcher::new(source.path, rescan.clone())).collect(),
            config,
            node,
            rescan: rescan.clone(),
            report,
            offers,
            objects,
            dirs: Some(dirs),
            substitutes,
            successors: Vec::new(),
            running,
            has_scanned: false,
            terminating: HashSet::new(),
            leftovers,
        };
        Self { task: husk_util::task::spawn(inherit(monitor("static-pods", reconciler.run()))), rescan, problems }
    }

    /// Triggers a scan, as a change notification does.
    pub fn rescan(&self) {
        self.rescan.notify_one();
    }

    /// Returns a receiver for the current problems with the manifests.
    pub fn problems(&self) -> watch::Receiver<Vec<ManifestProblem>> {
        self.problems.clone()
    }

    /// Stops reconciling and releases the node. The pods keep running.
    pub async fn stop(mut self) {
        self.task.abort();
        // The task was aborted just now or had already ended.
        let _ = (&mut self.task).await;
    }
}

impl Drop for StaticPods {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct StaticPodReconciler {
    config: StaticPodsConfig,
    node: Arc<Kubelet>,
    watchers: Vec<DirWatcher>,
    rescan: Arc<Notify>,
    report: watch::Sender<Vec<ManifestProblem>>,
    offers: Option<Offers>,
    /// Receives the objects other than Pods.
    objects: Option<Publisher>,
    substitutes: Substitutes,
    /// The preparations for which changed pods keep running.
    successors: Vec<Preparation>,
    /// The scan state. It is `None` while a scan is running.
    dirs: Option<ManifestDirs>,
    running: BTreeMap<Identity, StaticPod>,
    /// Whether the first scan has completed.
    has_scanned: bool,
    /// Pods that are terminating. Their UIDs cannot be reused until they are gone.
    terminating: HashSet<PodUid>,
    /// Pod directories from the previous run that no manifest has claimed yet.
    leftovers: Vec<PathBuf>,
}

impl StaticPodReconciler {
    async fn run(mut self) {
        let mut updates = self.node.watch();
        let mut preparations = self.substitutes.preparer.entries.subscribe();
        let mut choices =
            self.offers.as_ref().map_or_else(|| watch::Sender::default().subscribe(), |it| it.choice.clone());
        self.drop_forgotten().await;
        // Scan immediately, because there is no notification after a restart. Files that are still being written are
        // debounced as usual.
        let mut next_scan = self.scan().await;
        loop {
            tokio::select! {
                () = self.rescan.notified() => {
                    self.debounce().await;
                    next_scan = self.scan().await;
                }
                Ok(()) = choices.changed() => {
                    // A scan has followed the choice that answered it.
                    if self.offers.as_ref().is_some_and(|offers| offers.choice.has_changed().unwrap_or(false)) {
                        next_scan = self.scan().await;
                    }
                }
                () = idle(sleep_until(next_scan)) => next_scan = self.scan().await,
                Ok(()) = self.substitutes.pods.changed() => self.reconcile(),
                Ok(()) = preparations.changed(), if !self.successors.is_empty() => self.reconcile(),
                update = updates.recv() => match update {
                    Ok(NodeUpdate::Forgotten { pod, .. }) => self.handle_forgotten(&pod),
                    Ok(_) => {}
                    // Updates were lost, so it is unknown which pods are gone. Reapplying an existing pod is harmless.
                    Err(RecvError::Lagged(_)) => {
                        self.terminating.clear();
                        self.running.clear();
                        self.reconcile();
                    }
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    /// Drops the restored pods that the node has removed before this task subscribed to its updates. They were already
    /// stopping in the previous run, and their manifests may have returned since.
    async fn drop_forgotten(&mut self) {
        for (identity, pod) in std::mem::take(&mut self.running) {
            if self.node.pod(&pod.uid).await.is_some() {
                self.running.insert(identity, pod);
            }
        }
    }

    /// Waits until no notification has arrived for the settle time, up to a maximum.
    async fn debounce(&self) {
        let deadline = Instant::now() + self.config.settle * MAX_DEBOUNCE_FACTOR;
        while Instant::now() < deadline && timeout(self.config.settle, self.rescan.notified()).await.is_ok() {}
    }

    /// Scans the directories and returns the time of the next scan.
    async fn scan(&mut self) -> Instant {
        self.watchers.iter_mut().for_each(DirWatcher::renew);
        let Some(mut dirs) = self.dirs.take() else { return Instant::now() + self.config.check };
        let running: HashSet<PodUid> = self.running.values().map(|pod| pod.uid.clone()).collect();
        let scanned = run_blocking(move || {
            let settled = dirs.scan(std::time::Instant::now(), SystemTime::now());
            (dirs, settled)
        });
        // Only a bug can make the scan panic. The scan state is then lost, and no further scans run.
        let Ok((mut dirs, settled)) = scanned.await else { return Instant::now() + self.config.check };
        if let Some(offers) = &mut self.offers {
            let choice = offers.offer(dirs.shipped(settled)).await;
            dirs.follow(&choice);
        }

        let problems = dirs.choose(&running);
        if let Some(objects) = &mut self.objects {
            objects.publish(dirs.snapshot(settled)).await;
        }
        (self.dirs, self.has_scanned) = (Some(dirs), true);
        self.report_problems(problems);
        self.reconcile();
        if settled {
            self.remove_leftovers().await;
        }
        if settled { next_tick(self.config.check).deadline() } else { Instant::now() + self.config.settle }
    }

    /// Removes the directories of pods that no manifest names. This waits until all manifests are known, so that a pod
    /// keeps its volumes even if the store was lost. No such pod can start meanwhile, because this task starts them.
    async fn remove_leftovers(&mut self) {
        let Some(dirs) = self.dirs.as_ref().filter(|dirs| dirs.is_complete()) else { return };
        self.node.forget_unclaimed();
        let mut leftovers = std::mem::take(&mut self.leftovers);
        if leftovers.is_empty() {
            return;
        }
        let named: HashSet<&OsStr> = dirs.desired_pods().values().map(|pod| OsStr::new(&*pod.uid.0)).collect();
        leftovers.retain(|left| left.file_name().is_none_or(|name| !named.contains(name)));
        // If this is interrupted, the next start removes the rest.
        let _ = run_blocking(move || leftovers.iter().for_each(|dir| remove(dir))).await;
    }

    fn report_problems(&self, problems: Vec<ManifestProblem>) {
        self.report.send_if_modified(|known| {
            let old: HashSet<&ManifestProblem> = known.iter().collect();
            let mut new = problems.iter().filter(|problem| !old.contains(problem));
            new.by_ref().take(MAX_LOGGED).for_each(|problem| tracing::warn!(%problem, "static pod"));
            let more = new.count();
            if more > 0 {
                tracing::warn!(
                    more,
                    "more problems with static pods; move files that are not manifests out of the directory"
                );
            }
            let changed = *known != problems;
            *known = problems;
            changed
        });
    }

    /// Reconciles the running pods with the manifests.
    fn reconcile(&mut self) {
        let Some(dirs) = self.dirs.as_ref().filter(|_| self.has_scanned) else { return };
        let substitutes = self.substitutes.pods.borrow().clone();
        let mut successors = std::mem::take(&mut self.successors);
        let mut wanted = Cow::Borrowed(dirs.desired_pods());
        for (identity, pod) in dirs.desired_pods() {
            let restored = substitutes.get(&pod.content).and_then(|restored| husk_api::from_json(restored).ok());
            if let Some(restored) = restored.and_then(StaticPod::from_mirror) {
                wanted.to_mut().insert(identity.clone(), restored.moved(pod));
            } else if let Some(old) = self.running.get(identity)
                && old.content != pod.content
                && substitutes.get(&old.content).is_none()
                && let Some(successor) = self.prepare(old, pod, dirs.base_of(pod), &mut successors)
                && successor.stage() != Stage::Ready
            {
                self.successors.push(successor);
                wanted.to_mut().insert(identity.clone(), old.clone());
            }
        }

        let ended: Vec<_> = self
            .running
            .iter()
            .filter(|(identity, pod)| wanted.get(*identity).is_none_or(|wanted| !pod.can_continue_as(wanted)))
            .map(|(identity, pod)| (identity.clone(), pod.uid.clone()))
            .collect();
        for (identity, uid) in ended {
            // The pod gets its own grace period. A replacement with the same name waits for it.
            self.node.delete(&uid, None);
            self.terminating.insert(uid);
            self.running.remove(&identity);
        }
        for (identity, pod) in wanted.iter() {
            let pod = match self.running.get(identity).filter(|running| running.content == pod.content) {
                Some(running) if running.file() == pod.file() => continue,
                // Only the file was renamed. The pod keeps running and now belongs to the new file.
                Some(running) => running.clone().moved(pod),
                None => pod.clone(),
            };
            if !self.terminating.contains(&pod.uid) {
                self.node.apply(pod.pod.clone(), dirs.base_of(&pod));
                self.running.insert(identity.clone(), pod);
            }
        }
    }

    /// Returns the preparation of a pod's successor, if it needs one. It is taken from `known`, or else started.
    fn prepare(
        &self,
        old: &StaticPod,
        new: &StaticPod,
        base: PathBuf,
        known: &mut Vec<Preparation>,
    ) -> Option<Preparation> {
        let old = serde_json::to_value(&old.pod).ok()?;
        let old = view::Pod::new(&old);
        let new = serde_json::to_value(&new.pod).ok()?;
        let key = record_key(old.meta(), old.spec()).filter(|_| trial::has_hand_over(old.meta(), view::meta(&new)))?;

        let is_same = |it: &Preparation| trial::version(view::meta(&it.pod)) == trial::version(view::meta(&new));
        Some(match known.iter().position(is_same) {
            Some(position) => known.swap_remove(position),
            None => self.substitutes.preparer.start(key, new, Some(base)),
        })
    }

    /// Handles the complete removal of a pod. It can then be created again, even if something else requested its
    /// deletion.
    fn handle_forgotten(&mut self, uid: &PodUid) {
        let was_terminating = self.terminating.remove(uid);
        let before = self.running.len();
        self.running.retain(|_, pod| pod.uid != *uid);
        if was_terminating || self.running.len() < before {
            self.reconcile();
        }
    }
}
