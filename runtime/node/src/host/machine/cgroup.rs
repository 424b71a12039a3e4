//! The memory available to the agent and its guests under a cgroup limit, such as that of a container or a systemd
//! unit's `MemoryMax=`.

use std::fs;
use std::path::{Path, PathBuf};

use husk_core::eviction::Observation;

/// The cgroups that account for the agent's memory: its own and all visible ancestors.
#[derive(Debug)]
pub(super) struct ControlGroups(Vec<Group>);

#[derive(Debug, PartialEq, Eq)]
struct Group {
    dir: PathBuf,
    version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// The names of a cgroup's limit and usage files, and of the `memory.stat` entries for reclaimable memory.
struct Files {
    limit: &'static str,
    usage: &'static str,
    reclaimable: &'static [&'static str],
}

impl ControlGroups {
    /// Returns the cgroups of this process.
    pub(super) fn for_this_process() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self(groups(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo")))
    }

    /// Returns the available memory under the tightest limit, or `None` if no cgroup has a limit.
    pub(super) fn available_memory(&self) -> Option<Observation> {
        let limited = self.0.iter().filter_map(Group::available_memory);
        limited.reduce(super::tighter)
    }
}

impl Group {
    fn available_memory(&self) -> Option<Observation> {
        let files = self.version.files();
        let read = |name: &str| fs::read_to_string(self.dir.join(name)).ok();
        // `max` means no limit and fails to parse.
        let limit: u64 = read(files.limit)?.trim().parse().ok()?;
        let used: u64 = read(files.usage)?.trim().parse().ok()?;
        let stat = read("memory.stat").unwrap_or_default();
        // Count reclaimable memory as available, as `MemAvailable` does for the machine.
        let part = |line: &str| {
            let (name, bytes) = line.split_once(' ')?;
            files.reclaimable.contains(&name).then(|| bytes.trim().parse::<u64>().ok())?
        };
        let unreclaimable = used.saturating_sub(stat.lines().filter_map(part).sum());
        Some(Observation { available: limit.saturating_sub(unreclaimable), capacity: limit })
    }
}

impl Version {
    fn files(self) -> Files {
        match self {
            Self::V1 => Files {
                limit: "memory.limit_in_bytes",
                usage: "memory.usage_in_bytes",
                reclaimable: &["total_inactive_file", "total_active_file"],
            },
            Self::V2 => Files {
                limit: "memory.max",
                usage: "memory.current",
                reclaimable: &["inactive_file", "active_file", "slab_reclaimable"],
            },
        }
    }
}

/// Finds the cgroups from the contents of `/proc/self/cgroup` and `/proc/self/mountinfo`.
fn groups(cgroup: &str, mounts: &str) -> Vec<Group> {
    let Some((version, path)) = memory_group(cgroup) else { return Vec::new() };
    let Some((root, mount_point)) = mounts.lines().find_map(|line| mount(line, version)) else { return Vec::new() };
    // In a cgroup namespace, or with another namespace's mount, only the root of the mount is visible.
    let below = Path::new(path).strip_prefix(root).ok().filter(|below| !below.starts_with(".."));
    let dir: PathBuf = Path::new(mount_point).components().chain(below.unwrap_or(Path::new("")).components()).collect();
    let above = dir.ancestors().take_while(|dir| dir.starts_with(mount_point));
    above.map(|dir| Group { dir: dir.to_owned(), version }).collect()
}

/// Returns the memory cgroup from lines such as `4:memory:/a` and `0::/a`. If both exist, the controller is in the v1
/// hierarchy.
fn memory_group(cgroup: &str) -> Option<(Version, &str)> {
    let lines = || cgroup.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let one = lines().find(|(controllers, _)| controllers.split(',').any(|name| name == "memory"));
    let two = || lines().find(|(controllers, _)| controllers.is_empty());
    one.map(|(_, path)| (Version::V1, path)).or_else(|| two().map(|(_, path)| (Version::V2, path)))
}

/// Returns the root and the mount point of a `mountinfo` line, if it mounts the memory hierarchy.
fn mount(line: &str, version: Version) -> Option<(&str, &str)> {
    let (fields, kind) = line.split_once(" - ")?;
    let mut fields = fields.split(' ').skip(3);
    let (root, mount_point) = (fields.next()?, fields.next()?);
    let mut kind = kind.split(' ');
    let (name, options) = (kind.next()?, kind.nth(1).unwrap_or_default());
    let is_memory_hierarchy = match version {
        Version::V1 => name == "cgroup" && options.split(',').any(|option| option == "memory"),
        Version::V2 => name == "cgroup2",
    };
    is_memory_hierarchy.then_some((root, mount_point))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
    const ONE: &str = "33 25 0:28 /docker/1 /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct
36 25 0:31 /docker/1 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";

    fn dirs(cgroup: &str, mounts: &str) -> Vec<String> {
        groups(cgroup, mounts).iter().map(|group| group.dir.display().to_string()).collect()
    }

    #[test]
    fn finds_cgroups_up_to_the_mount_point() {
        let own = ["/sys/fs/cgroup/system.slice/husk.service", "/sys/fs/cgroup/system.slice", "/sys/fs/cgroup"];
        assert_eq!(dirs("0::/system.slice/husk.service\n", TWO), own);
        assert_eq!(dirs("0::/\n", TWO), ["/sys/fs/cgroup"]);
        assert_eq!(dirs("0::/../other\n", TWO), ["/sys/fs/cgroup"]);
        let one = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1/husk\n0::/docker/1\n";
        assert_eq!(dirs(one, ONE), ["/sys/fs/cgroup/memory/husk", "/sys/fs/cgroup/memory"]);
        assert_eq!(dirs("4:memory:/elsewhere\n", ONE), ["/sys/fs/cgroup/memory"]);
        assert!(dirs("", TWO).is_empty() && dirs("0::/\n", "").is_empty());
    }

    // spec: RES-09
    #[test]
    fn tightest_limit_applies_and_reclaimable_is_available() {
        let mount_point = tempfile::tempdir().expect("a directory");
        let own = mount_point.path().join("own");
        fs::create_dir(&own).expect("made");
        let write = |dir: &Path, files: &[(&str, &str)]| {
            files.iter().for_each(|(name, text)| fs::write(dir.join(name), text).expect("written"));
        };
        let all = [&own, mount_point.path()].map(|dir| Group { dir: dir.to_owned(), version: Version::V2 });
        let all = ControlGroups(all.into());
        assert_eq!(all.available_memory(), None, "the root cgroup has no such files");
        write(&own, &[("memory.max", "max\n"), ("memory.current", "700\n")]);
        assert_eq!(all.available_memory(), None);
        let stat = "anon 250\ninactive_file 200\nactive_file 200\nslab_reclaimable 50\n";
        write(&own, &[("memory.max", "1000\n"), ("memory.stat", stat)]);
        assert_eq!(all.available_memory(), Some(Observation { available: 750, capacity: 1000 }));
        write(mount_point.path(), &[("memory.max", "2000\n"), ("memory.current", "1900\n")]);
        assert_eq!(all.available_memory(), Some(Observation { available: 100, capacity: 1000 }));

        let one = Group { dir: mount_point.path().join("one"), version: Version::V1 };
        fs::create_dir(&one.dir).expect("made");
        let stat = "inactive_file 1\ntotal_inactive_file 50\n";
        write(
            &one.dir,
            &[("memory.limit_in_bytes", "400\n"), ("memory.usage_in_bytes", "150\n"), ("memory.stat", stat)],
        );
        assert_eq!(one.available_memory(), Some(Observation { available: 300, capacity: 400 }));
    }
}
