//! Compiles the built-in shell once for all tests. That takes seconds, longer than most tests need otherwise.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use husk_prerequisites::built;
use tempfile::NamedTempFile;

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: shell}, \
    spec: {restartPolicy: Never, containers: [{name: app, image: busybox, command: ['true']}]}}";

/// Returns a file with the native code of the built-in shell.
pub fn compiled_shell() -> PathBuf {
    static CODE: OnceLock<PathBuf> = OnceLock::new();
    CODE.get_or_init(find_or_compile).clone()
}

/// Copies the compiled shell into a code cache, which is created if it is missing.
pub fn seed(cache: &Path) {
    let shell = compiled_shell();
    let destination = cache.join(shell.file_name().expect("a name"));
    if destination.exists() {
        return;
    }

    DirBuilder::new().recursive(true).mode(0o700).create(cache).expect("a directory");
    let file = NamedTempFile::new_in(cache).expect("a file");
    fs::copy(&shell, file.path()).expect("copied");
    file.persist(destination).expect("moved");
}

fn find_or_compile() -> PathBuf {
    let husk = built::binary("husk");
    let toolbox = built::guest("toolbox.wasm");
    let dir = husk.ancestors().nth(2).expect("husk is in TARGET/PROFILE").join("tmp/compiled-shell");
    let cache = dir.join("code");

    // nextest runs each test in its own process.
    fs::create_dir_all(&dir).expect("a directory");
    let lock = File::create(dir.join("lock")).expect("a file");
    lock.lock().expect("locked");

    let version = format!("{:?}", [&husk, &toolbox].map(|file| file.metadata().and_then(|file| file.modified()).ok()));
    if !fs::read_to_string(dir.join("version")).is_ok_and(|stored| stored == version) {
        let _ = fs::remove_dir_all(&cache);
        fs::write(dir.join("pod.yaml"), POD).expect("written");

        let mut run = Command::new(&husk);
        run.arg("run").arg(dir.join("pod.yaml")).env("HUSK_CACHE", &cache).stdin(Stdio::null());
        let output = run.output().expect("husk starts");
        assert!(output.status.success(), "the built-in shell does not run: {output:?}");
        fs::write(dir.join("version"), version).expect("written");
    }

    cache.read_dir().expect("a directory").flatten().next().expect("code").path()
}
