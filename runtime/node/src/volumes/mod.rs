//! The volumes of a pod. Each is a directory or file that its containers mount.
//!
//! | kind | content | writable by guests |
//! |---|---|---|
//! | `emptyDir` | a directory with the lifetime of the pod, on disk or in memory | yes |
//! | `hostPath` | a directory or file on the host | yes |
//! | `persistentVolumeClaim`, `ephemeral` | the directory of a claim, with a size limit | yes |
//! | `configMap`, `secret`, `downwardAPI`, `projected` | files from objects, kept up to date | no |
//! | `image` | the files of an image | no |

mod atomic;
mod claims;
mod confined;
mod deferred;
mod disk;
mod drives;
mod empty_dir;
mod files;
mod fs_group;
mod host_path;
mod image;
mod lost;
pub(crate) mod markers;
pub(crate) mod memory;
mod owners;
mod scratch;
mod secrets;
mod standalone;
mod usage;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use husk_api::unused_volumes;
use husk_core::expansion::{ByteBudget, expand};
use husk_engine::{Mount, Quota, Warning};
use husk_images::HostPaths;
use husk_util::SmallMap;
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, HostPathVolumeSource, Pod, PodSpec, Volume, VolumeMount,
};

use self::files::Files;
use self::host_path::HostPath;
use crate::host::machine::ThisMachine;
use crate::references::References;
use crate::references::bound::Origin;
use crate::security::users::VolumeOwner;

pub(crate) use self::claims::{MountedClaims, claim_problem, has_claims};
pub(crate) use self::deferred::{DeferredVolumes, is_deferred};
pub use self::disk::is_read_only;
pub(crate) use self::disk::{Disk, DiskNumber};
pub(crate) use self::drives::Drives;
pub(crate) use self::empty_dir::Limits;
pub(crate) use self::image::MountedImages;
pub use self::markers::is_claim_mounted;
pub use self::memory::MemoryVolumes;
pub(crate) use self::owners::{adopt_pod_files, container_range, id_scope};
pub(crate) use self::scratch::ScratchShare;
pub(crate) use self::standalone::{Claims, bind_standalone};
pub(crate) use self::usage::{DiskUsage, quota_usage};
pub use crate::references::bound::{BoundClaim, ClaimError};

/// The volumes that were created for one pod.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    created: SmallMap<String, CreatedVolume>,
    pub(crate) deferred: DeferredVolumes,
    /// Whether the volumes are closed to updates. The lock also serialises updates, so that a later one sees newer
    /// objects.
    closed: Mutex<bool>,
    /// Size of the memory-backed volumes at the last measurement, in bytes.
    memory: AtomicU64,
    /// Whether the last update failed to write a file.
    is_outdated: AtomicBool,
    owner: VolumeOwner,
    /// The size limits of the claims and the memory-backed volumes, by volume name.
    quotas: SmallMap<String, Arc<Quota>>,
}

#[derive(Debug)]
struct CreatedVolume {
    path: PathBuf,
    /// The descriptor to which `path` refers, if any.
    held: Option<Arc<OwnedFd>>,
    /// The disk that holds the volume, if it is on one that can fail: a separate disk or the node's.
    disk: Option<Disk>,
    /// Whether the volume is read-only for all containers.
    read_only: bool,
    /// Whether its files come from objects and are kept up to date.
    tracks_objects: bool,
}

/// The inputs from which volumes are created.
#[derive(Clone, Copy)]
pub(crate) struct VolumeContext<'a> {
    /// The pod.
    pub(crate) pod: &'a Pod,
    /// The source of ConfigMaps and Secrets.
    pub(crate) references: &'a dyn References,
    /// The images that the pod mounts.
    pub(crate) images: &'a MountedImages,
    /// The machine's resources.
    pub(crate) machine: &'a ThisMachine,
    /// The location of memory-backed volumes.
    pub(crate) memory: &'a MemoryVolumes,
    /// The claims that the node's pods have mounted.
    pub(crate) claims: &'a MountedClaims,
    /// The drives that the node expects.
    pub(crate) drives: &'a Drives,
    /// The paths that the node's pods may name.
    pub(crate) host_paths: &'a HostPaths,
}

impl<'a> VolumeContext<'a> {
    /// Returns the paths that this pod may name.
    fn host_paths(&self) -> Cow<'a, HostPaths> {
        self.host_paths.for_pod(&self.pod.metadata, self.pod.spec.as_ref())
    }
}

