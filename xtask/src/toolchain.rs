//! Selects the standard library for a target.
//!
//! Rustup's is used if it has the target, and otherwise one that `sysroot` has built. The lookup has no side effects and
//! takes a few milliseconds.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::run::{cargo, output, sysroot_in_use};
use crate::sysroot;

/// Target for guests that are WASI components.
pub const WASIP2: &str = "wasm32-wasip2";
/// Target for guests that are core modules.
pub const WASIP1: &str = "wasm32-wasip1";
/// Target for microcontroller guests, which have only `core` and `alloc`.
pub(crate) const BARE_WASM: &str = "wasm32v1-none";

/// A source of Wasm targets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    Rustup,
    /// A local build of the standard library. For WASI, it links Debian's C library.
    Debian,
}

impl Source {
    /// Returns the sources to try, in order.
    pub(crate) fn allowed() -> Result<&'static [Self]> {
        match env::var("HUSK_TOOLCHAIN").as_deref() {
            Err(_) | Ok("") => Ok(&[Self::Rustup, Self::Debian]),
            Ok("rustup") => Ok(&[Self::Rustup]),
            Ok("debian") => Ok(&[Self::Debian]),
            Ok(other) => bail!("HUSK_TOOLCHAIN is {other:?}; it can be rustup or debian, or be left unset"),
        }
    }
}

/// A toolchain that can compile for a target.
pub(crate) enum Toolchain {
    /// The active compiler supports the target.
    InUse,
    /// The active compiler, with a locally built standard library.
    Built { sysroot: PathBuf },
}

impl Toolchain {
    /// Finds an installed toolchain for a target.
    pub(crate) fn find(target: &str) -> Result<Option<Self>> {
        for source in Source::allowed()? {
            let found = match source {
                Source::Rustup => has_target(&sysroot_in_use()?, target).then_some(Self::InUse),
                Source::Debian => {
                    let sysroot = sysroot::path()?;
                    has_target(&sysroot, target).then_some(Self::Built { sysroot })
                }
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Like [`find`](Self::find), but fails if there is none.
    pub(crate) fn require(target: &str) -> Result<Self> {
        match Self::find(target)? {
            Some(toolchain) => Ok(toolchain),
            None => bail!("no compiler for {target}; `cargo xtask setup` installs one"),
        }
    }

    /// Returns a cargo command that can build with `--target TARGET`.
    pub(crate) fn cargo(&self, target: &str) -> Command {
        let mut command = cargo();
        if let Some((variable, flags)) = self.variable(target) {
            command.env(variable, flags).env_remove("RUSTFLAGS");
        }
        command
    }

    /// Returns the environment variable with which Cargo finds a locally built standard library, and its value.
    fn variable(&self, target: &str) -> Option<(String, OsString)> {
        let Self::Built { sysroot } = self else { return None };
        let mut flags = OsString::from("--sysroot=");
        flags.push(sysroot);

        // The flags apply only to the target, so build scripts keep the compiler's own library.
        Some((format!("CARGO_TARGET_{}_RUSTFLAGS", target.to_uppercase().replace('-', "_")), flags))
    }

    /// Returns a human-readable description of the toolchain.
    pub(crate) fn origin(&self) -> String {
        match self {
            Self::InUse => "the active Rust toolchain".to_owned(),
            Self::Built { sysroot } => format!("the standard library in {}", sysroot.display()),
        }
    }
}

/// Returns the variable that the tests of the microcontrollers' template need, which run Cargo as its users do.
pub(crate) fn variable_for_tests() -> Result<Option<(String, OsString)>> {
    Ok(Toolchain::find(BARE_WASM)?.and_then(|toolchain| toolchain.variable(BARE_WASM)))
}

/// Returns the path of the active toolchain's `rust-lld`.
pub(crate) fn rust_lld() -> Result<PathBuf> {
    Ok(Path::new(&output(Command::new("rustc").args(["--print", "target-libdir"]))?).join("../bin/rust-lld"))
}

/// Returns whether the sysroot has a standard library for the target.
fn has_target(sysroot: &Path, target: &str) -> bool {
    let libraries = sysroot.join("lib/rustlib").join(target).join("lib");
    let Ok(entries) = libraries.read_dir() else { return false };
    entries.flatten().any(|entry| {
        let name = entry.file_name();
        name.to_string_lossy().starts_with("libcore-")
    })
}
