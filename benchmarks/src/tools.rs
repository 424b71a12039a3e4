//! The other runtimes that benchmarks compare Husk with.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;
use xtask::run::{cargo, run, target_dir, which};

/// The features of the wasmtime CLI that the benchmarks use. The others would only lengthen its build.
const WASMTIME_FEATURES: &str =
    "run,serve,cache,cranelift,component-model-async,parallel-compilation,pooling-allocator";

/// Returns the wasmtime CLI from the `PATH`, or else installs the major version that Husk uses from crates.io.
pub(super) fn wasmtime() -> Result<PathBuf> {
    if installed_wasmtime().is_none() {
        let mut install = cargo();
        install.args(["install", "wasmtime-cli", "--version", "^48", "--locked", "--root"]).arg(tools_dir());
        run(install.args(["--no-default-features", "--features", WASMTIME_FEATURES]))?;
    }
    installed_wasmtime().context("`cargo install` has not installed wasmtime")
}

/// Returns the wasmtime CLI from the `PATH` or from an earlier run.
pub(super) fn installed_wasmtime() -> Option<PathBuf> {
    which("wasmtime").or_else(|| Some(tools_dir().join("bin").join("wasmtime")).filter(|program| program.is_file()))
}

fn tools_dir() -> PathBuf {
    target_dir().join("bench").join("tools")
}

/// Creates an OCI runtime bundle that bind-mounts the host's system directories and runs one of its commands.
pub(super) fn oci_bundle(dir: &Path, command: &[&str]) -> Result<PathBuf> {
    let bundle = dir.join("bundle");
    fs::create_dir_all(bundle.join("root"))?;
    let directories = ["/bin", "/lib", "/lib64", "/usr"].into_iter().filter(|path| Path::new(path).exists());
    let mounts: Vec<_> = directories
        .map(|path| json!({"destination": path, "source": path, "options": ["rbind", "ro"]}))
        .chain([json!({"destination": "/proc", "type": "proc", "source": "proc"})])
        // Containers that start at the same time must not create their devices in the shared root.
        .chain([json!({"destination": "/dev", "type": "tmpfs", "source": "tmpfs"})])
        .collect();
    let config = json!({
        "ociVersion": "1.0.0",
        "root": {"path": "root"},
        "mounts": mounts,
        "process": {"terminal": false, "cwd": "/", "user": {"uid": 0, "gid": 0}, "env": ["PATH=/bin:/usr/bin"], "args": command},
        "linux": {"namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "ipc"}, {"type": "uts"}]},
    });
    fs::write(bundle.join("config.json"), config.to_string())?;
    Ok(bundle)
}