/// The state of a pod's volumes that outlives a failed sandbox or setup.
#[derive(Debug, Default)]
pub(crate) struct VolumeHistory {
    /// The disks of the previous sandbox, for which the next one waits.
    pub(crate) disks: Vec<Disk>,
    /// The warnings that have not been recorded as events.
    pub(crate) warnings: Vec<Warning>,
    first_setup: Option<Instant>,
}

impl VolumeHistory {
    /// Returns the time since the first call.
    fn waited(&mut self) -> Duration {
        self.first_setup.get_or_insert_with(Instant::now).elapsed()
    }
}

/// An error in a volume, with its field and a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeError {
    /// Path of the field, such as `spec.volumes[0].hostPath.path`.
    pub(crate) field: String,
    /// The volume's name.
    pub(crate) volume: String,
    /// Message that describes the problem and the remedy.
    pub(crate) message: String,
    is_unschedulable: bool,
}

/// A field path relative to the volume, and an error message.
type FieldError = (&'static str, String);

/// The reason why a volume cannot be created.
enum Problem {
    Unmountable(FieldError),
    /// Upstream's scheduler would not schedule the pod, for this reason.
    Unschedulable(String),
}

impl From<FieldError> for Problem {
    fn from(error: FieldError) -> Self {
        Self::Unmountable(error)
    }
}

enum Kind<'a> {
    EmptyDir(&'a EmptyDirVolumeSource),
    HostPath(&'a HostPathVolumeSource),
    Claim,
    Image,
    Files(Files),
}

impl Volumes {
    /// Creates the volumes of a pod. Those that the pod owns are placed in the given directory, which is private to the
    /// agent.
    ///
    /// An unused volume is created only for the sake of later ephemeral containers, so its failures are ignored.
    pub(crate) fn make(
        context: VolumeContext<'_>,
        dir: &Path,
        owner: VolumeOwner,
        history: &mut VolumeHistory,
    ) -> Result<Self, VolumeError> {
        let mut all = Self { owner, ..Self::default() };
        let unused = unused_volumes(&context.pod.metadata, context.pod.spec.as_ref());

        for (n, volume) in volumes(context.pod.spec.as_ref()).enumerate() {
            if is_deferred(volume, &unused) {
                all.deferred.insert(volume);
                continue;
            }

            let made = make(volume, context, dir, &mut all, history);
            let one = match (made, unused.contains(&volume.name.as_str())) {
                (Ok(one), false) => one,
                (Ok(one), true) => CreatedVolume { disk: None, ..one },
                (Err(problem), false) => return Err(VolumeError::new(n, volume, problem)),
                (Err(_), true) => continue,
            };

            if let Some(drive) = one.disk.as_ref().and_then(|disk| disk.drive.as_ref()) {
                context.drives.remember(drive);
            }
            all.created.insert(volume.name.clone(), one);
        }
        history.disks.clear();
        Ok(all)
    }

    /// Returns all the errors that `make` would report, without creating anything.
    pub(crate) fn check(context: VolumeContext<'_>) -> Vec<VolumeError> {
        let check = |(n, volume)| {
            check(volume, context).err().map(|field_error| VolumeError::new(n, volume, field_error.into()))
        };
        let unused = unused_volumes(&context.pod.metadata, context.pod.spec.as_ref());
        let all = volumes(context.pod.spec.as_ref()).enumerate();

        // The admission waits for a claim even if it is unused.
        let needed = all.filter(|(_, volume)| claims::is_claim(volume) || !unused.contains(&volume.name.as_str()));
        needed.filter_map(check).collect()
    }

    /// Updates the files that come from objects, and the sizes of claims. A volume whose sources are unavailable keeps
    /// its content.
    pub(crate) fn update(&self, context: VolumeContext<'_>) {
        let closed = self.closed.lock().unwrap_or_else(PoisonError::into_inner);
        if *closed {
            return;
        }
        self.is_outdated.store(false, Ordering::Relaxed);
        for volume in volumes(context.pod.spec.as_ref()) {
            if let Some(quota) = self.quotas.get(&volume.name).filter(|_| claims::is_claim(volume)) {
                claims::update(volume, context, quota);
            }
            let (Some(made), Ok(Kind::Files(files))) = (self.created.get(&volume.name), kind(volume)) else { continue };
            let updated = files.collect(context).and_then(|files| {
                write(&made.path, &files, self.owner).inspect_err(|_| self.is_outdated.store(true, Ordering::Relaxed))
            });
            if let Err(why) = updated {
                let pod = context.pod.metadata.name.as_deref().unwrap_or_default();
                tracing::debug!(pod, volume = volume.name, why, "volume not updated");
            }
        }
    }

    /// Returns whether an update must be repeated, because the disk did not accept it.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    /// Returns whether any of the volumes must be kept up to date.
    pub(crate) fn need_updates(&self) -> bool {
        !self.quotas.is_empty() || self.created.values().any(|made| made.tracks_objects)
    }

    /// Returns the size limits of the claims and the memory-backed volumes.
    pub(crate) fn quotas(&self) -> Vec<Arc<Quota>> {
        self.quotas.values().cloned().collect()
    }

    /// Returns the disks that hold the volumes and can fail.
    pub(crate) fn disks(&self) -> BTreeSet<DiskNumber> {
        self.created.values().filter_map(|made| Some(made.disk.as_ref()?.number)).collect()
    }

    /// Returns the disk of each volume that has one.
    pub(crate) fn placement(&self) -> Vec<Disk> {
        self.created.values().filter_map(|made| made.disk.clone()).collect()
    }

    /// Returns a message if one of the volumes on this disk has failed (PHASE-10).
    pub(crate) fn failed_on(&self, disk: DiskNumber) -> Option<String> {
        self.created.iter().find_map(|(name, made)| {
            let disk = made.disk.as_ref().filter(|made| made.number == disk)?;
            let error = disk.check(&made.path).err()?;
            Some(format!("The disk of volume {name:?} failed: {error}. "))
        })
    }

    /// Returns the size of the memory-backed volumes at the last limit check, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    /// Closes the volumes. No update writes to them after this returns.
    pub(crate) fn close(&self) {
        *self.closed.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    /// Reads a text file in a volume. Returns `None` if it is missing, not UTF-8, or larger than a manifest may be.
    pub(crate) fn text(&self, volume: &str, path: &str) -> Option<String> {
        confined::read_text(&self.get(volume)?.path, path)
    }

    /// Reads a file of at most 1 MiB in a volume.
    pub(crate) fn read(&self, volume: &str, path: &str) -> io::Result<Vec<u8>> {
        confined::read(&self.get(volume).ok_or(io::ErrorKind::NotFound)?.path, path)
    }

    /// Returns the mounts for a new instance of a container whose environment is `env`.
    pub(crate) fn mounts(&self, container: &Container, env: &[(String, String)]) -> Result<Vec<Mount>, String> {
        let mounts = container.volume_mounts.iter().flatten().enumerate();
        mounts
            .map(|(n, mount)| {
                self.mount(mount, env).map_err(|(field, why)| format!("volumeMounts[{n}].{field}: {why}"))
            })
            .collect()
    }

    fn get(&self, name: &str) -> Option<&CreatedVolume> {
        self.created.get(name).or_else(|| self.deferred.get(name))
    }

    fn mount(&self, mount: &VolumeMount, env: &[(String, String)]) -> Result<Mount, FieldError> {
        let made = self.get(&mount.name);
        let made =
            made.ok_or_else(|| ("name", format!("volume `{}` could not be set up when the pod started", mount.name)))?;
        let read_only = made.read_only || mount.read_only.unwrap_or(false);
        let (field, path) = match (&mount.sub_path, &mount.sub_path_expr) {
            (_, Some(expression)) if !expression.is_empty() => {
                ("subPathExpr", expanded(expression, env).map_err(|why| ("subPathExpr", why))?)
            }
            (Some(path), _) if !path.is_empty() => ("subPath", path.clone()),
            _ => return Ok(Mount { held: made.held.clone(), ..Mount::new(&made.path, &mount.mount_path, read_only) }),
        };
        let open = match confined::open(&made.path, &path, (!made.read_only).then_some(self.owner)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && made.tracks_objects => open_stand_in(&made.path),
            open => open,
        };
        let open = open.map_err(|error| (field, format!("can't use `{path}` of volume `{}`: {error}", mount.name)))?;
        let opened = Mount::from_fd(open, &mount.mount_path, read_only);
        if let Some(quota) = self.quotas.get(&mount.name)
            && let Some(metadata) = fs::metadata(&opened.host).ok().filter(fs::Metadata::is_file)
        {
            quota.include_file(&metadata);
        }
        Ok(opened)
    }
}

impl VolumeError {
    fn new(n: usize, volume: &Volume, problem: Problem) -> Self {
        let is_unschedulable = matches!(problem, Problem::Unschedulable(_));
        let (field, message) = match problem {
            Problem::Unmountable(error) => error,
            Problem::Unschedulable(why) => ("", claims::scheduler_message(&why)),
        };

        let field = format!("spec.volumes[{n}]{}{field}", if field.is_empty() { "" } else { "." });
        Self { field, volume: volume.name.clone(), message, is_unschedulable }
    }

    /// Returns upstream's reason and message for the event. Upstream does not schedule a pod that waits for a claim.
    pub(crate) fn into_event(self) -> (&'static str, String) {
        if self.is_unschedulable {
            return ("FailedScheduling", self.message);
        }
        ("FailedMount", format!("MountVolume.SetUp failed for volume {:?} : {}", self.volume, self.message))
    }
}

fn volumes(spec: Option<&PodSpec>) -> impl Iterator<Item = &Volume> {
    spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// Returns whether a pod mounts files that outlive it, and could therefore delete some from a full disk.
pub(crate) fn may_free_space(pod: &Pod) -> bool {
    volumes(pod.spec.as_ref()).any(|volume| volume.persistent_volume_claim.is_some() || volume.host_path.is_some())
}

fn kind(volume: &Volume) -> Result<Kind<'_>, FieldError> {
    if let Some(source) = &volume.empty_dir {
        return Ok(Kind::EmptyDir(source));
    }
    if let Some(source) = &volume.host_path {
        return Ok(Kind::HostPath(source));
    }
    if claims::is_claim(volume) {
        return Ok(Kind::Claim);
    }
    if volume.image.is_some() {
        return Ok(Kind::Image);
    }
    Files::from_volume(volume).map(Kind::Files).ok_or_else(|| {
        let message = "volumes of this kind are not supported here; use emptyDir, hostPath, configMap, secret, \
                       downwardAPI, projected, persistentVolumeClaim, ephemeral or image";
        ("", message.to_owned())
    })
}

fn make(
    volume: &Volume,
    context: VolumeContext<'_>,
    dir: &Path,
    all: &mut Volumes,
    history: &mut VolumeHistory,
) -> Result<CreatedVolume, Problem> {
    if let Some(disk) = history.disks.iter().find(|disk| disk.volume == volume.name) {
        disk.check_recovered().map_err(|why| ("", why))?;
    }

    let owner = all.owner;
    let quotas = &mut all.quotas;
    let kind = kind(volume)?;
    // A pod whose volumes are all in memory gets no directory on the disk.
    let create_parent = |path: &Path| match path.starts_with(dir) {
        true => create_private_dir(dir).map_err(|error| format!("can't make {}: {error}", dir.display())),
        false => Ok(()),
    };
    let own_dir = dir.join(&volume.name);
    let disk_of = |path: &Path| {
        let disk = Disk::for_volume(path, volume, context.pod, dir);
        disk.map_err(|error| format!("can't access {}: {error}", path.display()))
    };
    match kind {
        Kind::EmptyDir(source) => {
            let in_memory = empty_dir::in_memory(&own_dir, source, context);
            let path = in_memory.clone().unwrap_or(own_dir);
            let failed = |error: io::Error| ("", format!("can't make {}: {error}", path.display()));
            if in_memory.is_some() {
                empty_dir::create(&path, source, owner).map_err(failed)?;
            } else if let Some(quota) =
                empty_dir::create_or_substitute(dir, &volume.name, source, context, owner).map_err(failed)?
            {
                let path = quota.root().to_owned();
                quotas.insert(volume.name.clone(), quota);
                return Ok(CreatedVolume { path, held: None, disk: None, read_only: false, tracks_objects: false });
            }

            let quota = empty_dir::quota(&path, source).map_err(failed)?;
            quotas.extend(quota.map(|quota| (volume.name.clone(), quota)));
            let disk =
                if in_memory.is_some() { None } else { Some(disk_of(&path).map_err(|field_error| ("", field_error))?) };
            Ok(CreatedVolume { path, held: None, disk, read_only: false, tracks_objects: false })
        }
        Kind::HostPath(source) => {
            let warning = host_path::check_drive(source, context, history.waited())?;
            let HostPath { path, held } = host_path::create(source, Origin::User, context)?;
            history.warnings.extend(warning);
            let disk = disk_of(Path::new(&source.path)).map_err(|field_error| ("hostPath.path", field_error))?;
            Ok(CreatedVolume { path, held, disk: Some(disk), read_only: false, tracks_objects: false })
        }
        Kind::Claim => {
            let claims::MountedClaim { source, path, held, quota } =
                claims::mount(volume, context, dir, owner, history)?;
            quotas.extend(quota.map(|quota| (volume.name.clone(), quota)));
            let read_only = volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true));
            let disk = disk_of(&source).map_err(|why| ("", why))?;
            Ok(CreatedVolume { path, held, disk: Some(disk), read_only, tracks_objects: false })
        }
        Kind::Image => {
            let HostPath { path, held } = context.images.dir(volume, &context.host_paths())?;
            Ok(CreatedVolume { path, held, disk: None, read_only: true, tracks_objects: false })
        }
        Kind::Files(files) => {
            let mut own_dir = if files.has_secrets() {
                secrets::location(own_dir, &volume.name, context)
            } else {
                context.memory.create_for_job(context.pod, &own_dir, &volume.name).unwrap_or(own_dir)
            };
            let files = files.collect(context).map_err(|why| ("", why))?;
            if let Err(why) = create_parent(&own_dir).and_then(|()| write(&own_dir, &files, owner)) {
                // A full or failing disk must not keep a pod from starting.
                let in_memory = context.memory.create_if_spare(context.pod, &volume.name);
                match in_memory.filter(|dir| write(dir, &files, owner).is_ok()) {
                    Some(dir) => own_dir = dir,
                    None if atomic::is_populated(&own_dir) => {
                        all.is_outdated.store(true, Ordering::Relaxed);
                        let pod = context.pod.metadata.name.as_deref().unwrap_or_default();
                        tracing::warn!(pod, volume = volume.name, why, "volume keeps its previous files");
                    }
                    None => return Err(("", why).into()),
                }
            }
            Ok(CreatedVolume { path: own_dir, held: None, disk: None, read_only: true, tracks_objects: true })
        }
    }
}

fn check(volume: &Volume, context: VolumeContext<'_>) -> Result<(), FieldError> {
    match kind(volume)? {
        Kind::EmptyDir(_) => Ok(()),
        Kind::HostPath(source) => host_path::check(source, Origin::User, context).map(|_| ()),
        Kind::Claim => claims::check(volume, context),
        Kind::Image => context.images.dir(volume, &context.host_paths()).map(|_| ()),
        Kind::Files(files) => files.collect(context).map(|_| ()).map_err(|why| ("", why)),
    }
}

fn write(dir: &Path, files: &files::FilesByPath, owner: VolumeOwner) -> Result<(), String> {
    atomic::write(dir, files, owner).map_err(|error| format!("can't write {}: {error}", dir.display()))
}

/// Sets a file's mode unless it has it. A waiting pod repeats its setup, and each `chmod` writes the inode.
fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    if fs::metadata(path)?.permissions().mode() & 0o7777 == mode {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Creates a directory that only the agent's user can access.
fn create_private_dir(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            dir.parent().map_or(Ok(()), fs::create_dir_all)?;
            create_private_dir(dir)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        done => done,
    }
}

/// Opens the empty directory that is mounted for a missing `subPath` of a generated volume. The kubelet creates that
/// inside the volume, where it blocks a later key of the same name.
fn open_stand_in(volume: &Path) -> io::Result<OwnedFd> {
    // No volume has a dot in its name.
    let dir = volume.with_extension("empty");
    fs::create_dir_all(&dir)?;
    Ok(fs::File::open(dir)?.into())
}

/// Expands the variables in a `subPathExpr`.
fn expanded(expression: &str, env: &[(String, String)]) -> Result<String, String> {
    let missing = std::cell::RefCell::new(None);
    let value = |name: &str| {
        let value = env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
        if value.is_none() {
            missing.borrow_mut().get_or_insert_with(|| name.to_owned());
        }
        value
    };
    let path = expand(expression, value, &mut ByteBudget::default()).map_err(|error| error.to_string())?;
    match missing.into_inner() {
        Some(name) => Err(format!("missing value for {name:?}")),
        None => Ok(path),
    }
}
