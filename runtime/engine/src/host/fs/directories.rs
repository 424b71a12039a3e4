//! Opens the mounted directories of a container, so that an instance can be created without a file system call.

use std::path::PathBuf;
use std::sync::Arc;

use husk_util::internal::SmallMap;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::filesystem::preopens::Host as _;
use wasmtime_wasi::{FsPerms, WasiCtxBuilder};

use super::namespace::Namespace;
use super::positions::Preopen;
use super::preopens::Layout;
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
    pub(crate) fn open(namespace: Arc<Namespace>, layout: Layout) -> Result<Self, MountError> {
        assert_file_thread();

        let preopens = namespace.preopens(layout);
        let mut builder = WasiCtxBuilder::new();
        for Preopen { mount, .. } in &preopens {
            let permissions = if mount.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
            builder
                .preopened_dir(&mount.host, &mount.guest, permissions)
                .map_err(|error| MountError::new(mount, error))?;
        }
        let mut wasi = std::mem::take(builder.build().filesystem());
        let dirs = handles(&mut wasi).map_err(|error| MountError::new(&preopens[0].mount, error))?;

        let mut mounted = SmallMap::default();
        for (dir, Preopen { index, mount, .. }) in dirs.iter().zip(&preopens) {
            if namespace.deferred_dir(*index).is_none() {
                namespace.root.track(&dir.dir, &mount.host).map_err(|error| MountError::new(mount, error.into()))?;
            }
            mounted.get_or_insert_with(*index, || dir.clone());
        }

        let view = Arc::new(View::new(namespace, mounted.values().cloned().collect()));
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
