//! The bundle inbox: a directory, on the data partition or a USB drive, from which bundles are imported automatically.
//!
//! The image store's index records each imported inbox file together with its bundle. A file is therefore imported only
//! once, however often the agent restarts, and never replaces a later bundle that arrived by another route. An error is
//! reported once per version of a file.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use husk_images::bundle::{
    BundleError, BundleHeader, ForNode, InstalledContents, Installer, Report, SignaturePolicy, Trust, Unsigned,
    finish_interrupted_import, installed, ledger,
};
use husk_images::{Digest, StoreError, Waiting, is_layout, managed_keys_or};
use husk_util::{SmallMap, idle, next_tick, run_blocking};
use tokio::sync::Notify;

use super::listing::{Fingerprint, age, is_archive, list, stamp};
use super::retry::Retry;
use crate::sources::dir_watcher::DirWatcher;
use crate::sources::owners::Owners;

/// Maximum number of ignored entries that one scan reports.
const MAX_IGNORED: usize = 20;

/// Interval between scans while a bundle waits for its key. The directory of keys is not watched.
const KEY_INTERVAL: Duration = Duration::from_secs(2);

/// Configuration of the bundle inbox.
#[derive(Clone, Debug)]
pub struct BundlesConfig {
    /// The inbox directory (`husk.bundlesPath`).
    pub folder: PathBuf,
    /// Trusted key files and directories of them. They are read again for each import.
    pub keys: Vec<PathBuf>,
    /// The treatment of bundles without a trusted signature (`husk.requireSignedBundles`).
    pub unsigned: Unsigned,
    /// Interval between scans when no file system notification arrives or notifications are unavailable.
    pub check: Duration,
    /// Time for which a file must stay unchanged before it is imported.
    pub settle: Duration,
}

impl BundlesConfig {
    /// Creates a configuration for a directory and its trusted keys, with the default intervals.
    pub fn new(folder: PathBuf, keys: Vec<PathBuf>, unsigned: Unsigned) -> Self {
        let (check, settle) = (Duration::from_secs(20), Duration::from_secs(1));
        Self { folder, keys, unsigned, check, settle }
    }

    pub(crate) fn policy(&self) -> SignaturePolicy {
        SignaturePolicy { keys: self.keys.clone(), unsigned: self.unsigned }
    }
}

/// Outcome of processing an inbox entry.
#[derive(Debug)]
pub(crate) enum InboxEvent {
    /// The bundle was imported.
    Imported(PathBuf, Box<Report>),
    /// The bundle was rejected and nothing was changed.
    Rejected(BundleError),
    /// An entry is not a bundle. The message has its path, the reason and the remedy.
    Ignored(String),
    /// A trusted key file is invalid.
    InvalidKey(BundleError),
}

/// Handle that triggers a rescan of the inbox.
pub(crate) struct RescanHandle {
    rescan: Arc<Notify>,
    retry_all: Arc<AtomicBool>,
}

impl RescanHandle {
    /// Triggers a scan now. Rejected bundles are retried, because the trusted keys may have changed.
    pub(crate) fn rescan(&self) {
        self.retry_all.store(true, Ordering::Relaxed);
        self.rescan.notify_one();
    }
}

/// Watches the inbox directory and imports the bundles in it.
pub(crate) struct Inbox {
    config: BundlesConfig,
    data_dir: PathBuf,
    node: ForNode,
    rescan: Arc<Notify>,
    watcher: DirWatcher,
    /// Set when entries that were already processed must be processed again.
    retry_all: Arc<AtomicBool>,
    /// Whether the bundle state of the previous run has been recovered.
    pub(super) is_prepared: bool,
    /// Set while an entry is being written or imported.
    pub(super) is_importing: Arc<AtomicBool>,
    /// State of each entry, by path.
    seen: SmallMap<PathBuf, EntryState>,
    /// The node's other objects, with which an import is compared.
    pub(super) owners: Option<Owners>,
    /// The fingerprint of each path of trusted keys at the last scan.
    keys: Vec<Option<Fingerprint>>,
    /// Key errors that have already been reported.
    reported_key_errors: Vec<String>,
}

struct EntryState {
    stamp: Fingerprint,
    /// When this fingerprint was first seen.
    since: Instant,
    /// Whether this version of the entry has been processed.
    is_done: bool,
    /// The bundle, if it was rejected. The index has a copy, unless the disk is full.
    waiting: Option<Waiting>,
    /// The condition for another attempt, if a resource was short.
    retry: Option<Retry>,
    /// Whether the bundle was rejected for lack of a trusted signature.
    awaits_key: bool,
}

