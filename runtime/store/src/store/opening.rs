//! Opening a store: loading, quarantining an unusable file, and resuming node time.

use std::collections::VecDeque;
use std::hash::Hasher as _;
use std::sync::Arc;
use std::time::Duration;

use fnv::FnvHasher;
use husk_core::Instant;
use husk_core::record::{Interruption, PodRecord, RecordError};

use super::Store;
use crate::bodies::Summarize;
use crate::contents::{Loaded, Row};
use crate::disk::{Disk, Follow};
use crate::error::{DiskError, OpenError, is_fault};
use crate::history::History;
use crate::medium::Medium;
use crate::merge::Base;
use crate::meter::Meter;
use crate::pending::{Limits, Pending};
use crate::quota::{Quota, cost};
use crate::report::{LOSS_FACT, loss_fact};
use crate::rows::RESERVED_FACT;
use crate::state::{RESERVE, State, reserve_row};

/// Name of the metadata entry (a "fact") that holds the ID of the last boot.
const BOOT_FACT: &str = "store.boot";
/// Name of the entry that holds the node time at the start of the recorded boot, in nanoseconds.
const CLOCK_FACT: &str = "store.clock";

/// Offset of a new store's first version for each store quarantined before it, so that a watch cannot confuse their
/// versions.
const GENERATION_STRIDE: u64 = 1 << 40;

/// Number of version ranges over which boots are spread, by a hash of the boot ID, when the disk is too full to record
/// a reservation.
const UNWRITTEN_BOOTS: u64 = 4093;
/// Assumed minimum average interval between changes, in microseconds. On a full disk, it converts the uptime to a
/// version offset that an earlier run in the same boot cannot have reached.
const MICROS_PER_VERSION: u128 = 64;

/// The current boot of the node.
#[derive(Clone, Debug)]
pub struct Boot {
    /// Unique ID of this boot (Linux: `/proc/sys/kernel/random/boot_id`). If it is empty, every start counts as a
    /// reboot.
    pub id: String,
    /// Time since boot, including suspend (Linux: `CLOCK_BOOTTIME`).
    pub uptime: Duration,
}

/// Options for opening a store.
pub struct Options {
    /// The current boot.
    pub boot: Boot,
    /// Resources whose objects are kept in memory only.
    pub volatile: Vec<String>,
    /// Write intervals and size limits.
    pub limits: Limits,
    /// Gives the store a journal, and sets when the database is updated. A new store is encrypted if that happens
    /// [periodically](Follow::Periodically), because no earlier agent can return then.
    pub follow: Option<Follow>,
    /// The limits of its memory.
    pub bounds: Bounds,
    /// Called with the store's version after each change, on the thread that made it. It should only wake the watches.
    pub on_change: Box<dyn Fn(u64) + Send + Sync>,
}

impl Options {
    /// Creates options with in-memory events, the default limits and no change callback.
    pub fn new(boot: Boot) -> Self {
        let volatile = vec!["events".to_owned(), "events.events.k8s.io".to_owned()];
        Self {
            boot,
            volatile,
            limits: Limits::default(),
            follow: None,
            bounds: Bounds::default(),
            on_change: Box::new(|_| {}),
        }
    }
}

/// Limits the memory of a store with a journal. The default has no limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bounds {
    /// The memory in bytes that the objects may need at a start. A larger store still opens.
    pub max_bytes: Option<u64>,
    /// Lets the bodies of large Secrets and ConfigMaps stay on disk.
    pub summarize: Option<Summarize>,
}

/// An open store and its recovered contents.
#[derive(Debug)]
pub struct Opened {
    /// The store.
    pub store: Store,
    /// Current node time, which continues from the last run (RESTART-12). Advance it with the boot clock.
    pub now: Instant,
    /// How the instances of the last run were interrupted, or `None` if there was no last run.
    pub interruption: Option<Interruption>,
    /// The pod records, in the order in which to pass them to the node.
    pub records: Vec<PodRecord>,
    /// Records that could not be decoded. They are kept until the pod is persisted again or forgotten.
    pub unreadable: Vec<Unreadable>,
    /// Set if the existing file was unusable and an empty store was created. Log it and report it as a node event.
    pub set_aside: Option<Quarantined>,
    /// Set if the disk is full or, for a store with a journal, read-only or failing. All state is then only in memory, and
    /// is written as soon as the disk accepts it.
    pub degraded: Option<DiskError>,
}

/// A pod record that could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// UID of the pod.
    pub uid: String,
    /// The stored bytes.
    pub bytes: Vec<u8>,
    /// The decoding error.
    pub error: RecordError,
}

