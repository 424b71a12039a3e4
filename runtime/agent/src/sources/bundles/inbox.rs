//! The bundle inbox: a directory, on the data partition or a USB drive, from which bundles are imported automatically.
//!
//! The index records each imported inbox file together with its bundle. A file is therefore imported only once, however
//! often the agent restarts, and never replaces a later bundle that arrived by another route. An error is reported once
//! per version of a file.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use husk_images::bundle::{BundleError, ForNode, Outline, TakenBundle, Trust, ledger};
use husk_images::{Digest, is_layout};
use tokio::sync::Notify;

use crate::sources::hints::Hints;

/// Maximum number of inbox entries that are scanned.
const MOST_FILES: usize = 1000;
/// Maximum number of files and maximum depth that are checked for changes in a bundle directory.
const MOST_INSIDE: usize = 10_000;
const MAX_DEPTH: usize = 4;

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
pub(crate) enum News {
    /// The bundle was imported.
    Taken(PathBuf, Box<TakenBundle>),
    /// The bundle was rejected and nothing was changed.
    Refused(BundleError),
    /// A trusted key file is invalid.
    NoKey(BundleError),
}

/// Handle that triggers a rescan of the inbox.
pub(crate) struct Reminder {
    look: Arc<Notify>,
    again: Arc<AtomicBool>,
}

impl Reminder {
    /// Triggers a scan now. Rejected bundles are retried, because the trusted keys may have changed.
    pub(crate) fn look(&self) {
        self.again.store(true, Ordering::Relaxed);
        self.look.notify_one();
    }
}

/// Watches the inbox directory and imports the bundles in it.
pub(crate) struct Inbox {
    config: BundlesConfig,
    data_dir: PathBuf,
    node: ForNode,
    look: Arc<Notify>,
    hints: Hints,
    /// Set when entries that were already processed must be processed again.
    again: Arc<AtomicBool>,
    has_looked: bool,
    /// State of each entry, by path.
    seen: BTreeMap<PathBuf, Seen>,
    /// Key errors that have already been reported.
    keys_told: Vec<String>,
}

struct Seen {
    stamp: Stamp,
    since: Instant,
    /// Whether this version of the entry has been processed.
    is_done: bool,
    /// Name and digest of the bundle, if it was rejected.
    refused: Option<(String, Digest)>,
}

/// Fingerprint that distinguishes versions of a file or directory without reading its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp {
    files: usize,
    bytes: u64,
    newest: (i64, i64),
    number: (u64, u64),
}

impl Inbox {
    pub(crate) fn new(config: BundlesConfig, data_dir: PathBuf, node: ForNode) -> Self {
        let look = Arc::new(Notify::new());
        let hints = Hints::new(config.folder.clone(), look.clone());
        let (again, seen, keys_told) = (Arc::default(), BTreeMap::new(), Vec::new());
        Self { config, data_dir, node, look, hints, again, has_looked: false, seen, keys_told }
    }

    /// Returns a handle that triggers a rescan.
    pub(crate) fn reminder(&self) -> Reminder {
        Reminder { look: self.look.clone(), again: self.again.clone() }
    }

    /// Scans the directory for as long as the agent runs, and passes the outcomes to the callback, which is all that
    /// can hold it up.
    pub(crate) async fn keep<T: Future<Output = ()>>(mut self, mut tell: impl FnMut(Vec<News>) -> T) {
        loop {
            self.hints.renew();
            let looked = husk_engine::task::spawn_blocking(move || {
                let (news, has_settled) = self.look_into(Instant::now(), SystemTime::now());
                (self, news, has_settled)
            });
            let (kept, news, has_settled) = match looked.await {
                Ok(looked) => looked,
                Err(panic) => std::panic::resume_unwind(panic.into_panic()),
            };
            self = kept;
            if !news.is_empty() {
                tell(news).await;
            }
            let (wait, look) = match has_settled {
                true => (self.config.check, self.look.clone()),
                // Ignore notifications, which arrive continuously while a file is being written.
                false => (self.config.settle, Arc::new(Notify::new())),
            };
            let _ = tokio::time::timeout(wait, look.notified()).await;
        }
    }

    /// Imports the new entries that have stopped changing. The flag is `false` if an entry is still changing.
    fn look_into(&mut self, now: Instant, clock: SystemTime) -> (Vec<News>, bool) {
        let Ok(mut found) = list(&self.config.folder) else {
            // The USB drive may be unplugged. Keep the state, because it may come back unchanged.
            return (Vec::new(), true);
        };
        if self.again.swap(false, Ordering::Relaxed) {
            self.seen.values_mut().for_each(|seen| (seen.is_done, seen.refused) = (false, None));
        }
        let before = self.seen.len();
        self.seen.retain(|path, _| found.iter().any(|(known, _)| known == path));
        if self.seen.len() < before || !self.has_looked {
            self.forget_all_but(&found);
        }
        self.has_looked = true;
        // Import the newest last, so that it wins among several versions of a bundle.
        found.sort_by(|(a, first), (b, second)| (first.newest, a).cmp(&(second.newest, b)));
        let (mut ready, mut has_settled) = (Vec::new(), true);
        for (path, stamp) in found {
            let seen = self.seen.entry(path.clone()).or_insert_with(|| Seen {
                stamp: stamp.clone(),
                since: now,
                is_done: false,
                refused: None,
            });
            if seen.stamp != stamp {
                *seen = Seen { stamp, since: now, is_done: false, refused: None };
            }
            let is_old = age(&seen.stamp, clock).is_some_and(|age| age >= self.config.settle);
            let rests = is_old || now.saturating_duration_since(seen.since) >= self.config.settle;
            has_settled &= rests;
            if rests && !seen.is_done {
                seen.is_done = true;
                ready.push(path);
            }
        }
        let news = if ready.is_empty() { Vec::new() } else { self.take_all(ready) };
        (news, has_settled)
    }

