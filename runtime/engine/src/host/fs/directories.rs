//! Opens the mounted directories of a container, so that an instance can be created without a file system call.

use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use husk_util::SmallMap;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::filesystem::preopens::Host as _;
use wasmtime_wasi::{FsPerms, WasiCtxBuilder};

use super::namespace::Namespace;
use super::positions::Preopen;
use super::preopens::Layout;
use super::root::redirect;
use super::walk::View;
use crate::limits::file_threads::assert_file_thread;
use crate::spec::mount::Mount;

/// Error returned when a directory cannot be mounted.
#[derive(Debug, thiserror::Error)]
#[error("mount {guest}: {}: {source}", host.display())]
pub(crate) struct MountError {
    guest: String,
    host: PathBuf,
    pub(crate) source: wasmtime::Error,
}

impl MountError {
    fn new(mount: &Mount, source: wasmtime::Error) -> Self {
        Self { guest: mount.guest.clone(), host: mount.host.clone(), source }
    }
}

/// The preopened directories of an instance, or of all instances of a server.
pub(crate) struct Directories {
    pub(super) preopens: Vec<Preopen>,
    /// The handle of each of `preopens`.
    pub(super) dirs: Vec<Dir>,
    pub(super) wasi: WasiFilesystemCtx,
    pub(super) view: Arc<View>,
}

impl Directories {
    /// Opens the directories. This blocks, and needs the agent's credentials.
    ///
    /// While the main process runs, the volumes' descriptors are copies of its own, so a hung volume blocks no exec.
    pub(crate) fn open(namespace: Arc<Namespace>, layout: Layout) -> Result<Self, MountError> {
        assert_file_thread();

        let preopens = namespace.preopens(layout);
        let first_view = namespace.first_view().upgrade();
        let original = |index: usize| {
            let is_volume = index != 0 && namespace.deferred_dir(index).is_none();
            first_view.as_ref().filter(|_| is_volume).map(|view| &view.dirs[index].dir)
        };

        let mut builder = WasiCtxBuilder::new();
        for Preopen { index, mount, .. } in &preopens {
            // wasmtime-wasi accepts only paths, so the root stands in for a copy.
            let host = if original(*index).is_some() { &namespace.directories[0].1.host } else { &mount.host };
            let permissions = if mount.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
            builder.preopened_dir(host, &mount.guest, permissions).map_err(|error| MountError::new(mount, error))?;
        }
        let mut wasi = std::mem::take(builder.build().filesystem());
        let dirs = handles(&mut wasi).map_err(|error| MountError::new(&preopens[0].mount, error))?;

        let mut mounted = SmallMap::default();
        for (dir, Preopen { index, mount, .. }) in dirs.iter().zip(&preopens) {
            if let Some(original) = original(*index) {
                redirect(&dir.dir, original.as_fd()).map_err(|error| MountError::new(mount, error.into()))?;
            }
            if namespace.deferred_dir(*index).is_none() {
                namespace.root.track(&dir.dir, &mount.host).map_err(|error| MountError::new(mount, error.into()))?;
            }
            mounted.get_or_insert_with(*index, || dir.clone());
        }

        let view = Arc::new(View::new(namespace, mounted.values().cloned().collect()));
        if first_view.is_none() {
            *view.namespace.first_view() = Arc::downgrade(&view);
        }
        Ok(Self { preopens, dirs, wasi, view })
    }

    /// Returns the directories with another layout, unless that changes their order or their names.
    pub(crate) fn with_layout(self, layout: Layout) -> Option<Self> {
        fn key(preopen: &Preopen) -> (usize, &str) {
            (preopen.index, &preopen.mount.guest)
        }

        let preopens = self.view.namespace.preopens(layout);
        preopens.iter().map(key).eq(self.preopens.iter().map(key)).then_some(Self { preopens, ..self })
    }
}

fn handles(ctx: &mut WasiFilesystemCtx) -> wasmtime::Result<Vec<Dir>> {
    let mut filesystem = WasiFilesystemCtxView { ctx, table: &mut ResourceTable::new() };
    let mut dirs = Vec::new();
    for (handle, _) in filesystem.get_directories()? {
        if let Descriptor::Dir(dir) = filesystem.table.delete(handle)? {
            dirs.push(dir);
        }
    }
    Ok(dirs)
}
