//! Creates a project with `husk new`, and builds it with the printed commands.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_test_support::husk::command;

/// Name of every project, and so of its pod and its container.
pub(crate) const NAME: &str = "my-gateway";

/// Returns the directory of a built project.
///
/// The project is kept until its template changes. A rerun in a network namespace could not download its libraries,
/// and each new Python component would have to be compiled again.
pub(crate) fn build(template: &str) -> PathBuf {
    let templates = Path::new(env!("CARGO_TARGET_TMPDIR")).join("templates");
    fs::create_dir_all(&templates).expect("a directory");
    let lock = File::create(templates.join("lock")).expect("a file");
    lock.lock().expect("locked");

    let fresh = tempfile::tempdir().expect("a directory");
    let new = |directory: &Path| succeed(command().current_dir(directory).args(["new", "--template", template, NAME]));
    let fingerprint = new(fresh.path()) + &shell("find . -type f | sort | xargs cksum", fresh.path());

    let parent = templates.join(template);
    let stamp = parent.join("built-from");
    if fs::read_to_string(&stamp).ok().as_ref() != Some(&fingerprint) {
        if parent.exists() {
            fs::remove_dir_all(&parent).expect("removed");
        }
        fs::create_dir(&parent).expect("a directory");

        // The target is already installed, and the tests run the pod themselves.
        let instructions = new(&parent);
        let commands = instructions.lines().filter_map(|line| line.strip_prefix("  "));
        let script: Vec<_> =
            commands.filter(|line| !line.starts_with("rustup ") && !line.starts_with("husk ")).collect();
        shell(&script.join("\n"), &parent);
        fs::write(stamp, fingerprint).expect("written");
    }
    parent.join(NAME)
}

/// Runs a script that must succeed, and returns its standard output.
pub(crate) fn shell(script: &str, directory: &Path) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(directory);

    // These would replace the flags in the project's Cargo configuration.
    shell.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    // Cargo's intermediate files outlast the project.
    succeed(shell.env("CARGO_BUILD_BUILD_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).join("templates/cargo")))
}

#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{command:?}: {stdout}\n{}", String::from_utf8_lossy(&output.stderr));
    stdout.into_owned()
}
