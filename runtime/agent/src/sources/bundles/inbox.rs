//! The bundle inbox: a directory, on the data partition or a USB drive, from which bundles are imported automatically.
//!
//! The image store's index records each imported inbox file together with its bundle. A file is therefore imported only
//! once, however often the agent restarts, and never replaces a later bundle that arrived by another route. An error is
//! reported once per version of a file.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use husk_images::bundle::{BundleError, BundleHeader, ForNode, TakenBundle, Trust, ledger};
use husk_images::{Digest, is_layout};
use husk_util::internal::{SmallMap, idle, is_disk_fault, next_tick, run_blocking};
use tokio::sync::Notify;

use super::retry::Retry;
use crate::sources::dir_watcher::DirWatcher;

/// Maximum number of inbox entries that are scanned.
const MAX_ENTRIES: usize = 1000;
/// Maximum number of files and maximum depth that are checked for changes in a bundle directory.
const MAX_FILES_PER_BUNDLE: usize = 10_000;
const MAX_DEPTH: usize = 4;

/// Maximum number of ignored entries that one scan reports.
const MAX_IGNORED: usize = 20;

/// Configuration of the bundle inbox.
#[derive(Clone, Debug)]
pub struct BundlesConfig {
    /// The inbox directory (`husk.bundlesPath`).
    pub folder: PathBuf,
    /// Trusted key files and directories of them. They are read again for each import.
    pub keys: Vec<PathBuf>,
    /// Whether to reject bundles without a trusted signature (`husk.requireSignedBundles`).
    pub signed_only: bool,
    /// Interval between scans when no file system notification arrives or notifications are unavailable.
    pub check: Duration,
    /// Time for which a file must stay unchanged before it is imported.
    pub settle: Duration,
}

impl BundlesConfig {
    /// Creates a configuration for a directory and its trusted keys, with the default intervals.
    pub fn new(folder: PathBuf, keys: Vec<PathBuf>, signed_only: bool) -> Self {
        let (check, settle) = (Duration::from_secs(20), Duration::from_secs(1));
        Self { folder, keys, signed_only, check, settle }
    }
}

/// Outcome of processing an inbox entry.
#[derive(Debug)]
pub(crate) enum InboxEvent {
    /// The bundle was imported.
    Imported(PathBuf, Box<TakenBundle>),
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
    has_scanned: bool,
    /// Whether the bundle state of the previous run has been recovered.
    pub(super) is_prepared: bool,
    /// Set while an entry is being written or imported.
    pub(super) is_importing: Arc<AtomicBool>,
    /// State of each entry, by path.
    seen: SmallMap<PathBuf, EntryState>,
    /// Key errors that have already been reported.
    reported_key_errors: Vec<String>,
}

struct EntryState {
    stamp: Fingerprint,
    /// When this fingerprint was first seen.
    since: Instant,
    /// Whether this version of the entry has been processed.
    is_done: bool,
    /// Name and digest of the bundle, if it was rejected.
    refused: Option<(String, Digest)>,
    /// The condition for another attempt, if a resource was short.
    retry: Option<Retry>,
}

/// Fingerprint that distinguishes versions of a file or directory without reading its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Fingerprint {
    files: usize,
    bytes: u64,
    /// The latest modification time, as seconds and nanoseconds since the Unix epoch.
    newest: (i64, i64),
    /// Device and inode numbers.
    inode: (u64, u64),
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
            has_scanned: false,
            is_prepared: true,
            is_importing: Arc::default(),
            seen,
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
            self.is_prepared =
                super::prepare_state(&self.config.folder, &self.data_dir, self.config.signed_only).is_empty();
        }

        let mut unreadable = Vec::new();
        let Ok(mut found) = list(&self.config.folder, &mut unreadable) else {
            // The USB drive may be unplugged. Keep the state, because it may come back unchanged.
            return (Vec::new(), true);
        };
        if self.retry_all.swap(false, Ordering::Relaxed) {
            self.seen.values_mut().for_each(|seen| (seen.is_done, seen.refused) = (false, None));
        }
        let before = self.seen.len();
        self.seen.retain(|path, _| unreadable.contains(path) || found.iter().any(|(known, _)| known == path));
        if self.seen.len() < before || !self.has_scanned {
            self.forget_all_but(&found, &unreadable);
        }
        self.has_scanned = true;
        // Import the newest last, so that it wins among several versions of a bundle.
        found.sort_by(|(a, first), (b, second)| (first.newest, a).cmp(&(second.newest, b)));
        let (mut ready, mut has_settled) = (Vec::new(), true);
        for (path, stamp) in found {
            let seen = self.seen.get_or_insert_with(path.clone(), || EntryState {
                stamp: stamp.clone(),
                since: now,
                is_done: false,
                refused: None,
                retry: None,
            });
            if seen.stamp != stamp {
                *seen = EntryState { stamp, since: now, is_done: false, refused: None, retry: None };
            }
            if seen.retry.take_if(|retry| retry.is_due(&self.data_dir)).is_some() {
                (seen.is_done, seen.refused) = (false, None);
            }
            let is_old = age(&seen.stamp, wall_time).is_some_and(|age| age >= self.config.settle);
            let is_stable = is_old || now.saturating_duration_since(seen.since) >= self.config.settle;
            has_settled &= is_stable;
            if is_stable && !seen.is_done {
                seen.is_done = true;
                ready.push(path);
            }
        }
        let events = if ready.is_empty() { Vec::new() } else { self.import_all(ready) };
        (events, has_settled)
    }

    fn import_all(&mut self, paths: Vec<PathBuf>) -> Vec<InboxEvent> {
        self.is_importing.store(true, Ordering::Release);
        let (trust, problems) =
            Trust::read(&husk_images::internal::managed_keys_or(self.config.keys.clone(), &self.data_dir));
        let may_lack_key = problems.iter().any(husk_images::internal::is_read_failure);
        let trust = trust.signed_only(self.config.signed_only);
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

        for path in paths {
            match self.import(&path, &trust) {
                Ok(Some(imported)) => events.push(InboxEvent::Imported(path, Box::new(imported))),
                Ok(None) => {}
                // The same directory may also be used for plain images.
                Err(error @ BundleError::NoBundle { .. }) => events.push(InboxEvent::Ignored(error.to_string())),
                Err(error) => {
                    if let Some(seen) = self.seen.get_mut(&path) {
                        let for_key = may_lack_key.then(|| Retry::backoff(seen.since));
                        seen.retry = Retry::after(&error, &self.data_dir, seen.since).or(for_key);
                    }
                    events.push(InboxEvent::Rejected(error));
                }
            }
        }
        events
    }

    /// Imports a bundle, unless it was already imported from this file or is already installed. A bundle that has
    /// become trusted since is imported again.
    fn import(&mut self, path: &Path, trust: &Trust) -> Result<Option<TakenBundle>, BundleError> {
        let header = BundleHeader::open(path)?;
        // Versions that were rejected earlier must not replace this one when they become acceptable.
        let superseded: Vec<(&Path, Digest)> = (self.seen.iter())
            .filter_map(|(other, seen)| {
                let (_, digest) = seen.refused.as_ref().filter(|(name, _)| *name == header.name)?;
                Some((other.as_path(), *digest))
            })
            .collect();
        let imported = ledger::import_once(path, &header, &self.data_dir, trust, &self.node, &superseded);
        if let Some(seen) = self.seen.get_mut(path) {
            seen.refused = imported.is_err().then_some((header.name, header.digest));
        }
        imported
    }

    /// Forgets the entries that have left the inbox, so that a file that is added again is imported again.
    fn forget_all_but(&self, found: &[(PathBuf, Fingerprint)], unreadable: &[PathBuf]) {
        let present = found.iter().map(|(path, _)| path).chain(unreadable).map(PathBuf::as_path);
        if let Err(error) = ledger::retain(&self.data_dir, present) {
            tracing::warn!("failed to update the import records of {}: {error}", self.config.folder.display());
        }
    }
}

