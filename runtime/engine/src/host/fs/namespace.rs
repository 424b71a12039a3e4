//! The mount table of a container, which all its instances share.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use husk_util::SmallMap;
use rustix::fs::{Mode, OFlags};

use super::credentials::Credentials;
use super::deferred::{DEFERRED_DIR, DeferredFile, MemoryDir};
use super::guessed::Written;
use super::root::Root;
use super::streams::Stream;
use super::walk::View;
use crate::error::RootError;
use crate::host::peripherals::{Peripheral, poll_file};
use crate::limits::file_threads::{FileThreads, Share};
use crate::spec::conventions::{PreopenOrder, Warnings};
use crate::spec::mount::{Mount, relative_path};

/// The devices of every container, each with the host's device that implements it.
const DEVICES: [(&str, &str); 4] =
    [("null", "/dev/null"), ("zero", "/dev/zero"), ("random", "/dev/urandom"), ("urandom", "/dev/urandom")];

/// The mounts that all containers share.
static BUILT_IN: LazyLock<MountTable> =
    LazyLock::new(|| built_in().map(|(path, leaf)| (PathBuf::from(path), Mounted::Leaf(leaf))).collect());

type MountTable = SmallMap<PathBuf, Mounted>;

/// An object that is mounted at a path.
#[derive(Clone, Debug)]
pub(super) enum Mounted {
    /// A directory, by its index in [`Namespace::directories`].
    Directory(usize),
    Leaf(Leaf),
    /// A regular file that is opened on demand.
    Deferred {
        file: Arc<DeferredFile>,
        read_only: bool,
    },
}

impl Mounted {
    /// Returns whether the directories above this object appear in the mounted directory with this index. The streams
    /// add none to a volume, so that an ephemeral container's `/proc/1` disappears with its target.
    pub(super) fn shows_ancestors_in(&self, mount: usize) -> bool {
        mount == 0 || !matches!(self, Self::Leaf(Leaf::Stream(_)))
    }
}

/// A mounted object that is not a directory.
#[derive(Clone, Debug)]
pub(super) enum Leaf {
    /// A regular file, opened with `O_PATH`.
    File {
        file: Arc<File>,
        read_only: bool,
        share: Share,
    },
    /// A device, by its path on the host.
    Device(&'static str),
    Stream(Stream),
}

/// The mounts of a container and the state of its root. All paths in it are relative to the root.
#[derive(Debug)]
pub(crate) struct Namespace {
    /// The container's own mounts, which hide those of [`BUILT_IN`].
    mounts: MountTable,
    /// The directory that is created on first use, with its index in `directories`.
    deferred_dir: Option<(usize, Arc<dyn MemoryDir>)>,
    /// The mounted directories in the order [`PreopenOrder::RootFirst`].
    pub(super) directories: Vec<(PathBuf, Mount)>,
    /// The share of the file threads for each of `directories`.
    pub(super) shares: Box<[Share]>,
    /// The share for flushes in the root.
    pub(super) root_flushes: Share,
    /// The handles of the mounted directories, for as long as the main process has them.
    first_view: Mutex<Weak<View>>,
    /// The indices of the mounted directories in the order [`PreopenOrder::VolumesFirst`].
    pub(super) volumes_first: Vec<usize>,
    /// The order that the container's paths imply.
    pub(super) observed_order: OnceLock<PreopenOrder>,
    pub(super) warnings: Warnings,
    /// Whether the root is a scratch directory, and not a volume.
    pub(super) has_private_root: bool,
    pub(crate) root: Arc<Root>,
    /// The files of the image, which are the lower layer of a private root.
    pub(super) image: Option<Arc<File>>,
    pub(super) working_dir: PathBuf,
    /// The paths of the image that the container has removed or copied. They need no whiteouts on disk, because the
    /// root does not outlive the agent.
    hidden: Mutex<BTreeSet<PathBuf>>,
    /// The files that the container has written through guessed paths.
    pub(super) written: Written,
    pub(super) credentials: Arc<Credentials>,
}

/// The settings of a container that determine its namespace.
pub(crate) struct NamespaceConfig<'a> {
    pub(crate) threads: &'a FileThreads,
    pub(crate) mounts: &'a [Mount],
    pub(crate) devices: &'a [Peripheral],
    /// The directory of an image that has files.
    pub(crate) image_root: Option<&'a Path>,
    pub(crate) working_dir: Option<&'a str>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) deferred_files: &'a [Arc<DeferredFile>],
    pub(crate) deferred_dir: Option<&'a Arc<dyn MemoryDir>>,
}