impl EntryState {
    fn new(stamp: Fingerprint, since: Instant) -> Self {
        Self { stamp, since, is_done: false, waiting: None, retry: None, awaits_key: false }
    }
}

impl Inbox {
    pub(crate) fn new(config: BundlesConfig, data_dir: PathBuf, node: ForNode) -> Self {
        let rescan = Arc::new(Notify::new());
        let watcher = DirWatcher::new(config.folder.clone(), rescan.clone());
        let (retry_all, seen, reported_key_errors) = (Arc::default(), SmallMap::default(), Vec::new());
        Self {
            config,
            data_dir,
            node,
            rescan,
            watcher,
            retry_all,
            is_prepared: true,
            is_importing: Arc::default(),
            seen,
            owners: None,
            keys: Vec::new(),
            reported_key_errors,
        }
    }

    /// Returns a handle that triggers a rescan.
    pub(crate) fn rescan_handle(&self) -> RescanHandle {
        RescanHandle { rescan: self.rescan.clone(), retry_all: self.retry_all.clone() }
    }

    /// Scans the directory for as long as the agent runs, and passes the outcomes to `report`. The next scan waits for
    /// `report` to finish.
    pub(crate) async fn run<T: Future<Output = ()>>(mut self, mut report: impl FnMut(Vec<InboxEvent>) -> T) {
        loop {
            self.watcher.renew();
            let scanned = run_blocking(move || {
                let (events, has_settled) = self.scan(Instant::now(), SystemTime::now());
                (self, events, has_settled)
            });
            let (inbox, events, has_settled) = match scanned.await {
                Ok(scanned) => scanned,
                Err(panic) => std::panic::resume_unwind(panic.into_panic()),
            };
            self = inbox;
            self.is_importing.store(!has_settled, Ordering::Release);
            if !events.is_empty() {
                report(events).await;
            }
            let (timer, wake) = match has_settled {
                true if self.seen.values().any(|seen| seen.awaits_key) => {
                    (next_tick(self.config.check.min(KEY_INTERVAL)), self.rescan.clone())
                }
                true => (next_tick(self.config.check), self.rescan.clone()),
                // Ignore notifications, which arrive continuously while a file is being written.
                false => (tokio::time::sleep(self.config.settle), Arc::new(Notify::new())),
            };
            let _ = tokio::time::timeout_at(timer.deadline(), idle(wake.notified())).await;
        }
    }

    /// Imports the new entries that have stopped changing. The flag is `false` if an entry is still changing.
    fn scan(&mut self, now: Instant, wall_time: SystemTime) -> (Vec<InboxEvent>, bool) {
        if !self.is_prepared {
            // The start has logged the errors.
            self.is_prepared = super::prepare_state(&self.config, &self.data_dir).is_empty();
        }

        // The next scan tries again.
        let _ = finish_interrupted_import(&self.data_dir);

        let mut unreadable = Vec::new();
        let Ok(mut found) = list(&self.config.folder, &mut unreadable) else {
            // The USB drive may be unplugged. Keep the state, because it may come back unchanged.
            return (Vec::new(), true);
        };
        if self.retry_all.swap(false, Ordering::Relaxed) {
            self.seen.values_mut().for_each(|seen| seen.is_done = false);
        }
        if !found.is_empty() {
            self.follow_keys();
        }
        self.forget_all_but(&found, &unreadable);

        // Import the newest last, so that it wins among several versions of a bundle.
        found.sort_by(|(a, first), (b, second)| (first.newest, a).cmp(&(second.newest, b)));
        let (mut ready, mut has_settled) = (Vec::new(), true);
        for (path, stamp) in found {
            let seen = self.seen.get_or_insert_with(path.clone(), || EntryState::new(stamp.clone(), now));
            if seen.stamp != stamp {
                *seen = EntryState::new(stamp, now);
            }
            if seen.retry.take_if(|retry| retry.is_due(&self.data_dir)).is_some() {
                seen.is_done = false;
            }
            let is_old = age(&seen.stamp, wall_time).is_some_and(|age| age >= self.config.settle);
            let is_stable = is_old || now.saturating_duration_since(seen.since) >= self.config.settle;
            has_settled &= is_stable;
            if is_stable && !seen.is_done {
                seen.is_done = true;
                ready.push(path);
            }
        }

        let mut events = if ready.is_empty() { Vec::new() } else { self.import_all(ready) };
        events.append(&mut self.follow_waiting());
        (events, has_settled)
    }

