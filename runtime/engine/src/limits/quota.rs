//! Size limits of directories. A guest's call that would exceed one fails with `ENOSPC`.
//!
//! The calls that can add data are wrapped, and charge the growth before it happens. Calls that free space are not
//! tracked, so the charged usage is an upper estimate. The directory is measured before a charge is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::Instant;

use husk_core::shortage::share_left;
use husk_util::{Attributes, attributes};
use rustix::fs::AtFlags;

use crate::limits::file_threads::FileThreads;
use crate::limits::owner::as_agent;

/// Spend at most 1/5 of the time on measuring a full directory, however often guests retry.
const PAUSE_FACTOR: u32 = 4;

/// Growth of scratch files between two checks of the disk. Scratch files of at most this size are never refused.
const SCRATCH_STEP: u64 = 256 << 10;

/// The node's rules for the scratch files of one pod, which share a disk with other data. The methods may block.
pub trait DiskShare: std::fmt::Debug + Send + Sync {
    /// Returns the sum of [`Quota::cost`] over the entries below these directories, which need not exist.
    fn measure(&self, dirs: &[PathBuf]) -> u64;

    /// Returns the number of bytes by which the files may grow from `used`.
    fn room(&self, used: u64) -> u64;

    /// Records that a write has failed while the files had this size.
    fn record_refusal(&self, used: u64);
}

/// The size limit of a directory tree, shared by all containers that write to it.
#[derive(Debug)]
pub struct Quota {
    root: PathBuf,
    limit: AtomicU64,
    kind: Kind,
    boundary: Boundary,
    /// Whether the directory is on a tmpfs that other pods use too.
    shares_tmpfs: bool,
    state: Mutex<State>,
    /// The start of the last measurement for a guest, and the earliest time of the next.
    /// The lock serializes these measurements.
    measurements: Mutex<(Instant, Instant)>,
    /// Held shared while an entry is renamed or linked, and exclusively during a measurement, which could otherwise
    /// miss the entry.
    layout: RwLock<()>,
}

/// The source of a quota's limit.
#[derive(Debug)]
enum Kind {
    /// The limit is given. The function measures the directory.
    Fixed(fn(&Path) -> io::Result<u64>),
    /// The limit is raised step by step, for as long as the disk has room.
    Scratch(Arc<dyn DiskShare>),
}

/// Whether entries can be renamed and linked into and out of a directory with a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Boundary {
    Closed,
    Open,
}

#[derive(Debug, Default)]
struct State {
    /// The last measurement plus the charges since it started, or `None` before the first measurement.
    used: Option<u64>,
    /// Wrapping sum of all charges.
    charged: u64,
    /// The files that guests have open. They occupy space even after they are unlinked.
    open: Vec<Weak<File>>,
    /// Device and inode numbers of the files that are mounted on their own.
    linked: BTreeSet<(u64, u64)>,
    /// The canonical paths of the further directories that belong to a scratch quota, by container.
    container_dirs: Vec<Weak<[PathBuf]>>,
}

impl Quota {
    /// Unit of accounting in bytes.
    pub const BLOCK: u64 = 4096;

    /// Creates the quota of a directory, which must be given by its canonical path. `measure` returns the sum of
    /// [`cost`](Self::cost) over the entries below a directory. It is first called when a guest adds data.
    pub fn new(root: PathBuf, limit: u64, measure: fn(&Path) -> io::Result<u64>) -> Self {
        Self::with_kind(root, limit, Kind::Fixed(measure))
    }

    /// Creates the quota of a pod's scratch files: its directory, given by its canonical path, and the roots of its
    /// containers.
    pub fn for_scratch(root: PathBuf, share: Arc<dyn DiskShare>) -> Self {
        Self::with_kind(root, SCRATCH_STEP, Kind::Scratch(share)).allowing_moves()
    }