/// Lists the entries that are imported or reported, or the directory itself if it is a layout.
///
/// An entry that cannot be examined is added to `unreadable`. If it were forgotten, it could later replace a newer bundle.
fn list(dir: &Path, unreadable: &mut Vec<PathBuf>) -> io::Result<Vec<(PathBuf, Fingerprint)>> {
    let may_be_layout =
        |dir: &Path| is_layout(dir) || fs::metadata(dir.join("oci-layout")).is_err_and(|it| is_disk_fault(&it));
    if may_be_layout(dir) {
        return Ok(vec![(dir.to_path_buf(), stamp(dir)?)]);
    }
    let entries = fs::read_dir(dir)?.take(MAX_ENTRIES).collect::<io::Result<Vec<_>>>()?;
    let is_candidate = |path: &PathBuf| {
        let is_hidden = path.file_name().is_none_or(|name| name.to_string_lossy().starts_with('.'));
        !is_hidden && (!path.is_dir() || may_be_layout(path) || is_archive(path) || has_archives(path))
    };

    let mut found = Vec::new();
    for path in entries.iter().map(fs::DirEntry::path).filter(is_candidate) {
        match stamp(&path) {
            Ok(stamp) => found.push((path, stamp)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => unreadable.push(path),
        }
    }
    Ok(found)
}

fn is_archive(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar"))
}

fn has_archives(dir: &Path) -> bool {
    fs::read_dir(dir).into_iter().flatten().take(MAX_ENTRIES).flatten().any(|entry| is_archive(&entry.path()))
}

fn stamp(path: &Path) -> io::Result<Fingerprint> {
    let metadata = fs::metadata(path)?;
    let inode = (metadata.dev(), metadata.ino());
    let mut stamp = Fingerprint { files: 0, bytes: 0, newest: (0, 0), inode };
    add_to_fingerprint(path, &metadata, MAX_DEPTH, &mut stamp)?;
    Ok(stamp)
}

fn add_to_fingerprint(path: &Path, metadata: &Metadata, depth: usize, stamp: &mut Fingerprint) -> io::Result<()> {
    stamp.files += 1;
    stamp.bytes = stamp.bytes.wrapping_add(metadata.len());
    stamp.newest = stamp.newest.max((metadata.mtime(), metadata.mtime_nsec()));
    if metadata.is_dir() && depth > 0 {
        for entry in fs::read_dir(path)?.take(MAX_FILES_PER_BUNDLE.saturating_sub(stamp.files)) {
            let path = entry?.path();
            add_to_fingerprint(&path, &fs::symlink_metadata(&path)?, depth - 1, stamp)?;
        }
    }
    Ok(())
}

fn age(stamp: &Fingerprint, wall_time: SystemTime) -> Option<Duration> {
    let (seconds, nanos) = stamp.newest;
    let newest = Duration::new(u64::try_from(seconds).ok()?, u32::try_from(nanos).ok()?);
    wall_time.duration_since(SystemTime::UNIX_EPOCH + newest).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_files_are_reported_once() {
        let [data, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        for name in ["site.tar.gz", ".hidden", "SITE.TAR"] {
            fs::write(dir.path().join(name), "text").expect("written");
        }

        let config =
            BundlesConfig { settle: Duration::ZERO, ..BundlesConfig::new(dir.path().into(), Vec::new(), false) };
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
        let config =
            BundlesConfig { settle: Duration::ZERO, ..BundlesConfig::new(dir.path().into(), Vec::new(), false) };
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