    fn take_all(&mut self, paths: Vec<PathBuf>) -> Vec<News> {
        let (trust, problems) = Trust::read(&self.config.keys);
        let trust = trust.signed_only(self.config.signed_only);
        let told = std::mem::replace(&mut self.keys_told, problems.iter().map(BundleError::to_string).collect());
        let new = problems.into_iter().filter(|problem| !told.contains(&problem.to_string()));
        let mut news: Vec<News> = new.map(News::NoKey).collect();
        for path in paths {
            match self.take(&path, &trust) {
                Ok(Some(taken)) => news.push(News::Taken(path, Box::new(taken))),
                Ok(None) => {}
                // The same directory may also be used for plain images.
                Err(BundleError::NoBundle { .. }) => tracing::debug!("{}: not a bundle", path.display()),
                Err(error) => news.push(News::Refused(error)),
            }
        }
        news
    }

    /// Imports a bundle, unless it was already imported from this file or is already installed. A bundle that has
    /// become trusted since is imported again.
    fn take(&mut self, path: &Path, trust: &Trust) -> Result<Option<TakenBundle>, BundleError> {
        let outline = Outline::open(path)?;
        // Versions that were rejected earlier must not replace this one when they become acceptable.
        let superseded: Vec<(&Path, Digest)> = (self.seen.iter())
            .filter_map(|(other, seen)| {
                let (_, digest) = seen.refused.as_ref().filter(|(name, _)| *name == outline.name)?;
                Some((other.as_path(), *digest))
            })
            .collect();
        let taken = ledger::import_once(path, &outline, &self.data_dir, trust, &self.node, &superseded);
        if let Some(seen) = self.seen.get_mut(path) {
            seen.refused = taken.is_err().then_some((outline.name, outline.digest));
        }
        taken
    }

    /// Forgets the entries that have left the inbox, so that a file that is added again is imported again.
    fn forget_all_but(&self, found: &[(PathBuf, Stamp)]) {
        if let Err(error) = ledger::retain(&self.data_dir, found.iter().map(|(path, _)| path.as_path())) {
            tracing::warn!("failed to update the import records of {}: {error}", self.config.folder.display());
        }
    }
}

/// Lists the bundle candidates: tar files and layout directories, or the directory itself if it is a layout.
fn list(folder: &Path) -> io::Result<Vec<(PathBuf, Stamp)>> {
    if is_layout(folder) {
        return Ok(stamp(folder).map(|stamp| (folder.to_path_buf(), stamp)).into_iter().collect());
    }
    let entries = fs::read_dir(folder)?.take(MOST_FILES).collect::<io::Result<Vec<_>>>()?;
    let could_be = |path: &PathBuf| {
        let is_hidden = path.file_name().is_none_or(|name| name.to_string_lossy().starts_with('.'));
        !is_hidden && (path.extension().is_some_and(|ending| ending == "tar") || is_layout(path))
    };
    let paths = entries.iter().map(fs::DirEntry::path).filter(could_be);
    Ok(paths.filter_map(|path| stamp(&path).ok().map(|stamp| (path, stamp))).collect())
}

fn stamp(path: &Path) -> io::Result<Stamp> {
    let about = fs::metadata(path)?;
    let number = (about.dev(), about.ino());
    let mut stamp = Stamp { files: 0, bytes: 0, newest: (0, 0), number };
    add(path, &about, MAX_DEPTH, &mut stamp)?;
    Ok(stamp)
}

fn add(path: &Path, about: &Metadata, depth: usize, stamp: &mut Stamp) -> io::Result<()> {
    stamp.files += 1;
    stamp.bytes = stamp.bytes.wrapping_add(about.len());
    stamp.newest = stamp.newest.max((about.mtime(), about.mtime_nsec()));
    if about.is_dir() && depth > 0 {
        for entry in fs::read_dir(path)?.take(MOST_INSIDE.saturating_sub(stamp.files)) {
            let path = entry?.path();
            add(&path, &fs::symlink_metadata(&path)?, depth - 1, stamp)?;
        }
    }
    Ok(())
}

fn age(stamp: &Stamp, clock: SystemTime) -> Option<Duration> {
    let (seconds, nanos) = stamp.newest;
    let newest = Duration::new(u64::try_from(seconds).ok()?, u32::try_from(nanos).ok()?);
    clock.duration_since(SystemTime::UNIX_EPOCH + newest).ok()
}
