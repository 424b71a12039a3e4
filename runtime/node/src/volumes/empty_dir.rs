//! `emptyDir` volumes: directories that have the lifetime of their pod.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use husk_core::quantity::Quantity;
use husk_engine::Quota;
use husk_util::Shortage;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, PodSpec};
use rustix::io::Errno;

use super::usage::{quota_usage, usage};
use super::{VolumeContext, Volumes, create_private_dir, may_free_space, volumes};
use crate::security::users::VolumeOwner;

/// Size of a volume that is in memory only because the disk is full or damaged.
const SUBSTITUTE_BYTES: u64 = 1 << 20;

/// Creates the directory of a disk-backed volume. On a full disk, the pod of a Job that may free it gets a small one in
/// memory instead, whose quota is returned. So does any pod whose directory is damaged.
pub(super) fn create_or_substitute(
    volumes_dir: &Path,
    name: &str,
    source: &EmptyDirVolumeSource,
    context: VolumeContext<'_>,
    owner: VolumeOwner,
) -> io::Result<Option<Arc<Quota>>> {
    let on_disk = volumes_dir.join(name);
    let earlier = context.memory.find(context.pod, name).filter(|_| !is_memory_backed(source));
    let dir = match earlier {
        Some(dir) => dir,
        None => match create_private_dir(volumes_dir).and_then(|()| create(&on_disk, source, owner)) {
            Err(error) if Shortage::from_error(&error) == Some(Shortage::DiskFull) && may_free_space(context.pod) => {
                context.memory.create_for_job(context.pod, &on_disk, name).ok_or(error)?
            }
            Err(error) if is_damaged(&on_disk) => {
                tracing::warn!(volume = %on_disk.display(), %error, "an emptyDir is damaged; trying 1 MiB of memory");
                context.memory.create_if_spare(context.pod, name).ok_or(error)?
            }
            created => return created.map(|()| None),
        },
    };

    create(&dir, source, owner)?;
    Ok(Some(Arc::new(Quota::new(fs::canonicalize(dir)?, SUBSTITUTE_BYTES, quota_usage))))
}

/// Returns whether a path leads through a damaged inode. Only `fsck` can remove that, so a retry cannot succeed.
fn is_damaged(path: &Path) -> bool {
    matches!(rustix::fs::stat(path), Err(Errno::BADMSG | Errno::UCLEAN | Errno::STALE))
}

/// Returns the path for a memory-backed volume. Returns `None`, so that the volume is on disk, if memory is unavailable
/// or the volume already exists on disk.
pub(super) fn in_memory(on_disk: &Path, source: &EmptyDirVolumeSource, context: VolumeContext<'_>) -> Option<PathBuf> {
    let medium = source.medium.as_deref().filter(|medium| !medium.is_empty())?;
    if on_disk.exists() {
        return None;
    }
    let meta = &context.pod.metadata;
    let dir = match medium {
        "Memory" => context.memory.create(meta.uid.as_deref().unwrap_or_default()),
        _ => Err(io::Error::other("this machine has no such medium")),
    };
    let log_fallback = |error: &io::Error| {
        let (pod, volume) = (meta.name.as_deref().unwrap_or_default(), on_disk.display());
        tracing::warn!(pod, %volume, %error, "an emptyDir of medium {medium} is on the disk");
    };
    Some(dir.inspect_err(log_fallback).ok()?.join(on_disk.file_name()?))
}

/// Creates the directory, keeping any content from the agent's previous run.
pub(super) fn create(dir: &Path, source: &EmptyDirVolumeSource, owner: VolumeOwner) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    // A guest that has used the directory may have changed its mode and its owner.
    if fs::read_dir(dir)?.next().is_some() {
        return Ok(());
    }

    let mode = source.mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(0o777) & 0o7777;
    owner.chown_path(dir, None)?;
    // Set the setgid bit so that new files belong to the group too.
    let mode = if owner.has_group() { mode | 0o2070 } else { mode };
    super::set_mode(dir, mode)
}