    fn with_kind(root: PathBuf, limit: u64, kind: Kind) -> Self {
        let measurements = Mutex::new((Instant::now(), Instant::now()));
        Self {
            root,
            limit: limit.into(),
            kind,
            boundary: Boundary::Closed,
            shares_tmpfs: false,
            state: Mutex::default(),
            measurements,
            layout: RwLock::default(),
        }
    }

    /// Lets guests rename and link entries into and out of the directory. They can exceed the limit in that way.
    #[must_use]
    pub fn allowing_moves(self) -> Self {
        Self { boundary: Boundary::Open, ..self }
    }

    /// Also limits the directory to its share of the tmpfs that it is on.
    #[must_use]
    pub fn sharing_tmpfs(self) -> Self {
        Self { shares_tmpfs: true, ..self }
    }

    /// Returns whether the directory's share of its tmpfs lets it grow from `used` by `bytes`.
    fn fits_share(&self, used: u64, bytes: u64) -> bool {
        // A tmpfs has no device to wait for.
        let Some(Ok(tmpfs)) = (self.shares_tmpfs && bytes > 0).then(|| rustix::fs::statvfs(&self.root)) else {
            return true;
        };

        // A sixteenth is kept for Secrets and tokens. A tmpfs without a size reports no blocks.
        let available = tmpfs.f_bavail.saturating_sub(tmpfs.f_blocks / 16).saturating_mul(tmpfs.f_frsize);
        let leaves_room = self.limit() <= (tmpfs.f_blocks / 8 * 7).saturating_mul(tmpfs.f_frsize);
        tmpfs.f_blocks == 0 || bytes <= if leaves_room { available } else { share_left(used, available) }
    }

    pub(crate) fn is_scratch(&self) -> bool {
        matches!(self.kind, Kind::Scratch(_))
    }

    /// Applies the quota to the directories of a container, until that drops them.
    pub(crate) fn include_dirs(&self, dirs: &Arc<[PathBuf]>) {
        let known = &mut self.state().container_dirs;
        known.retain(|dirs| dirs.strong_count() > 0);
        known.push(Arc::downgrade(dirs));
    }

    fn dirs(&self) -> Vec<PathBuf> {
        let mut all = vec![self.root.clone()];
        for dirs in self.state().container_dirs.iter().filter_map(Weak::upgrade) {
            all.extend_from_slice(&dirs);
        }
        all
    }

    fn contains(&self, path: &Path) -> bool {
        let has_path = |dirs: Arc<[PathBuf]>| dirs.iter().any(|dir| path.starts_with(dir));
        path.starts_with(&self.root) || self.state().container_dirs.iter().filter_map(Weak::upgrade).any(has_path)
    }

    /// Returns the bytes that count for a file of the given length: whole blocks, and at least one. Holes count too.
    pub fn cost(length: u64) -> u64 {
        length.div_ceil(Self::BLOCK).max(1).saturating_mul(Self::BLOCK)
    }

    /// Returns the directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Changes the limit, also for running containers.
    pub fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Returns an upper estimate of the usage in bytes, or `None` if the directory has not been measured.
    pub fn used(&self) -> Option<u64> {
        self.state().used
    }

    /// Applies the quota to a file of the directory that is mounted on its own.
    pub fn include_file(&self, metadata: &Metadata) {
        self.state().linked.insert((metadata.dev(), metadata.ino()));
    }

    /// Measures the directory. This blocks for a time that is proportional to the number of files. It keeps the
    /// previous estimate if a guest is renaming a file at that moment.
    pub fn remeasure(&self) {
        if let Ok(_layout) = self.layout.try_write() {
            self.measure_now();
        }
    }

