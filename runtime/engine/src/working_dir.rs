//! The working directory of a guest.
//!
//! WASI has none, and each language runtime resolves relative paths in its own way. wasi-libc (Rust, C, Python) starts
//! in `/` and gives the host no way to tell a relative path from an absolute one, so it is patched at compilation. The
//! patch reads the directory from an extra preopen, which keeps the compiled code independent of the container.

#[cfg(feature = "compile")]
mod analysis;
#[cfg(feature = "compile")]
mod functions;
#[cfg(feature = "compile")]
pub(crate) mod patch;

use std::path::Path;

use wasmtime::Module;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;

/// Name of the export that marks a patched module or component.
const PATCHED: &str = "husk-reads-working-directory";
/// Name of the export that marks a module that Go has built.
const USES_PWD: &str = "husk-uses-pwd";
/// Length of the name of the extra preopen, by which the patch recognizes it.
const NAME_LENGTH: usize = 1024;

/// The way in which a program learns its working directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// The program uses no paths.
    Unneeded,
    /// The program's wasi-libc has been patched.
    Patched,
    /// The program reads `PWD`, as Go does.
    Pwd,
    /// The program takes descriptor 3 for its working directory without reading its name, as Zig does.
    FirstPreopen,
    /// The program resolves relative paths against `/`.
    Missing,
}

impl Support {
    pub(crate) fn from_module(module: &Module) -> Self {
        let imports = |prefix: &str| module.imports().any(|import| import.name().starts_with(prefix));
        match () {
            () if module.get_export(PATCHED).is_some() => Self::Patched,
            () if module.get_export(USES_PWD).is_some() => Self::Pwd,
            () if !imports("path_") && !imports("fd_readdir") => Self::Unneeded,
            () if !imports("fd_prestat_dir_name") => Self::FirstPreopen,
            () => Self::Missing,
        }
    }

    pub(crate) fn from_component(component: &Component, engine: &wasmtime::Engine) -> Self {
        if component.get_export_index(None, PATCHED).is_some() {
            return Self::Patched;
        }
        let uses_paths = component.component_type().imports(engine).any(|(name, import)| match import.ty {
            ComponentItem::ComponentInstance(instance) if name.starts_with("wasi:filesystem/types") => {
                instance.exports(engine).any(|(function, _)| function.ends_with("-at"))
            }
            _ => false,
        });
        if uses_paths { Self::Missing } else { Self::Unneeded }
    }

    /// Returns the support for a particular directory, which may be too long for the patch.
    pub(crate) fn for_directory(self, directory: Option<&str>) -> Self {
        let is_too_long = directory.is_some_and(|directory| directory.len() >= NAME_LENGTH - 1);
        if self == Self::Patched && is_too_long { Self::Missing } else { self }
    }
}

/// Returns the name of the extra preopen: the absolute path of the directory, padded with slashes.
pub(crate) fn preopen_name(relative: &Path) -> String {
    let path = format!("/{}", relative.display());
    let padding = "/".repeat(NAME_LENGTH.saturating_sub(path.len()));
    path + &padding
}

/// Returns the warning for a program whose support is [`Support::Missing`].
pub(crate) fn warning(directory: &str) -> String {
    format!(
        "workingDir {directory}: this program resolves relative paths against /, so only paths whose first name does \
         not exist in / go to the working directory; use absolute paths, or rebuild the program without wasm-opt and \
         any bundle with this version of husk"
    )
}