/// Returns the quota that limits a memory-backed volume to its `sizeLimit`, and to its share of the node's tmpfs.
pub(super) fn quota(dir: &Path, source: &EmptyDirVolumeSource) -> io::Result<Option<Arc<Quota>>> {
    if !is_memory_backed(source) {
        return Ok(None);
    }

    // Guests of earlier releases rename files between volumes. `Limits` evicts a pod that exceeds the size in that way.
    let limit = size_limit(source).map_or(u64::MAX, |limit| limit.bytes);
    let quota = Quota::new(fs::canonicalize(dir)?, limit, quota_usage).allowing_moves();
    let is_in_memory = super::memory::is_in_memory(fs::File::open(dir)?)?;
    if is_in_memory {
        return Ok(Some(Arc::new(quota.sharing_tmpfs())));
    }

    // Without a quota of its own, a volume that is on the disk instead counts as scratch files.
    Ok((limit != u64::MAX).then(|| Arc::new(quota)))
}

fn size_limit(source: &EmptyDirVolumeSource) -> Option<Limit> {
    Limit::from_quantity(&Quantity::parse(&source.size_limit.as_ref()?.0).ok()?)
}

fn is_memory_backed(source: &EmptyDirVolumeSource) -> bool {
    source.medium.as_deref() == Some("Memory")
}

/// The size limits of a pod's volumes (RES-06).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The name and the own limit of each volume.
    volumes: Vec<(String, Option<Limit>)>,
    /// The limit for all the volumes together.
    combined: Option<Limit>,
    memory_backed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Limit {
    bytes: u64,
    /// The limit as shown in messages.
    text: String,
}

impl Limits {
    /// Returns the limits of the disk-backed volumes.
    pub(crate) fn on_disk(spec: Option<&PodSpec>) -> Self {
        let volumes = own_limits(spec, false).filter(|(_, limit)| limit.is_some()).collect();
        Self { volumes, ..Self::default() }
    }

    /// Returns the limits of the memory-backed volumes, for a pod with the given memory limit.
    pub(crate) fn in_memory(spec: Option<&PodSpec>, memory: Option<&Quantity>) -> Self {
        let volumes = own_limits(spec, true).collect();
        Self { volumes, combined: memory.and_then(Limit::from_quantity), memory_backed: true }
    }

    /// Returns whether there is no limit to enforce.
    pub(crate) fn is_empty(&self) -> bool {
        self.volumes.is_empty() || self.combined.is_none() && self.volumes.iter().all(|(_, limit)| limit.is_none())
    }

    /// Returns whether these are the limits of memory-backed volumes.
    pub(crate) fn is_memory_backed(&self) -> bool {
        self.memory_backed
    }

    /// Measures the volumes and returns a message if they exceed a limit. For a single volume the message is
    /// upstream's. The time it takes is proportional to the number of files.
    pub(crate) fn exceeded(&self, volumes: &Volumes) -> Option<String> {
        let (mut total, mut in_memory) = (0_u64, 0_u64);
        for (name, size_limit) in &self.volumes {
            let Some(made) = volumes.created.get(name) else { continue };
            let left = self.combined.iter().map(|limit| limit.bytes.saturating_sub(total));
            let max_bytes = size_limit.iter().map(|limit| limit.bytes).chain(left).min().unwrap_or(u64::MAX);
            let Ok(bytes) = usage(&made.path, max_bytes) else { continue };

            // A volume that is merely full may occupy more blocks of a disk than its quota counts.
            let fits_quota =
                |limit: &Limit| self.memory_backed && quota_usage(&made.path).is_ok_and(|used| used <= limit.bytes);
            if let Some(limit) = size_limit.as_ref().filter(|limit| bytes > limit.bytes && !fits_quota(limit)) {
                return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", limit.text));
            }
            total = total.saturating_add(bytes);
            // Count only volumes that are really in memory. One that fell back to the node's disk has a `disk`.
            in_memory = in_memory.saturating_add(if made.disk.is_none() { bytes } else { 0 });
            if let Some(limit) = self.combined.as_ref().filter(|limit| total > limit.bytes) {
                return Some(format!("Usage of EmptyDir volumes in memory exceeds the pod's limit {:?}. ", limit.text));
            }
        }
        if self.memory_backed {
            volumes.memory.store(in_memory, Ordering::Relaxed);
        }
        None
    }
}

