//! The machine's capacity, the part that is allocatable to pods, and the currently available memory and disk space.

mod cgroup;

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

use husk_core::eviction::{EvictionConfig, Observation, Observations, Signal};
use husk_core::quantity::{Notation, Quantity};
use husk_core::shortage::{CacheLimits, ScratchSpace};
use husk_core::spec::ResourceList;

use self::cgroup::ControlGroups;

/// The resources of this machine. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ThisMachine(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The data directory, whose disk is the one that is measured.
    data_dir: PathBuf,
    allocation: RwLock<Allocation>,
}

#[derive(Debug)]
struct Allocation {
    reserved: ResourceList,
    /// The eviction thresholds, which are not allocatable.
    evictions: EvictionConfig,
    allocatable: Arc<ResourceList>,
    /// The last capacity that could be measured.
    capacity: ResourceList,
}

impl ThisMachine {
    /// Creates the state. The reserved resources and the eviction thresholds are subtracted from the capacity.
    pub(crate) fn new(data_dir: &Path, reserved: ResourceList, evictions: EvictionConfig) -> Self {
        let allocation =
            RwLock::new(Allocation { reserved, evictions, allocatable: Arc::default(), capacity: ResourceList::new() });
        let machine = Self(Arc::new(Inner { data_dir: data_dir.to_owned(), allocation }));
        machine.refresh();
        machine
    }

    /// Replaces the reserved resources and the eviction thresholds.
    pub fn reserve(&self, reserved: ResourceList, evictions: EvictionConfig) {
        {
            let mut allocation = self.0.allocation.write().unwrap_or_else(PoisonError::into_inner);
            (allocation.reserved, allocation.evictions) = (reserved, evictions);
        }
        self.refresh();
    }

    /// Measures and returns the capacity, and updates the allocatable resources. Disks can grow and memory can be
    /// hot-plugged.
    pub fn refresh(&self) -> ResourceList {
        let measured = capacity(&self.0.data_dir);
        let mut allocation = self.0.allocation.write().unwrap_or_else(PoisonError::into_inner);
        // Without a descriptor, /proc is unreadable. A node that reported no memory then would reject pods.
        if measured.contains_key("memory") || !allocation.capacity.contains_key("memory") {
            allocation.capacity = measured;
        }

        let capacity = allocation.capacity.clone();
        let left = subtract(&capacity, &eviction_reserve(&allocation.evictions, &capacity));
        allocation.allocatable = Arc::new(subtract(&left, &allocation.reserved));
        capacity
    }

    /// Measures the free blocks or inodes of the node's disk. Returns `None` if it has no limit. This blocks.
    pub(crate) fn scratch_space(&self, signal: Signal) -> Option<ScratchSpace> {
        let Observation { available, capacity } = observe_disk(&self.0.data_dir).remove(&signal)??;
        let allocation = self.0.allocation.read().unwrap_or_else(PoisonError::into_inner);
        let reserve = allocation.evictions.scratch_reserve(signal, capacity);
        (reserve > 0).then_some(ScratchSpace { available, reserve })
    }

    /// Returns the resources that are allocatable to pods.
    pub fn allocatable(&self) -> Arc<ResourceList> {
        self.0.allocation.read().unwrap_or_else(PoisonError::into_inner).allocatable.clone()
    }

    /// Returns the allocatable memory in bytes.
    pub(crate) fn memory_for_pods(&self) -> Option<u64> {
        u64::try_from(self.allocatable().get("memory")?.value()).ok()
    }
}

fn capacity(data_dir: &Path) -> ResourceList {
    let mut capacity = ResourceList::new();
    let cpus = std::thread::available_parallelism().map_or(1, |cpus| i64::try_from(cpus.get()).unwrap_or(1));
    capacity.insert("cpu".into(), Quantity::new(cpus, Notation::Decimal));
    if let Some(bytes) = memory().and_then(|memory| i64::try_from(memory.capacity).ok()) {
        capacity.insert("memory".into(), Quantity::new(bytes, Notation::Binary));
    }
    if let Some(bytes) = disk_size(data_dir) {
        capacity.insert("ephemeral-storage".into(), Quantity::new(bytes, Notation::Binary));
    }
    capacity
}

/// Subtracts `reserved` from `capacity`, saturating at zero.
fn subtract(capacity: &ResourceList, reserved: &ResourceList) -> ResourceList {
    let left = capacity.iter().map(|(name, amount)| {
        let reserved = reserved.get(name).cloned().unwrap_or_default();
        let left = amount.checked_sub(&reserved).filter(|left| *left > Quantity::ZERO);
        (name.clone(), left.unwrap_or(Quantity::ZERO))
    });
    left.collect()
}

/// Returns the part of the capacity that the eviction thresholds keep free.
fn eviction_reserve(evictions: &EvictionConfig, capacity: &ResourceList) -> ResourceList {
    let amount_of = |(name, signal): (&str, Signal)| {
        let all = u64::try_from(capacity.get(name)?.value()).ok()?;
        let left = i64::try_from(evictions.reserved(signal, all)).ok()?;
        Some((name.to_owned(), Quantity::new(left, Notation::Binary)))
    };
    [("memory", Signal::MemoryAvailable), ("ephemeral-storage", Signal::NodefsAvailable)]
        .into_iter()
        .filter_map(amount_of)
        .collect()
}

