//! The file system of a container.
//!
//! WASI has only preopened directories. This module adds the rest of a mount namespace: a writable layer over the
//! image, nested mounts, single files, devices and the standard streams. It wraps every call that takes a path.
//!
//! A directory descriptor is either *routed* or *plain*. It is routed if the host's directory is not the whole truth:
//! mounts lie below it, or the image contributes entries to it. A path below a routed descriptor is resolved by
//! [`walk`], which yields a host directory and one name. A path below a plain descriptor is passed on unchanged. In
//! both cases wasmtime-wasi performs the operation, and confines it to the directory that it receives.

mod components;
mod copy_up;
mod guessed;
mod host_mount;
mod listing;
mod modules;
mod namespace;
mod operations;
mod overlay;
#[cfg(feature = "wasi-p3")]
pub(crate) mod p3;
mod script;
mod statfs;
mod streams;
mod walk;

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemView as _};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p2::bindings::filesystem::preopens::Host as _;

pub(crate) use self::components::add_to_components;
pub(crate) use self::modules::{add_to_modules, enter};
pub(crate) use self::namespace::Namespace;
use self::streams::Stream;
pub(crate) use self::streams::Streams;
use self::walk::{Origin, Route, View};
use crate::mount::Mount;
use crate::working_dir::{Lookup, Support};

/// Number of the first preopened directory in preview 1.
const FIRST_PREOPEN: u32 = 3;

/// The file system state of one instance.
pub(crate) struct Files {
    view: Arc<View>,
    /// The routed directories that are open, by address. The weak reference keeps the address from being reused.
    routes: BTreeMap<usize, (Weak<File>, Route)>,
    /// The preview 1 descriptors of directories and streams. The complete table is private to wasmtime-wasi.
    descriptors: BTreeMap<u32, Opened>,
    /// The remaining entries of each open listing of a routed directory, by handle.
    listings: HashMap<u32, std::vec::IntoIter<listing::Listed>>,
    streams: Streams,
}

/// The object behind a preview 1 descriptor that is not an ordinary file.
#[derive(Clone)]
enum Opened {
    Dir(Dir),
    Stream(Stream),
}

impl Files {
    /// Creates the state of an instance. `wasi` must have the directories of [`Namespace::preopens`].
    pub(crate) fn new(
        namespace: Arc<Namespace>,
        support: Support,
        wasi: &mut WasiP1Ctx,
        streams: Streams,
    ) -> wasmtime::Result<Self> {
        let mut filesystem = wasi.filesystem();
        let mut dirs = Vec::new();
        for (handle, _) in filesystem.get_directories()? {
            if let Descriptor::Dir(dir) = filesystem.table.delete(handle)? {
                dirs.push(dir);
            }
        }
        let routes = dirs.iter().enumerate();
        let routes = routes.filter_map(|(n, dir)| Some((Arc::downgrade(&dir.dir), route(&namespace, n, support)?)));
        Ok(Self {
            routes: routes.map(|entry| (entry.0.as_ptr().addr(), entry)).collect(),
            descriptors: (FIRST_PREOPEN..).zip(dirs.iter().cloned().map(Opened::Dir)).collect(),
            view: Arc::new(View { namespace, dirs }),
            listings: HashMap::new(),
            streams,
        })
    }

    /// Returns the route of a directory, or `None` if it is plain.
    fn route(&self, dir: &Dir) -> Option<Route> {
        self.routes.get(&Arc::as_ptr(&dir.dir).addr()).map(|(_, route)| route.clone())
    }

    /// Announces a change below a plain directory. It may be in the root, unless it is the preopen of a volume.
    fn begin_plain_change(&self, dir: &Dir) -> rustix::io::Result<()> {
        let is_volume = self.view.dirs.iter().skip(1).any(|preopen| Arc::ptr_eq(&preopen.dir, &dir.dir));
        if is_volume { Ok(()) } else { self.view.namespace.root_use.begin_change() }
    }

    /// Records that a directory is routed, and from time to time forgets those that have been closed.
    fn add_route(&mut self, dir: &Dir, route: Route) {
        if self.routes.len().is_power_of_two() {
            self.routes.retain(|_, (known, _)| known.strong_count() > 0);
        }
        self.routes.insert(Arc::as_ptr(&dir.dir).addr(), (Arc::downgrade(&dir.dir), route));
    }
}

/// Returns the route of the preopened directory with this index, or `None` if it is plain.
fn route(namespace: &Namespace, index: usize, support: Support) -> Option<Route> {
    let unconfined = |start: &PathBuf, origin| Route { start: start.clone(), floor: PathBuf::new(), origin };
    let working_dir = &namespace.working_dir;
    let Some((path, _)) = namespace.directories.get(index) else {
        return Some(unconfined(working_dir, Origin::Directory));
    };
    match support {
        Support::FirstPreopen if index == 0 => Some(unconfined(working_dir, Origin::WorkingDir)),
        Support::Released(Lookup::FirstPreopen) if index == 0 => {
            // In release 1, descriptor 3 was the first volume. Only a working directory in a volume replaces it.
            let volume = namespace.directories.get(1).filter(|(_, mount)| mount.guest != Mount::SERVICE_ACCOUNT_DIR);
            let volume = volume.filter(|_| namespace.innermost_directory(working_dir).1 == 0);
            Some(unconfined(volume.map_or(working_dir, |(path, _)| path), Origin::WorkingDir))
        }
        Support::Missing if index == 0 => Some(unconfined(path, Origin::RootOrWorkingDir)),
        // A relative path may leave the volume that contains the working directory. WASI confines all others.
        _ if working_dir.starts_with(path) => Some(unconfined(path, Origin::Directory)),
        _ => namespace.has_mounts_below(path).then(|| Route::confined(path.clone())),
    }
}
