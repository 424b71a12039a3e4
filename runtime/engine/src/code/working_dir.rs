//! The working directory of a guest.
//!
//! WASI has none, and each language runtime resolves relative paths in its own way. The compiler
//! [patches wasi-libc](husk_compiler::working_dir), and marks each module with the result.

use std::path::Path;

use husk_compiler::working_dir::{NAME_LENGTH, PATCHED, UNPATCHED, USES_PWD};
use wasmtime::Module;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;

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
    /// Release 1 has compiled the program. Its paths keep the meaning that they had in that release.
    Released(Lookup),
}

/// The way in which a program finds the preopened directory for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The program uses no paths.
    Unused,
    /// The program uses descriptor 3 without reading its name.
    FirstPreopen,
    /// The program compares the path with the names of the preopens.
    ByName,
}

impl Support {
    pub(crate) fn from_module(module: &Module) -> Self {
        let imports = |prefix: &str| module.imports().any(|import| import.name().starts_with(prefix));
        let lookup = match () {
            () if !imports("path_") && !imports("fd_readdir") => Lookup::Unused,
            () if !imports("fd_prestat_dir_name") => Lookup::FirstPreopen,
            () => Lookup::ByName,
        };
        Self::from_marker(|name| module.get_export(name).is_some(), lookup)
    }

    pub(crate) fn from_component(component: &Component, engine: &wasmtime::Engine) -> Self {
        let uses_paths = component.component_type().imports(engine).any(|(name, import)| match import.ty {
            ComponentItem::ComponentInstance(instance) if name.starts_with("wasi:filesystem/types") => {
                instance.exports(engine).any(|(function, _)| function.ends_with("-at"))
            }
            _ => false,
        });
        let lookup = if uses_paths { Lookup::ByName } else { Lookup::Unused };
        Self::from_marker(|name| component.get_export_index(None, name).is_some(), lookup)
    }

    fn from_marker(exports: impl Fn(&str) -> bool, lookup: Lookup) -> Self {
        match lookup {
            _ if exports(PATCHED) => Self::Patched,
            _ if exports(USES_PWD) => Self::Pwd,
            _ if !exports(UNPATCHED) => Self::Released(lookup),
            Lookup::Unused => Self::Unneeded,
            Lookup::FirstPreopen => Self::FirstPreopen,
            Lookup::ByName => Self::Missing,
        }
    }

    /// Returns a warning if a program with this support cannot fully use its working directory.
    pub(crate) fn warning(self, directory: &str) -> Option<String> {
        match self.for_directory(Some(directory)) {
            Self::Missing => Some(format!(
                "workingDir {directory}: this program resolves relative paths against /, so only paths whose first \
                 name does not exist in / go to the working directory, where they cannot remove older files; use \
                 absolute paths, or build the program with wasi-libc and without wasm-opt"
            )),
            Self::Released(Lookup::ByName) => Some(format!(
                "workingDir {directory}: release 1 of husk compiled this program, so its relative paths may start at \
                 /; use absolute paths, or rebuild the bundle with this version of husk"
            )),
            _ => None,
        }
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