/// A store that was quarantined because it was unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    /// Original name of the file.
    pub name: String,
    /// New name of the file.
    pub kept_as: String,
    /// The reason why it was unusable.
    pub why: String,
}

impl std::fmt::Display for Quarantined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, kept_as, why } = self;
        write!(
            f,
            "{name}: the agent's state can't be used: {why}; it is kept as {kept_as} and an empty one was created: static pods run, \
             pods from the API have to be applied again"
        )
    }
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options").field("boot", &self.boot).field("limits", &self.limits).finish_non_exhaustive()
    }
}

pub(crate) fn open(medium: Box<dyn Medium>, options: Options) -> Result<Opened, OpenError> {
    let follow = options.follow.or(medium.has_journal().then_some(Follow::EveryCommit));
    let bounds = options.bounds;

    let meter = Arc::new(Meter::default());
    let mut disk = Disk::new(medium, meter.clone());
    disk.summarize = bounds.summarize;
    let found = match follow {
        Some(follow) => disk.recover(follow)?,
        None => disk.load()?,
    };
    let (mut loaded, set_aside) = match found {
        Ok(loaded) => (loaded, None),
        Err(why) => {
            let name = disk.medium().name();
            let kept_as = match disk.medium().set_aside() {
                // The file is damaged and not merely unreadable, so a later write may replace it.
                Err(error) if follow.is_some() && is_fault(&error) => name.clone(),
                result => result.map_err(|error| disk.open_error("set it aside", error))?,
            };
            (None, Some(Quarantined { name, kept_as, why: why.to_string() }))
        }
    };
    match &mut loaded {
        Some(loaded) if follow.is_none() => disk.decrypt(loaded),
        Some(_) => {}
        None => disk.secrets.is_encrypted = follow == Some(Follow::Periodically),
    }
    let first_version = match &loaded {
        Some(loaded) => loaded.number(RESERVED_FACT).unwrap_or(0),
        // The versions in the unread files are unknown.
        None if disk.kept.is_some() => unwritten_versions(&options.boot),
        None => {
            let number = disk.medium().set_aside_number();
            number.map_err(|error| disk.open_error("read its directory", error))?.saturating_mul(GENERATION_STRIDE)
        }
    };
    // Lost transactions may have reserved versions.
    let is_whole = disk.losses.is_empty() && disk.kept.is_none();
    let first_version = first_version.saturating_add(if is_whole { 0 } else { GENERATION_STRIDE });
    let unwritten = unwritten_versions(&options.boot);
    let limits = options.limits;
    let mut startup = Startup::new(loaded.as_ref(), options.boot);
    if let Some(loss) = describe_loss(&disk, set_aside.as_ref()).filter(|_| follow.is_some()) {
        // The transaction that removes the evidence also records the loss.
        let previous = loaded.as_ref().and_then(|loaded| loaded.fact(LOSS_FACT));
        startup.facts.push((LOSS_FACT.into(), loss_fact(previous, &loss).into()));
    }
    let rewrite = loaded.as_ref().is_none_or(|loaded| loaded.is_sparse);
    let Loaded { objects, records, facts, .. } = loaded.unwrap_or_default();
    let startup_facts = startup.facts.iter().cloned();
    let mut state = State {
        quota: Quota::new(objects.iter().map(|object| cost(object)).sum(), bounds.max_bytes.unwrap_or(u64::MAX)),
        objects: objects.into_iter().map(|object| (object.key.clone(), object)).collect(),
        records: records.into_iter().collect(),
        facts: facts.into_iter().filter(|(name, _)| !name.starts_with("store.")).chain(startup_facts).collect(),
        history: History::new(first_version, limits.history_changes, limits.history_bytes),
        pending: Pending::new(startup.now, limits.clone()),
        version: first_version,
        reserved: first_version.saturating_add(RESERVE),
        volatile: options.volatile,
        committing: false,
        has_unwritten_batch: false,
        writing: Default::default(),
        ended_transactions: 0,
        deferred: VecDeque::new(),
    };
    if let Some((number, progress)) = disk.kept {
        let base = Base::new(progress, &state.all_rows());
        state.facts.insert(Base::fact_name(number).into(), base.to_bytes().into());
    }
    let written = match (disk.is_open(), rewrite) {
        _ if disk.has_journal() || disk.kept.is_some() => {
            disk.commit(&startup.rows(state.reserved), || state.all_rows(), &|| ())
        }
        (true, false) => disk.write(&startup.rows(state.reserved)),
        (true, true) => disk.compact(&state.all_rows(), &startup.rows(state.reserved)),
        (false, _) => disk.rebuild(&state.all_rows()),
    };
    let degraded = match written {
        Ok(()) => None,
        Err(error) if error.is_full() || (follow.is_some() && is_fault(&error.error)) => {
            // Leave no versions reserved, which makes a retry due. Nothing can be reserved until it succeeds, so use a
            // range of versions that no later start will issue, whether or not the disk has space by then.
            state.version = first_version.saturating_add(unwritten);
            state.reserved = state.version;
            state.history = History::new(state.version, limits.history_changes, limits.history_bytes);
            state.pending.failed(startup.now, Vec::new());
            Some(error)
        }
        Err(error) => return Err(disk.open_error("write to it", error.error)),
    };
    state.evict(&mut disk.evictable);

    let store = Store::new(disk, state, meter, options.on_change);
    if follow.is_some() && degraded.is_none() {
        store.maintain_disk(&mut store.disk());
    }
    if follow.is_some() {
        startup.take_back(&store);
    }

    let Startup { now, interruption, records, unreadable, .. } = startup;
    Ok(Opened { store, now, interruption, records, unreadable, set_aside, degraded })
}

