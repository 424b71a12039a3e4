//! The errors of opening and compiling an image.

use std::path::PathBuf;

use super::{ModuleFile, imports};
use husk_compiler::Target;
use husk_util::Shortage;

/// Error returned when an image cannot be opened or compiled. Each message names the file and, where there is one, the
/// remedy.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The path does not exist.
    #[error("{path}: not found; give a .wasm file or a directory with one")]
    NotFound {
        /// The file.
        path: PathBuf,
    },
    /// The path cannot be read.
    #[error("{path}: {source}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The path is not a regular file or a directory.
    #[error("{path}: a {kind}, not a file; give a .wasm file or a directory with one")]
    NotAFile {
        /// The file.
        path: PathBuf,
        /// The actual file type.
        kind: &'static str,
    },
    /// The file exceeds the size limit.
    #[error("{path}: exceeds this node's size limit of {limit} bytes; remove debug information, or split it")]
    TooBig {
        /// The file.
        path: PathBuf,
        /// The limit in bytes.
        limit: u64,
    },
    /// The file is not WebAssembly.
    #[error("{path}: not a Wasm file ({found}); build the program for wasm32-wasip2 or wasm32-wasip1")]
    NotWasm {
        /// The file.
        path: PathBuf,
        /// Description of the actual content.
        found: String,
    },
    /// The text format has a syntax error.
    #[error("{path}: {detail}")]
    Text {
        /// The file.
        path: PathBuf,
        /// The position and description of the error.
        detail: String,
    },
    /// The file is truncated.
    #[error("{path}: truncated: {detail}; copy or build it again")]
    Truncated {
        /// The file.
        path: PathBuf,
        /// Description of where the file ends.
        detail: String,
    },
    /// The module failed validation.
    #[error("{path}: not valid: {detail}")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The validator's message.
        detail: String,
    },
    /// The module uses a WebAssembly proposal that this node does not support.
    #[error("{path}: {detail}")]
    Unsupported {
        /// The file.
        path: PathBuf,
        /// The name of the proposal, and the remedy.
        detail: String,
    },
    /// Compilation exceeded one of the node's limits.
    #[error(
        "{path}: compilation exceeded the limit of {most}; make the module smaller, or raise the agent's husk.compileTimeout or husk.compileMemory"
    )]
    TooCostly {
        /// The file.
        path: PathBuf,
        /// Description of the limit.
        most: String,
    },
    /// The compiler process failed, for a reason not known to be the module's fault.
    #[error("{path}: could not be compiled: {detail}")]
    Compiler {
        /// The file.
        path: PathBuf,
        /// The cause of the failure.
        detail: String,
    },
    /// This build has no compiler, and the image has no precompiled code.
    #[error(
        "{path}: this husk has no compiler and the image has no code for {here}: build a bundle with `husk bundle build --target {here}` and sign it, or install husk-compiler beside husk",
        here = Target::here()
    )]
    NoCode {
        /// The file.
        path: PathBuf,
    },
    /// The image's precompiled code is incompatible with this node.
    #[error(
        "{path}: the precompiled code is incompatible with this node ({detail}); rebuild the bundle with this version of husk and `--target {here}`",
        here = Target::here()
    )]
    OtherCode {
        /// The file.
        path: PathBuf,
        /// Description of the incompatibility.
        detail: String,
    },
    /// The module has an import that this node does not provide.
    #[error(
        "{path}: imports `{import}`, which this node does not provide (it has WASI preview 1, WASI 0.2{http}{p3}, wasi:config, wasi:logging, husk:files, husk:lifecycle and husk:devices); {remedy}",
        remedy = imports::remedy(import),
        http = if cfg!(feature = "network") { " with wasi:http" } else { " without wasi:http" },
        p3 = if cfg!(feature = "wasi-p3-runtime") { ", WASI 0.3" } else { "" }
    )]
    UnknownImport {
        /// The file.
        path: PathBuf,
        /// Interface, or module and field.
        import: String,
    },
    /// The module has an import whose type differs from the one that this node provides.
    #[error("{path}: imports `{import}` with a different type than this node provides: {detail}")]
    WrongImport {
        /// The file.
        path: PathBuf,
        /// Interface, or module and field.
        import: String,
        /// Description of the mismatch.
        detail: String,
    },
    /// The module has no entry point.
    #[error("{path}: has no entry point: {wanted}; build it as a program, not as a library")]
    NoEntry {
        /// The file.
        path: PathBuf,
        /// Description of the missing export.
        wanted: &'static str,
    },
    /// The directory contains no modules.
    #[error("{path}: no Wasm module in this directory; put a .wasm file into it")]
    NoModule {
        /// The directory.
        path: PathBuf,
    },
    /// The directory contains several modules and no `entrypoint` file.
    #[error(
        "{path}: {count} modules and no file `entrypoint` that names the one to start, for example with the line `{example}`"
    )]
    NoEntrypoint {
        /// The directory.
        path: PathBuf,
        /// Number of modules.
        count: usize,
        /// Path of one of the modules.
        example: String,
    },
    /// The entrypoint does not name a module of the image.
    #[error("{path}: names `{entry}`, which is not a Wasm module in this image; give a path relative to the image")]
    BadEntrypoint {
        /// The file.
        path: PathBuf,
        /// The name given as the entrypoint.
        entry: String,
    },
    /// The file was changed after the image was opened.
    #[error("{path}: changed since the image was opened; open it again")]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// The node lacked a resource to run the compiler or to load the code. The next attempt needs no delay.
    #[error("{path}: could not be compiled: {detail}")]
    Shortage {
        /// Path of the module.
        path: PathBuf,
        /// The cause.
        detail: String,
        /// The kind of the shortage.
        shortage: Shortage,
    },
}

impl ImageError {
    pub(crate) fn compiler(module: &ModuleFile, error: &std::io::Error) -> Self {
        Self::not_compiled(module, Shortage::from_error(error), error.to_string())
    }

    pub(crate) fn not_compiled(module: &ModuleFile, shortage: Option<Shortage>, detail: String) -> Self {
        let path = module.path.clone();
        match shortage {
            Some(shortage) => Self::Shortage { path, detail, shortage },
            None => Self::Compiler { path, detail },
        }
    }

    /// Returns the resource whose lack has caused the error, if any.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            Self::Shortage { shortage, .. } => Some(*shortage),
            other => Shortage::from_cause(other),
        }
    }

    /// Returns whether the error concerns compiling the image on this node, rather than a defect in the image.
    pub fn is_compile_error(&self) -> bool {
        use ImageError::{Compiler, NoCode, OtherCode, TooCostly};
        matches!(self, TooCostly { .. } | Compiler { .. } | NoCode { .. } | OtherCode { .. } | Self::Shortage { .. })
    }

    /// Returns whether the module needs a feature or an import that this node lacks, or has no entry point that it can
    /// call.
    pub fn is_unsupported(&self) -> bool {
        matches!(
            self,
            Self::Unsupported { .. } | Self::UnknownImport { .. } | Self::WrongImport { .. } | Self::NoEntry { .. }
        )
    }
}
