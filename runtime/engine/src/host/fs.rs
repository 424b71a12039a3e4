//! The file system of a container.
//!
//! WASI has only preopened directories. This module adds the rest of a mount namespace: a writable layer over the
//! image, nested mounts, single files, devices and the standard streams. It wraps every call that takes a path.
//!
//! Every directory descriptor has a [`route`]. A path below it goes through three steps:
//!
//! 1. [`walk`] resolves it in the container's own view. This is the boundary of the sandbox.
//! 2. [`overlay`] checks it for the operation's [`intent`], and yields a directory of the host and one name.
//! 3. [`operations`], [`open`] or [`permissions`] makes a system call on that name, which follows no symlink.
//!
//! wasmtime-wasi performs only the calls on open descriptors. All calls run on the pod's [`FileThreads`], each in the
//! share that [`shares`] selects.

mod closing;
mod components;
mod copy_up;
mod creation;
mod credentials;
mod deferred;
mod directories;
mod dot_locks;
mod entry;
mod fifo;
mod file_streams;
mod guessed;
mod intent;
mod listing;
mod metadata;
mod modules;
mod names;
mod namespace;
mod open;
mod operations;
mod overlay;
#[cfg(feature = "wasi-p3-runtime")]
pub(crate) mod p3;
mod permissions;
mod positions;
pub(crate) mod preopens;
pub(crate) mod quota;
mod root;
mod route;
mod script;
mod shares;
mod state;
mod statfs;
mod streams;
mod walk;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use husk_util::SmallMap;
use wasmtime_wasi::filesystem::{Dir, WasiFilesystemView as _};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{ErrorCode, PathFlags};

pub(crate) use husk_compiler::preopens::FIRST_PREOPEN;

pub(crate) use self::closing::wait_until_closed;
pub(crate) use self::components::add_to_components;
use self::creation::Creation;
pub(crate) use self::credentials::Credentials;
pub use self::deferred::{DEFERRED_DIR, DeferredFile, MemoryDir};
pub(crate) use self::directories::{Directories, MountError};
use self::intent::At;
pub(crate) use self::modules::add_to_modules;
pub(crate) use self::namespace::{Namespace, NamespaceConfig};
pub(crate) use self::root::{Places, Root, TemplateUsers};
use self::route::Route;
pub(crate) use self::shares::Effect;
pub(crate) use self::state::{FsState, FsView, WithGuest};
use self::streams::Stream;
pub(crate) use self::streams::Streams;
use self::walk::View;
use crate::limits::file_threads::FileThreads;

/// The file system state of one instance.
pub(crate) struct Files {
    view: Arc<View>,
    /// The pod's threads, with the credentials of the container's user and the share of its root.
    threads: FileThreads,
    open: Vec<closing::OpenFile>,
    /// The routes of the open directories, by address. The weak reference keeps the address from being reused.
    routes: SmallMap<usize, (Weak<File>, Route)>,
    /// The preview 1 descriptors that have a path. The complete table is private to wasmtime-wasi.
    descriptors: BTreeMap<u32, Opened>,
    /// The entry that a component has last received from a listing.
    last_listed: Option<components::LastListed>,
    /// The listings that preview 1 descriptors have started.
    snapshots: BTreeMap<u32, modules::Snapshot>,
    streams: Streams,
    /// The umask, if the instance has set one.
    umask: Option<u32>,
    /// Must be the last field, because the locks are kept while the other fields refer to `threads`.
    dot_locks: dot_locks::DotLocks,
}

/// The object behind a preview 1 descriptor.
#[derive(Clone)]
enum Opened {
    File(Arc<File>),
    Dir(Dir),
    Stream(Stream),
}

impl Files {
    /// Creates the state of an instance, and adds the directories to `wasi`.
    pub(crate) fn new(directories: &Directories, threads: FileThreads, wasi: &mut WasiP1Ctx, streams: Streams) -> Self {
        let Directories { preopens, dirs, view, .. } = directories;
        wasi.filesystem().ctx.clone_from(&directories.wasi);

        let mut routes = SmallMap::default();
        for (dir, preopen) in dirs.iter().zip(preopens) {
            routes.insert(Arc::as_ptr(&dir.dir).addr(), (Arc::downgrade(&dir.dir), preopen.route.clone()));
        }

        Self {
            routes,
            descriptors: (FIRST_PREOPEN..).zip(dirs.iter().cloned().map(Opened::Dir)).collect(),
            view: view.clone(),
            threads,
            open: Vec::new(),
            snapshots: BTreeMap::new(),
            last_listed: None,
            umask: None,
            streams,
            dot_locks: dot_locks::DotLocks::default(),
        }
    }

    fn route(&self, dir: &Dir) -> Result<Route, ErrorCode> {
        self.routes.get(&Arc::as_ptr(&dir.dir).addr()).map(|(_, route)| route.clone()).ok_or(ErrorCode::BadDescriptor)
    }

    /// Combines the arguments that specify a path.
    fn at(&self, dir: Dir, lookup: PathFlags, path: OsString) -> FsResult<At> {
        Ok(At { route: self.route(&dir)?, dir: dir.dir, path, lookup })
    }

    fn creation(&self) -> Creation {
        Creation { umask: self.umask, credentials: self.view.namespace.credentials.clone() }
    }

    /// Records the route of a directory, and from time to time forgets those that have been closed.
    fn add_route(&mut self, dir: &Dir, route: Route) {
        if self.routes.len().is_power_of_two() {
            self.routes.retain(|_, (known, _)| known.strong_count() > 0);
        }
        self.routes.insert(Arc::as_ptr(&dir.dir).addr(), (Arc::downgrade(&dir.dir), route));
    }
}

/// Runs a preview 1 function of wasmtime-wasi, with the result of [`Files::threads_for`].
pub(crate) async fn forward<T: Send>(
    threads: Option<FileThreads>,
    call: Pin<&mut (dyn Future<Output = T> + Send)>,
) -> T {
    match threads {
        Some(threads) => threads.forward(call).await,
        None => call.await,
    }
}
