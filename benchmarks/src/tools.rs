//! The other runtimes that benchmarks compare Husk with.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::json;
pub(super) use xtask::setup::wasmtime::{installed_wasmtime, wasmtime};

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