fn describe_loss(disk: &Disk, set_aside: Option<&Quarantined>) -> Option<String> {
    let partial = || (!disk.losses.is_empty()).then(|| format!("{}: {}", disk.medium().name(), disk.losses.join("; ")));
    set_aside.map(Quarantined::to_string).or_else(partial)
}

/// Returns the offset from the stored version for a start that cannot write to disk. It depends on the boot ID and the
/// uptime, so that each such start has its own range of versions although none is recorded.
fn unwritten_versions(boot: &Boot) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(boot.id.as_bytes());
    let boot_range = 1 + hasher.finish() % UNWRITTEN_BOOTS;
    let time_offset = u64::try_from(boot.uptime.as_micros() / MICROS_PER_VERSION).unwrap_or(u64::MAX);
    boot_range.saturating_mul(GENERATION_STRIDE).saturating_add(time_offset)
}

/// Returns the records in the order of their acceptance, and those that cannot be decoded.
fn decode_records(stored: &[(Arc<str>, Arc<[u8]>)]) -> (Vec<PodRecord>, Vec<Unreadable>) {
    let mut records = Vec::new();
    let mut unreadable = Vec::new();
    for (uid, bytes) in stored {
        match PodRecord::from_bytes(bytes) {
            Ok(record) => records.push(record),
            Err(error) => unreadable.push(Unreadable { uid: uid.to_string(), bytes: bytes.to_vec(), error }),
        }
    }

    records.sort_by_key(PodRecord::accepted);
    (records, unreadable)
}

/// Startup state derived from the loaded contents.
struct Startup {
    now: Instant,
    interruption: Option<Interruption>,
    records: Vec<PodRecord>,
    unreadable: Vec<Unreadable>,
    facts: Vec<(Arc<str>, Arc<[u8]>)>,
}

impl Startup {
    fn new(loaded: Option<&Loaded>, boot: Boot) -> Self {
        let (records, unreadable) = decode_records(loaded.map(|loaded| &loaded.records[..]).unwrap_or_default());
        let last_boot = loaded.and_then(|loaded| loaded.fact(BOOT_FACT));
        let same_boot = !boot.id.is_empty() && last_boot == Some(boot.id.as_bytes());
        let saved = records.iter().map(PodRecord::saved_at).max().unwrap_or(Instant::ZERO);
        let clock = loaded.and_then(|loaded| loaded.number(CLOCK_FACT)).map_or(Instant::ZERO, Instant::from_nanos);
        // A new boot starts no earlier than every time recorded in previous boots.
        let clock = if same_boot { clock } else { clock.max(saved) };
        Self {
            now: saved.max(clock + boot.uptime),
            interruption: loaded.map(|_| if same_boot { Interruption::AgentRestart } else { Interruption::Reboot }),
            records,
            unreadable,
            facts: vec![
                (BOOT_FACT.into(), boot.id.into_bytes().into()),
                (CLOCK_FACT.into(), clock.as_nanos().to_le_bytes().into()),
            ],
        }
    }

    /// Merges the files that an earlier start could not read, and adds their records.
    fn take_back(&mut self, store: &Store) {
        let before = store.has_unread().then(|| store.contents().records);
        store.take_back(&|_| {});

        if let Some(records) = before.and_then(|before| Some(store.contents().records).filter(|after| *after != before))
        {
            (self.records, self.unreadable) = decode_records(&records);
            self.now = self.records.iter().map(PodRecord::saved_at).fold(self.now, Instant::max);
            self.interruption = Some(Interruption::Reboot);
        }
    }

    fn rows(&self, reserved: u64) -> Vec<Row> {
        let facts = self.facts.iter().map(|(name, value)| Row::Fact(name.clone(), Some(value.clone())));
        facts.chain([reserve_row(reserved)]).collect()
    }
}