    /// Measures the directory. The caller holds `layout` exclusively.
    fn measure_now(&self) {
        let charged = self.state().charged;
        let measured = match &self.kind {
            Kind::Fixed(measure) => measure(&self.root),
            Kind::Scratch(share) => Ok(share.measure(&self.dirs())),
        };
        let Ok(measured) = measured else { return };
        let open: Vec<Arc<File>> = self.state().open.iter().filter_map(Weak::upgrade).collect();
        let unlinked = open.iter().filter_map(|file| file.metadata().ok()).filter(|metadata| metadata.nlink() == 0);
        let unlinked: BTreeMap<u64, u64> = unlinked.map(|metadata| (metadata.ino(), metadata.len())).collect();
        let measured = unlinked.into_values().map(Self::cost).fold(measured, u64::saturating_add);
        let mut state = self.state();
        state.used = Some(measured.saturating_add(state.charged.wrapping_sub(charged)));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a guest has opened a file of the directory.
    fn track(&self, file: &Arc<File>) {
        let open = &mut self.state().open;
        open.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(file));
        open.push(Arc::downgrade(file));
    }

    /// Charges `bytes` if they fit according to the estimate.
    pub(crate) fn try_charge(&self, bytes: u64) -> bool {
        let mut state = self.state();
        let used = state.used.filter(|used| self.fits_share(*used, bytes));
        let used = used.and_then(|used| used.checked_add(bytes)).filter(|used| *used <= self.limit());
        if used.is_some() {
            (state.used, state.charged) = (used, state.charged.wrapping_add(bytes));
        }
        used.is_some() || bytes == 0
    }

    /// Like [`try_charge`](Self::try_charge), but first adapts the limit of scratch files to the disk. This blocks.
    fn try_charge_from_disk(&self, bytes: u64) -> bool {
        let (Kind::Scratch(share), Some(used)) = (&self.kind, self.used()) else { return self.try_charge(bytes) };
        if self.try_charge(bytes) {
            return true;
        }

        let room = as_agent(|| share.room(used));
        if bytes > room {
            return false;
        }

        // The limit is not checked again, because concurrent writes may have used up the step.
        let mut state = self.state();
        state.used = state.used.map(|used| used.saturating_add(bytes));
        state.charged = state.charged.wrapping_add(bytes);
        let limit = used.saturating_add(bytes).saturating_add(SCRATCH_STEP.min(room - bytes));
        self.set_limit(limit.max(SCRATCH_STEP));
        true
    }

    /// Returns the additional cost of writing `length` bytes to a file, at an offset or, with `None`, at its end.
    pub(crate) fn growth(&self, file: &File, offset: Option<u64>, length: u64) -> u64 {
        let (size, blocks) = cached_attributes(file).map_or((0, 0), |stat| (stat.size, stat.blocks));
        let growth = Self::cost(offset.unwrap_or(size).saturating_add(length)).saturating_sub(Self::cost(size));

        // The holes of a file were charged with its length, but the disk may have filled since.
        let has_holes = size.saturating_sub(blocks.saturating_mul(512)) > SCRATCH_STEP;
        let may_fill_holes = self.is_scratch() && has_holes && offset.is_some_and(|offset| offset < size);
        if may_fill_holes && growth == 0 { length.min(SCRATCH_STEP) } else { growth }
    }

    /// Charges `bytes` on a file thread, and returns whether they fit.
    pub(crate) fn charge_blocking(&self, bytes: u64) -> bool {
        let fits = self.charge_or_measure(bytes);
        if !fits && let Kind::Scratch(share) = &self.kind {
            as_agent(|| share.record_refusal(self.used().unwrap_or(0)));
        }
        fits
    }

    /// Pods share the locks of a claim, so none is held while a pod waits for its share of threads or of the CPU.
    fn charge_or_measure(&self, bytes: u64) -> bool {
        if self.try_charge_from_disk(bytes) {
            return true;
        }

        let arrived = Instant::now();
        let mut measurements = self.measurements.lock().unwrap_or_else(PoisonError::into_inner);
        let (last_measurement, next_measurement) = *measurements;

        // Calls that wait together share one measurement, because each occupies a thread of its pod.
        let fits = self.try_charge_from_disk(bytes);
        if fits || (last_measurement > arrived && self.used().is_some()) {
            return fits;
        }
        std::thread::sleep(next_measurement.saturating_duration_since(Instant::now()));

        let _layout = self.layout.write().unwrap_or_else(PoisonError::into_inner);
        let started = Instant::now();
        as_agent(|| self.measure_now());
        *measurements = (started, Instant::now() + started.elapsed() * PAUSE_FACTOR);

        // Files may have been deleted, and their part of the limit must not outlast the disk's free space.
        if self.is_scratch() {
            self.set_limit(SCRATCH_STEP);
        }
        self.try_charge_from_disk(bytes)
    }

