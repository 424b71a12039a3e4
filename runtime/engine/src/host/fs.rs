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
mod dot_locks;
mod guessed;
mod host_mount;
mod listing;
mod modules;
mod namespace;
mod operations;
mod overlay;
#[cfg(feature = "wasi-p3")]
pub(crate) mod p3;
mod positions;
pub(crate) mod preopens;
pub(crate) mod quota;
mod root_use;
mod script;
mod state;
mod statfs;
mod streams;
mod synchronized;
mod walk;

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::sync::{Arc, Weak};

use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemView as _};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p2::bindings::filesystem::preopens::Host as _;

pub(crate) use husk_compiler::preopens::FIRST_PREOPEN;

pub(crate) use self::components::add_to_components;
pub(crate) use self::modules::add_to_modules;
pub(crate) use self::namespace::{Namespace, NamespaceConfig};
pub(crate) use self::positions::Preopen;
pub(crate) use self::root_use::RootUse;
pub(crate) use self::state::{FsState, FsView, WithGuest};
use self::streams::Stream;
pub(crate) use self::streams::Streams;
use self::walk::{Route, View};

/// The file system state of one instance.
pub(crate) struct Files {
    view: Arc<View>,
    /// The routed directories that are open, by address. The weak reference keeps the address from being reused.
    routes: BTreeMap<usize, (Weak<File>, Route)>,
    /// The preview 1 descriptors of directories and streams. The complete table is private to wasmtime-wasi.
    descriptors: BTreeMap<u32, Opened>,
    /// The remaining entries of each open listing of a routed directory, by handle.
    listings: HashMap<u32, std::vec::IntoIter<listing::Listed>>,
    /// The listings that preview 1 descriptors have started.
    snapshots: BTreeMap<u32, modules::Snapshot>,
    streams: Streams,
    /// Must be the last field, because the locks are kept while the other fields refer to directories.
    dot_locks: dot_locks::DotLocks,
}

/// The object behind a preview 1 descriptor that is not an ordinary file.
#[derive(Clone)]
enum Opened {
    Dir(Dir),
    Stream(Stream),
}

impl Files {
    /// Creates the state of an instance. `wasi` must have the directories of `preopens`.
    pub(crate) fn new(
        namespace: Arc<Namespace>,
        preopens: Vec<Preopen>,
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
        let descriptors = (FIRST_PREOPEN..).zip(dirs.iter().cloned().map(Opened::Dir)).collect();

        let mut routes = BTreeMap::new();
        let mut mounted = BTreeMap::new();
        for (dir, Preopen { index, route, .. }) in dirs.into_iter().zip(preopens) {
            routes.extend(route.map(|route| (Arc::as_ptr(&dir.dir).addr(), (Arc::downgrade(&dir.dir), route))));
            mounted.entry(index).or_insert(dir);
        }

        Ok(Self {
            routes,
            descriptors,
            view: Arc::new(View { namespace, dirs: mounted.into_values().collect() }),
            snapshots: BTreeMap::new(),
            listings: HashMap::new(),
            streams,
            dot_locks: dot_locks::DotLocks::default(),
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
