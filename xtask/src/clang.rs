//! Finds a C compiler for WASI preview 1.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::Result;

use crate::missing::Missing;
use crate::packages::Manager;
use crate::run::{output, target_dir, which};

/// The name of the target in older and in newer versions of clang and wasi-libc.
const TARGETS: [&str; 2] = ["wasm32-wasi", "wasm32-wasip1"];

/// A program that needs the headers, the C library, the compiler's runtime library and the linker.
const PROBE: &str = "#include <stdio.h>\nint main(void) { return puts(\"\"); }\n";

/// A C compiler that produces core modules for WASI preview 1.
pub(crate) struct Clang {
    pub(crate) program: PathBuf,
    pub(crate) target: &'static str,
}

impl Clang {
    /// Finds a compiler that can link a program: the wasi-sdk in `WASI_SDK_PATH`, or else any clang on the `PATH`.
    pub(crate) fn find() -> Option<Self> {
        let programs = match env::var_os("WASI_SDK_PATH") {
            Some(sdk) => vec![PathBuf::from(sdk).join("bin/clang")],
            None => on_path(),
        };
        let candidates = |program: &PathBuf| TARGETS.map(|target| Self { program: program.clone(), target });
        programs.iter().flat_map(candidates).find(|clang| clang.probe().is_ok())
    }

    /// Like [`find`](Self::find), but returns [`Missing`] if there is none.
    pub(crate) fn require() -> Result<Self> {
        Self::find().ok_or_else(|| {
            let remedy = match (env::var_os("WASI_SDK_PATH"), Manager::current()) {
                (Some(_), _) => "set WASI_SDK_PATH to the directory of a complete wasi-sdk, or unset it",
                (None, Manager::Apt) => "install the packages that `cargo xtask setup` lists, or set WASI_SDK_PATH",
                (None, _) => "unpack a wasi-sdk and set WASI_SDK_PATH to its directory",
            };
            Missing::error(format!("no clang can link a program for WASI; {remedy}"))
        })
    }

    fn probe(&self) -> Result<()> {
        // The background build of the images may probe at the same time.
        let dir = target_dir().join(format!("clang-probe-{}", std::process::id()));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("probe.c"), PROBE)?;

        let linked =
            output(self.command().args(["-Werror", "-o"]).arg(dir.join("probe.wasm")).arg(dir.join("probe.c")));
        fs::remove_dir_all(&dir)?;
        linked.map(drop)
    }

    /// Returns the `llvm-ar` next to the compiler, or else the system's `ar`, which suffices because rustc repacks the
    /// archive.
    pub(crate) fn archiver(&self) -> PathBuf {
        Some(self.program.with_file_name("llvm-ar")).filter(|program| program.is_file()).unwrap_or_else(|| "ar".into())
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(format!("--target={}", self.target));
        command
    }
}

/// Returns the compilers on the `PATH`, in the order of preference.
fn on_path() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let entries = env::split_paths(&path).flat_map(|dir| dir.read_dir().into_iter().flatten().flatten());
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    compiler_names(names).iter().filter_map(|name| which(name)).collect()
}

/// Returns `clang`, and then each `clang-N` among the names, newest first.
fn compiler_names(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut versions: Vec<u32> = names.filter_map(|name| name.strip_prefix("clang-")?.parse().ok()).collect();
    versions.sort_unstable_by_key(|version| Reverse(*version));
    versions.dedup();
    std::iter::once("clang".into()).chain(versions.iter().map(|version| format!("clang-{version}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_version_is_a_candidate() {
        let names = ["clang-9", "clang-format", "clang-19", "clang++-19", "clang-19", "gcc-12"].map(String::from);
        assert_eq!(compiler_names(names.into_iter()), ["clang", "clang-19", "clang-9"]);
    }
}