impl Namespace {
    /// Creates the namespace of a container that has a directory mounted at `/`.
    pub(crate) fn new(
        config: &NamespaceConfig<'_>,
        has_private_root: bool,
        root: Arc<Root>,
        warnings: Warnings,
    ) -> Result<Self, RootError> {
        let mut mounts = MountTable::default();
        for (index, path) in poll_file::paths(config.devices) {
            mounts.insert(path.into(), Mounted::Leaf(Leaf::Stream(Stream::Peripheral(index))));
        }

        let mut ordered: Vec<_> = config.mounts.iter().map(|mount| (relative_path(&mount.guest), mount)).collect();
        ordered.sort_by_key(|(path, mount)| (!path.as_os_str().is_empty(), mount.guest == Mount::SERVICE_ACCOUNT_DIR));
        let mut directories: Vec<(PathBuf, Mount)> = Vec::new();
        let mut shares: Vec<Share> = Vec::new();
        let mut deferred_dir = None;
        for (path, mount) in ordered {
            let mounted = if let Some(file) = config.deferred_files.iter().find(|file| file.path() == mount.host) {
                Mounted::Deferred { file: file.clone(), read_only: mount.read_only }
            } else if let Some(source) = config.deferred_dir.filter(|_| mount.host == Path::new(DEFERRED_DIR))
                && let Some((_, first)) = directories.first()
            {
                // A preopened directory needs a descriptor. The root stands in, because the guest can read it anyway.
                let stand_in = Mount::new(&first.host, &mount.guest, true);
                deferred_dir = Some((directories.len(), source.clone()));
                directories.push((path.clone(), stand_in));
                shares.push(shares[0].clone());
                Mounted::Directory(directories.len() - 1)
            } else if let Some(metadata) = mount.host.metadata().ok().filter(|metadata| metadata.is_dir()) {
                // Containers may have the same template for their roots, but not the same files.
                shares.push(match has_private_root && directories.is_empty() {
                    true => Share::default(),
                    false => config.threads.share_for_volume(metadata.dev(), metadata.ino()),
                });
                directories.push((path.clone(), mount.clone()));
                Mounted::Directory(directories.len() - 1)
            } else {
                Mounted::Leaf(open_file(&path, mount, &root, config.threads)?)
            };
            mounts.insert(path, mounted);
        }
        directories.shrink_to_fit();

        let mut volumes_first = Vec::from_iter(0..directories.len());
        volumes_first.sort_by_cached_key(|index| {
            let guest = &directories[*index].1.guest;
            (guest == Mount::SERVICE_ACCOUNT_DIR, config.mounts.iter().position(|mount| mount.guest == *guest))
        });

        let image = config.image_root.filter(|_| has_private_root);
        let image = image.map(|dir| open_path(dir).map_err(|source| RootError::Root { dir: dir.into(), source }));
        Ok(Self {
            mounts,
            deferred_dir,
            directories,
            shares: shares.into(),
            root_flushes: Share::default(),
            first_view: Mutex::default(),
            volumes_first,
            observed_order: OnceLock::new(),
            warnings,
            has_private_root,
            root,
            image: image.transpose()?,
            working_dir: relative_path(config.working_dir.unwrap_or_default()),
            hidden: Mutex::default(),
            written: Written::default(),
            credentials: config.credentials.clone(),
        })
    }

    /// Returns the object that is mounted exactly at `path`.
    pub(super) fn mounted_at(&self, path: &Path) -> Option<&Mounted> {
        self.mounts.get(path).or_else(|| BUILT_IN.get(path))
    }

    /// Returns the source of the mounted directory with this index, if it is created on first use.
    pub(super) fn deferred_dir(&self, mount: usize) -> Option<&Arc<dyn MemoryDir>> {
        self.deferred_dir.as_ref().filter(|(index, _)| *index == mount).map(|(_, source)| source)
    }