    fn import_all(&mut self, paths: Vec<PathBuf>) -> Vec<InboxEvent> {
        self.is_importing.store(true, Ordering::Release);
        let (trust, problems) = self.config.policy().trust(&self.data_dir);
        let may_lack_key = problems.iter().any(husk_images::bundle::is_read_failure);
        let reported =
            std::mem::replace(&mut self.reported_key_errors, problems.iter().map(BundleError::to_string).collect());
        let new = problems.into_iter().filter(|problem| !reported.contains(&problem.to_string()));
        let mut events: Vec<InboxEvent> = new.map(InboxEvent::InvalidKey).collect();

        let (paths, others): (Vec<_>, Vec<_>) = paths.into_iter().partition(|path| is_archive(path) || is_layout(path));
        events.extend(others.iter().take(MAX_IGNORED).map(|path| {
            let reason = match path.is_dir() {
                true => "subdirectories are not searched: move its bundles up one level",
                false => "the name of a bundle must end with .tar: rename or remove the file",
            };
            InboxEvent::Ignored(format!("{}: {reason}", path.display()))
        }));

        let contents = InstalledContents::default();
        for path in paths {
            match self.import(&path, &trust, &contents) {
                Ok(event) => events.extend(event),
                // The same directory may also be used for plain images.
                Err(error @ BundleError::NoBundle { .. }) => events.push(InboxEvent::Ignored(error.to_string())),
                Err(error) => {
                    if let Some(seen) = self.seen.get_mut(&path) {
                        let for_key = may_lack_key.then(|| Retry::backoff(seen.since));
                        seen.retry = Retry::after(&error, &self.data_dir, seen.since).or(for_key);
                    }
                    events.push(InboxEvent::Rejected(explain_denial(error, &path)));
                }
            }
        }
        events
    }

    /// Imports a bundle, unless it was already imported from this file, is already installed, or has been superseded. A
    /// bundle that has become trusted since is imported again.
    fn import(
        &mut self,
        path: &Path,
        trust: &Trust,
        contents: &InstalledContents,
    ) -> Result<Option<InboxEvent>, BundleError> {
        let header = BundleHeader::open(path)?;
        let replaces = installed_digest(&self.data_dir, &header.name)?;
        let stored = ledger::waiting(&self.data_dir, path)?.filter(|waiting| waiting.digest == header.digest);
        let Some(seen) = self.seen.get_mut(path) else { return Ok(None) };

        let first = || Waiting { name: header.name.clone(), digest: header.digest, replaces };
        let waiting = seen.waiting.get_or_insert_with(|| stored.unwrap_or_else(first));
        if is_superseded(waiting, replaces) {
            return Ok(None);
        }

        let import = |installer: Installer<'_>| {
            Installer { installed: Some(contents), ..installer }.import_once(path, &header, trust)
        };
        let imported = match &self.owners {
            Some(owners) => owners.with_installer(&self.data_dir, &self.node, import),
            None => import(Installer::new(&self.data_dir, &self.node)),
        };
        seen.awaits_key = matches!(imported, Err(BundleError::UnknownKey { .. } | BundleError::NoCode { .. }));

        let imported = imported?;
        seen.waiting = None;
        let _ = ledger::set_waiting(&self.data_dir, path, None);
        let Some((taken, effect)) = imported else { return Ok(None) };