/// Returns the available and total memory of the machine or of the agent's cgroup, whichever is less.
pub fn memory() -> Option<Observation> {
    static GROUPS: LazyLock<ControlGroups> = LazyLock::new(ControlGroups::for_this_process);
    let machine = parse_meminfo(&std::fs::read_to_string("/proc/meminfo").ok()?)?;
    Some(GROUPS.available_memory().map_or(machine, |group| tighter(machine, group)))
}

/// Returns the lower of two limits on the same resource.
fn tighter(one: Observation, other: Observation) -> Observation {
    Observation { available: one.available.min(other.available), capacity: one.capacity.min(other.capacity) }
}

/// Parses the machine's available and total memory from `/proc/meminfo`.
fn parse_meminfo(meminfo: &str) -> Option<Observation> {
    let amount_of = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    Some(Observation { available: amount_of("MemAvailable:")?, capacity: amount_of("MemTotal:")? })
}

/// Returns the limits of the caches for this node's memory.
pub fn cache_limits() -> CacheLimits {
    CacheLimits::for_memory(memory().map_or(u64::MAX, |memory| memory.capacity))
}

/// Returns the number of memory mappings that a process may have.
pub(crate) fn max_mappings() -> Option<u64> {
    static MAX: LazyLock<Option<u64>> =
        LazyLock::new(|| std::fs::read_to_string("/proc/sys/vm/max_map_count").ok()?.trim().parse().ok());
    *MAX
}

/// Returns the current observations of the disk eviction signals. Volumes, root directories and images share the
/// directory's disk, so it is both nodefs and imagefs. Blocks if the disk is slow.
pub fn observe_disk(dir: &Path) -> Observations {
    let stats = rustix::fs::statvfs(dir).ok();
    let bytes = stats.as_ref().map(|stats| {
        let amount_of = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Observation { available: amount_of(stats.f_bavail), capacity: amount_of(stats.f_blocks) }
    });
    // File systems that allocate inodes dynamically report 0.
    let files = stats.filter(|stats| stats.f_files > 0);
    let files = files.map(|stats| Observation { available: stats.f_favail, capacity: stats.f_files });
    [
        (Signal::NodefsAvailable, bytes),
        (Signal::ImagefsAvailable, bytes),
        (Signal::NodefsInodesFree, files),
        (Signal::ImagefsInodesFree, files),
    ]
    .into()
}

/// Returns the size in bytes of the disk that holds a directory.
fn disk_size(dir: &Path) -> Option<i64> {
    let stats = rustix::fs::statvfs(dir).ok()?;
    i64::try_from(stats.f_blocks.checked_mul(stats.f_frsize)?).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn reserved_resources_are_not_allocatable() {
        let amounts = |list: &[(&str, &str)]| -> ResourceList {
            list.iter().map(|(name, text)| ((*name).into(), Quantity::parse(text).expect("a quantity"))).collect()
        };
        let capacity = amounts(&[("cpu", "2"), ("memory", "1Gi")]);
        let left = subtract(&capacity, &amounts(&[("cpu", "500m"), ("memory", "2Gi"), ("nothing", "1")]));
        assert_eq!(left, amounts(&[("cpu", "1500m"), ("memory", "0")]));
    }

    #[test]
    fn parses_proc_meminfo() {
        let left = Observation { available: 4096, capacity: 9216 };
        assert_eq!(parse_meminfo("MemTotal: 9 kB\nMemFree: 1 kB\nMemAvailable:   4 kB\n"), Some(left));
        assert_eq!(parse_meminfo("MemTotal: 9 kB\n"), None);
    }

    // spec: RES-09
    #[test]
    fn observes_available_memory_and_disk() {
        let observations = [(Signal::MemoryAvailable, memory())].into_iter().chain(observe_disk(Path::new("/")));
        let observations: BTreeMap<_, _> = observations.filter_map(|(signal, left)| Some((signal, left?))).collect();
        assert!(observations[&Signal::MemoryAvailable].available > 0);
        assert!(observations.values().all(|left| left.available <= left.capacity), "{observations:?}");
        assert_eq!(observations[&Signal::NodefsAvailable], observations[&Signal::ImagefsAvailable]);
        assert!(observe_disk(Path::new("/nowhere")).values().all(Option::is_none));
    }

    // spec: RES-09
    #[test]
    fn eviction_thresholds_are_not_allocatable() {
        let machine = ThisMachine::new(Path::new("/"), ResourceList::new(), EvictionConfig::default());
        let capacity = machine.refresh();
        let left = |name: &str| capacity[name].checked_sub(&machine.allocatable()[name]).expect("less").value();
        let all = u64::try_from(capacity["memory"].value()).expect("positive");
        let expected = EvictionConfig::default().reserved(Signal::MemoryAvailable, all);
        assert_eq!(u64::try_from(left("memory")), Ok(expected));
        assert_eq!((left("cpu"), left("ephemeral-storage")), (0, 0));
    }

    #[test]
    fn clones_share_later_reservations() {
        let machine = ThisMachine::new(Path::new("/"), ResourceList::new(), EvictionConfig::default());
        let other = machine.clone();
        let all = other.allocatable()["memory"].clone();
        let reserved = [("memory".into(), Quantity::parse("64Mi").expect("a quantity"))];
        machine.reserve(reserved.into(), EvictionConfig::default());
        let less = other.allocatable()["memory"].clone();
        assert_eq!(all.checked_sub(&less).map(|bytes| bytes.value()), Some(64 << 20));
    }
}