    /// Returns the mounts below `path`, each with its path relative to `path`.
    pub(super) fn mounts_below<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a Path, &'a Mounted)> {
        let built_in = below(&BUILT_IN, path).filter(move |(mount, _)| !self.mounts.contains_key(mount));
        let all = below(&self.mounts, path).chain(built_in);
        all.filter_map(move |(mount, mounted)| Some((mount.strip_prefix(path).ok()?, mounted)))
    }

    /// Returns whether `path` is a proper ancestor of a mount point.
    pub(super) fn has_mounts_below(&self, path: &Path) -> bool {
        self.mounts_below(path).next().is_some()
    }

    /// Returns the path and the index of the innermost mounted directory that contains `path`.
    pub(super) fn innermost_directory<'a>(&self, path: &'a Path) -> (&'a Path, usize) {
        let directory = |ancestor| match self.mounts.get::<Path>(ancestor) {
            Some(Mounted::Directory(index)) => Some((ancestor, *index)),
            _ => None,
        };
        path.ancestors().find_map(directory).unwrap_or((Path::new(""), 0))
    }

    /// Returns the deferred file of which `file` is the copy in memory.
    pub(super) fn deferred(&self, file: &Arc<File>) -> Option<&Arc<DeferredFile>> {
        self.mounts.values().find_map(|mounted| match mounted {
            Mounted::Deferred { file: deferred, .. } if deferred.is_in_memory(file) => Some(deferred),
            _ => None,
        })
    }

    /// Returns the view of the main process, from which other processes get their handles without using a volume.
    pub(super) fn first_view(&self) -> MutexGuard<'_, Weak<View>> {
        self.first_view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the paths of the image that the container has removed.
    pub(super) fn hidden(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.hidden.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the entries below `path`, which follow it in the table's order.
fn below<'a>(table: &'a MountTable, path: &'a Path) -> impl Iterator<Item = &'a (PathBuf, Mounted)> {
    let entries = table.as_slice();
    let first = entries.partition_point(|(mount, _)| mount.as_path() <= path);
    entries[first..].iter().take_while(move |(mount, _)| mount.starts_with(path))
}

/// Opens a mount at `path` that is not a directory.
fn open_file(path: &Path, mount: &Mount, root: &Root, threads: &FileThreads) -> Result<Leaf, RootError> {
    let failed = |source| RootError::Mount { host: mount.host.clone(), guest: mount.guest.clone(), source };
    let file = open_path(&mount.host).map_err(failed)?;
    if path.as_os_str().is_empty() {
        return Err(failed(io::ErrorKind::NotADirectory.into()));
    }
    let metadata = file.metadata().map_err(failed)?;
    if !metadata.is_file() {
        return Err(RootError::Special { host: mount.host.clone(), guest: mount.guest.clone() });
    }

    root.track(&file, &mount.host).map_err(failed)?;
    Ok(Leaf::File { file, read_only: mount.read_only, share: threads.share_for_volume(metadata.dev(), metadata.ino()) })
}

fn open_path(path: &Path) -> io::Result<Arc<File>> {
    Ok(Arc::new(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into()))
}

/// Returns the devices and streams that every container has, unless it mounts something else at the same path.
fn built_in() -> impl Iterator<Item = (String, Leaf)> {
    let devices = DEVICES.map(|(name, host)| (format!("dev/{name}"), Leaf::Device(host)));
    let own = [("stdin", Stream::Stdin), ("stdout", Stream::Stdout), ("stderr", Stream::Stderr)];
    let own = own.into_iter().enumerate().flat_map(|(fd, (name, stream))| {
        [format!("dev/{name}"), format!("dev/fd/{fd}"), format!("proc/self/fd/{fd}")].map(|path| (path, stream))
    });
    let own = own.chain([("proc/self/signals".into(), Stream::Signals)]);
    let main = [("proc/1/fd/1".into(), Stream::MainStdout), ("proc/1/fd/2".into(), Stream::MainStderr)];
    devices.into_iter().chain(own.chain(main).map(|(path, stream)| (path, Leaf::Stream(stream))))
}