        // An older file supersedes no newer one.
        let own = seen.stamp.newest;
        let newer =
            self.seen.values_mut().filter(|other| other.stamp.newest >= own).filter_map(|it| it.waiting.as_mut());
        newer
            .filter(|it| it.name == header.name && it.replaces == replaces)
            .for_each(|it| it.replaces = Some(header.digest));
        Ok(Some(InboxEvent::Imported(path.to_owned(), Box::new(Report::new(&taken, effect)))))
    }

    /// Records the rejected bundles, and gives up those that a later one has superseded. The next scan repeats a write
    /// that fails.
    fn follow_waiting(&mut self) -> Vec<InboxEvent> {
        let mut events = Vec::new();
        for path in
            Vec::from_iter(self.seen.iter().filter(|(_, it)| it.waiting.is_some()).map(|(path, _)| path.clone()))
        {
            let Some(seen) = self.seen.get_mut(&path) else { continue };
            let Some(waiting) = &seen.waiting else { continue };

            if !installed_digest(&self.data_dir, &waiting.name).is_ok_and(|it| is_superseded(waiting, it)) {
                let _ = ledger::set_waiting(&self.data_dir, &path, Some(waiting));
            } else if ledger::give_up(&self.data_dir, &path, waiting.digest).is_ok() {
                let reason = "a later bundle of its name has arrived since it was rejected: import or remove it";
                events.push(InboxEvent::Ignored(format!("{}: {reason}", path.display())));
                *seen = EntryState { is_done: true, ..EntryState::new(seen.stamp.clone(), seen.since) };
            }
        }
        events
    }

    /// Makes the bundles that lack a trusted signature due for another attempt if the trusted keys have changed.
    fn follow_keys(&mut self) {
        let paths = managed_keys_or(self.config.keys.clone(), &self.data_dir);
        let keys = Vec::from_iter(paths.iter().map(|path| stamp(path).ok()));
        if std::mem::replace(&mut self.keys, keys) != self.keys {
            self.seen.values_mut().filter(|seen| seen.awaits_key).for_each(|seen| seen.is_done = false);
        }
    }

    /// Forgets the entries that have left the inbox, so that a file that is added again is imported again. Those of a
    /// drive that is no longer mounted have not left.
    fn forget_all_but(&mut self, found: &[(PathBuf, Fingerprint)], unreadable: &[PathBuf]) {
        let device = std::fs::metadata(&self.config.folder).map(|dir| dir.dev()).ok();
        self.seen.retain(|path, seen| {
            let is_present = unreadable.contains(path) || found.iter().any(|(known, _)| known == path);
            if !is_present
                && device == Some(seen.stamp.inode.0)
                && let Err(error) = ledger::forget(&self.data_dir, path)
            {
                tracing::warn!("failed to update the import records of {}: {error}", path.display());
            }
            is_present
        });
    }
}

/// Returns whether another bundle of its name has arrived since a bundle was rejected, given the installed one.
fn is_superseded(waiting: &Waiting, installed: Option<Digest>) -> bool {
    installed != waiting.replaces && installed != Some(waiting.digest)
}

/// Adds the remedy if the agent cannot read a bundle, which keeps its private mode when another user copies it.
fn explain_denial(error: BundleError, bundle: &Path) -> BundleError {
    match error {
        BundleError::Layout(StoreError::Io { path, source })
            if path.starts_with(bundle) && source.kind() == ErrorKind::PermissionDenied =>
        {
            let detail = format!("{source}: make the agent's user its owner, or use `husk bundle import`");
            StoreError::Refused { path, detail }.into()
        }
        error => error,
    }
}

fn installed_digest(data_dir: &Path, name: &str) -> Result<Option<Digest>, BundleError> {
    Ok(installed(data_dir)?.into_iter().find(|bundle| bundle.name == name).map(|bundle| bundle.digest))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn other_files_are_reported_once() {
        let [data, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        for name in ["site.tar.gz", ".hidden", "SITE.TAR"] {
            fs::write(dir.path().join(name), "text").expect("written");
        }

        let config = BundlesConfig {
            settle: Duration::ZERO,
            ..BundlesConfig::new(dir.path().into(), Vec::new(), Unsigned::default())
        };
        let mut inbox = Inbox::new(config, data.path().into(), ForNode::default());
        let (events, _) = inbox.scan(Instant::now(), SystemTime::now());
        let [InboxEvent::Ignored(message), InboxEvent::Rejected(_)] = events.as_slice() else { panic!("{events:?}") };
        assert!(message.contains("site.tar.gz: the name of a bundle must end with .tar"), "{message}");
        assert!(inbox.scan(Instant::now(), SystemTime::now()).0.is_empty());
    }

    #[test]
    fn unreadable_entry_is_not_forgotten() {
        let [data, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let [file, away] = ["site.tar", ".away"].map(|name| dir.path().join(name));
        let config = BundlesConfig {
            settle: Duration::ZERO,
            ..BundlesConfig::new(dir.path().into(), Vec::new(), Unsigned::default())
        };
        let mut inbox = Inbox::new(config, data.path().into(), ForNode::default());
        let mut attempts = || inbox.scan(Instant::now(), SystemTime::now()).0.len();
        fs::write(&file, "text").expect("written");
        assert_eq!(attempts(), 1);

        // A symlink to itself exists but cannot be resolved.
        fs::rename(&file, &away).expect("renamed");
        std::os::unix::fs::symlink(&file, &file).expect("linked");
        assert_eq!(attempts(), 0);

        fs::rename(&away, &file).expect("renamed");
        assert_eq!(attempts(), 0);
    }
}