    /// Measures the directory, at the rate that guests are allowed, and returns its usage.
    pub(crate) async fn measure_for_guest(self: &Arc<Self>, threads: &FileThreads) -> Option<u64> {
        // A charge that cannot fit only causes the measurement.
        self.charge(u64::MAX, threads).await;
        self.used()
    }

    /// Charges `bytes`, and returns whether they fit.
    pub(crate) async fn charge(self: &Arc<Self>, bytes: u64, threads: &FileThreads) -> bool {
        let quota = self.clone();
        self.try_charge(bytes) || threads.run(move || quota.charge_blocking(bytes)).await
    }
}

/// Returns the attributes that the kernel has in memory for an open file. Unlike `fstat`, this waits for no file server.
fn cached_attributes(file: &File) -> Option<Attributes> {
    attributes(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC).ok()
}

/// Returns whether two directories are on different sides of a quota. Files cannot be renamed or linked between such
/// directories, as between file systems.
pub(crate) fn crosses(from: Option<&Arc<Quota>>, to: Option<&Arc<Quota>>) -> bool {
    let closed = |quota: Option<&Arc<Quota>>| quota.filter(|quota| quota.boundary == Boundary::Closed).map(Arc::as_ptr);
    closed(from) != closed(to)
}

/// Waits until the destination of a move is not being measured, and prevents measurements until the guard is dropped.
pub(crate) fn lock_for_move<'a>(
    from: Option<&Arc<Quota>>,
    to: Option<&'a Arc<Quota>>,
) -> Option<RwLockReadGuard<'a, ()>> {
    let to = to?;
    let guard = to.layout.read().unwrap_or_else(PoisonError::into_inner);

    // An entry from outside has not been charged, so the next write must measure.
    if from.is_none_or(|from| !Arc::ptr_eq(from, to)) {
        to.state().used = None;
    }
    Some(guard)
}

/// The quotas that apply to one instance.
#[derive(Default)]
pub(crate) struct Quotas {
    all: Vec<Arc<Quota>>,
    /// The preview 1 descriptors of files that are subject to a quota.
    pub(crate) descriptors: BTreeMap<u32, Limited>,
}

/// A preview 1 descriptor that is subject to a quota.
pub(crate) struct Limited {
    pub(crate) quota: Arc<Quota>,
    /// The host's file.
    pub(crate) file: Weak<File>,
    pub(crate) appends: bool,
}

impl Quotas {
    /// Creates the state of an instance.
    pub(crate) fn new(all: &[Arc<Quota>]) -> Self {
        Self { all: all.to_vec(), descriptors: BTreeMap::new() }
    }

    /// Records that the instance has opened a file.
    pub(crate) fn track(&self, file: &Arc<File>) {
        if let Some(quota) = self.find(file) {
            quota.track(file);
        }
    }

    /// Returns the quota that applies to an open file or directory.
    pub(crate) fn find(&self, file: &File) -> Option<Arc<Quota>> {
        self.all.first()?;
        self.containing(fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))).or_else(|| {
            let stat = cached_attributes(file)?;
            let id = (stat.device, stat.inode);
            self.all.iter().find(|quota| quota.state().linked.contains(&id)).cloned()
        })
    }

    fn containing(&self, path: io::Result<PathBuf>) -> Option<Arc<Quota>> {
        match path {
            Ok(path) => {
                let containing = self.all.iter().filter(|quota| quota.contains(&path));
                containing.max_by_key(|quota| quota.root.as_os_str().len()).cloned()
            }
            // A path longer than `PATH_MAX` cannot be resolved, and must not be exempt from all limits.
            Err(_) => self.all.first().cloned(),
        }
    }
}