impl Limit {
    /// Converts a quantity to a limit. As elsewhere in Kubernetes, 0 means no limit.
    fn from_quantity(quantity: &Quantity) -> Option<Self> {
        let bytes = u64::try_from(quantity.value()).unwrap_or(u64::MAX);
        (*quantity > Quantity::ZERO).then(|| Self { bytes, text: quantity.to_string() })
    }
}

fn own_limits(spec: Option<&PodSpec>, in_memory: bool) -> impl Iterator<Item = (String, Option<Limit>)> {
    volumes(spec).filter_map(move |volume| {
        let source = volume.empty_dir.as_ref()?;
        (is_memory_backed(source) == in_memory).then(|| (volume.name.clone(), size_limit(source)))
    })
}

#[cfg(test)]
mod tests {
    use husk_util::SmallMap;

    use k8s_openapi::api::core::v1::Pod;

    use super::super::CreatedVolume;
    use super::*;

    fn pod() -> Pod {
        let text =
            "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec:\n  containers: [{name: a, image: x}]\n  volumes:
  - {name: disk, emptyDir: {}}
  - {name: small-disk, emptyDir: {sizeLimit: 1Mi}}
  - {name: none, emptyDir: {sizeLimit: 0}}
  - {name: mem, emptyDir: {medium: Memory}}
  - {name: small, emptyDir: {medium: Memory, sizeLimit: 1000k}}
";
        let decoded = husk_api::check(text, "pod.yaml");
        husk_api::pod_of(&decoded.documents[0].object).expect("a pod")
    }

    fn in_memory(pod: &Pod, memory: Option<&str>) -> Limits {
        let memory = memory.map(|text| Quantity::parse(text).expect("a quantity"));
        Limits::in_memory(pod.spec.as_ref(), memory.as_ref())
    }

    #[test]
    fn only_limited_volumes_are_measured() {
        let pod = pod();
        let names = |limits: &Limits| limits.volumes.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
        let on_disk = Limits::on_disk(pod.spec.as_ref());
        assert_eq!((names(&on_disk), on_disk.is_memory_backed()), (vec!["small-disk".to_owned()], false));
        let limits = in_memory(&pod, None);
        assert_eq!((names(&limits), limits.is_empty()), (vec!["mem".to_owned(), "small".to_owned()], false));
        let spec = PodSpec { volumes: None, ..PodSpec::default() };
        assert!(Limits::on_disk(Some(&spec)).is_empty());
        assert!(Limits::in_memory(Some(&spec), Some(&Quantity::parse("1Mi").expect("a quantity"))).is_empty());
    }

    #[test]
    fn memory_volumes_share_the_pod_memory_limit() {
        let (pod, place) = (pod(), tempfile::tempdir().expect("a directory"));
        let made = |name: &str, bytes: usize| {
            let path = place.path().join(name);
            fs::create_dir(&path).expect("made");
            fs::write(path.join("file"), vec![7; bytes]).expect("written");
            (name.to_owned(), CreatedVolume { path, held: None, disk: None, read_only: false, tracks_objects: false })
        };
        let made = SmallMap::from_iter([made("disk", 9 << 20), made("mem", 800 << 10), made("small", 800 << 10)]);
        let volumes = Volumes { created: made, ..Volumes::default() };
        assert_eq!(in_memory(&pod, None).exceeded(&volumes), None);
        assert_eq!(volumes.memory() >> 10, 1600, "the pod's memory usage apart from its guests");
        assert_eq!(in_memory(&pod, Some("2Mi")).exceeded(&volumes), None);
        let message = "Usage of EmptyDir volumes in memory exceeds the pod's limit \"1Mi\". ";
        assert_eq!(in_memory(&pod, Some("1Mi")).exceeded(&volumes).as_deref(), Some(message));
        fs::write(place.path().join("small/more"), vec![7; 300 << 10]).expect("written");
        let message = "Usage of EmptyDir volume \"small\" exceeds the limit \"1M\". ";
        assert_eq!(in_memory(&pod, Some("2Mi")).exceeded(&volumes).as_deref(), Some(message));
    }
}
