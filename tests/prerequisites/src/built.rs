//! Locates the programs and guests that tests start, and builds them if they are missing or out of date.
//!
//! `cargo test` builds neither the guests nor the binaries of other packages. The first test that needs one builds it,
//! and the others wait for a file lock. Finding a current file starts no process.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;
use std::{env, io};

use crate::C_GUESTS;

/// Environment variable that disables the rebuilding of outdated files. `cargo xtask test` sets it, so that an edit
/// during a run does not replace the programs under test.
pub const FROZEN_VARIABLE: &str = "HUSK_FROZEN_BUILD";

/// File in the guests' directory whose modification time is the start of the last successful `cargo xtask guests`.
pub const GUESTS_STAMP: &str = "built";

/// Directories with the sources of the guests, relative to the repository.
const GUEST_SOURCES: [&str; 4] = ["examples/guests", "images", "tests/guests", "guest-sdk"];

/// Returns the path of a binary of the workspace, such as `husk`.
///
/// # Panics
///
/// Panics if the build fails.
pub fn binary(name: &str) -> PathBuf {
    cargo_output(name, &["--bin", name])
}

/// Returns the path of an example program of the workspace.
///
/// # Panics
///
/// Panics if the build fails.
pub fn example(name: &str) -> PathBuf {
    cargo_output(&format!("examples/{name}"), &["--example", name])
}

/// Returns the path of the library that overrides a process's clock, built from `tests/prerequisites/examples/clock.rs`.
///
/// # Panics
///
/// Panics if the build fails.
pub fn clock_library() -> PathBuf {
    cargo_output("examples/libclock.so", &[])
}

/// Returns the directory with the compiled guests.
///
/// # Panics
///
/// Panics if the build fails.
pub fn guests() -> PathBuf {
    let dir = target_dir().join("guests");
    let sources = || GUEST_SOURCES.iter().flat_map(|sources| files_below(&root().join(sources))).collect();
    ensure_built(&dir.join(GUESTS_STAMP), sources, cargo().args(["xtask", "guests"]));
    dir
}

/// Returns the path of a compiled guest, such as `toolbox.wasm`.
///
/// # Panics
///
/// Panics if the build fails or does not produce the file.
#[track_caller]
pub fn guest(file_name: &str) -> PathBuf {
    let module = guests().join(file_name);
    assert!(
        module.is_file(),
        "{} is missing: run `cargo xtask guests`; a test of a guest with C code must check `has_c_guests` first",
        module.display()
    );
    module
}

/// Returns whether the guests that need a C compiler exist, and reports the current test as skipped otherwise.
#[track_caller]
pub fn has_c_guests() -> bool {
    C_GUESTS.check(guests().join("c-hello.p1.wasm").is_file())
}

/// Returns a directory for the native code that this test binary compiles. nextest runs each test in its own process,
/// and each would compile the same guests otherwise.
///
/// A rebuilt binary may have another compiler, so it gets a new directory.
///
/// # Panics
///
/// Panics if the test binary cannot be found.
pub fn code_cache() -> PathBuf {
    let test = env::current_exe().expect("tests have a path");
    let built = modified(&test).and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    let builds = target_dir().join("tmp/code").join(test.file_name().expect("tests have a name"));
    let current = builds.join(built.expect("tests have a modification time").as_nanos().to_string());

    for old in builds.read_dir().into_iter().flatten().flatten().filter(|entry| entry.path() != current) {
        // Another test may be removing it too.
        let _ = fs::remove_dir_all(old.path());
    }
    current
}

/// Returns the path of a file in the directory of the tests' profile, which `cargo build` with `selection` produces.
fn cargo_output(file: &str, selection: &[&str]) -> PathBuf {
    let dir = profile_dir();
    let output = dir.join(file);
    let profile = dir.file_name().filter(|name| *name != "debug").unwrap_or(OsStr::new("dev"));

    // With the workspace and an example, Cargo selects the same features as for the tests and reuses their dependencies.
    let mut build = cargo();
    build.args(["build", "--workspace", "--example", "clock"]).args(selection).arg("--profile").arg(profile);

    let sources = || parse_dep_info(&fs::read_to_string(output.with_extension("d")).unwrap_or_default());
    ensure_built(&output, sources, &mut build);
    output
}

/// Runs `build` if `output` is missing or older than a source. Each process checks an output only once.
fn ensure_built(output: &Path, sources: impl Fn() -> Vec<PathBuf>, build: &mut Command) {
    static CHECKED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

    let mut checked = CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
    if checked.iter().any(|known| known == output) {
        return;
    }

    let is_frozen = env::var_os(FROZEN_VARIABLE).is_some();
    let is_current = || if is_frozen { output.exists() } else { is_newer(output, &sources()) };
    if let Err(error) = build_unless(is_current, &target_dir().join("tests-build.lock"), build) {
        panic!("could not build {}: {error}; run `cargo xtask test setup guests husk`", output.display());
    }
    checked.push(output.to_owned());
}

/// Runs `build` while it holds the file `lock`, unless the result is current.
fn build_unless(is_current: impl Fn() -> bool, lock: &Path, build: &mut Command) -> io::Result<()> {
    if is_current() {
        return Ok(());
    }

    let lock = File::create(lock)?;
    lock.lock()?;
    // Another test may have finished the build in the meantime.
    if is_current() {
        return Ok(());
    }

    let status = build.stdin(Stdio::null()).stdout(io::stderr()).status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("the build failed ({status})"))) }
}

/// Returns whether `output` exists and no source was modified after it.
fn is_newer(output: &Path, sources: &[PathBuf]) -> bool {
    modified(output).is_some_and(|built| sources.iter().filter_map(|file| modified(file)).all(|time| time <= built))
}

fn modified(file: &Path) -> Option<SystemTime> {
    file.metadata().and_then(|metadata| metadata.modified()).ok()
}

/// Returns the sources in one of Cargo's dep-info files, which has the form `OUTPUT: SOURCE…` with escaped spaces.
fn parse_dep_info(text: &str) -> Vec<PathBuf> {
    let sources = text.split_once(": ").map_or("", |(_, sources)| sources).replace("\\ ", "\0");
    sources.split_whitespace().map(|source| source.replace('\0', " ").into()).collect()
}

/// Returns the files in a directory and its subdirectories, except for build directories.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = dir.read_dir().into_iter().flatten().flatten().filter(|entry| entry.file_name() != "target");
    entries
        .map(|entry| entry.path())
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .collect()
}

/// Returns a Cargo command that builds into the tests' target directory.
fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root()).env("CARGO_TARGET_DIR", target_dir());

    // The test runner sets these variables. Some build scripts depend on them, so their crates would be rebuilt.
    let is_for_test = |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|it| name.starts_with(it));
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_for_test)) {
        cargo.env_remove(name);
    }
    cargo
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tests/ of the repository")
}

fn profile_dir() -> PathBuf {
    let test = env::current_exe().expect("tests have a path");
    let build = test.ancestors().nth(4).filter(|build| build.ends_with("build"));
    build.and_then(Path::parent).expect("tests are in TARGET/PROFILE/build/PACKAGE/HASH/out").to_owned()
}

/// Returns Cargo's target directory, which contains the running test.
pub fn target_dir() -> PathBuf {
    profile_dir().parent().expect("a profile is in the target directory").to_owned()
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::*;

    fn shell(dir: &Path, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(dir);
        command
    }

    #[test]
    fn concurrent_tests_build_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir = dir.path();
        let build = || {
            let mut command = shell(dir, "echo run >> runs; touch output");
            build_unless(|| dir.join("output").exists(), &dir.join("lock"), &mut command).expect("built");
        };

        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(build);
            }
        });

        assert_eq!(fs::read_to_string(dir.join("runs")).expect("the build ran"), "run\n");
    }

    #[test]
    fn failed_build_is_an_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let result = build_unless(|| false, &dir.path().join("lock"), &mut shell(dir.path(), "exit 3"));
        assert_eq!(result.expect_err("it fails").to_string(), "the build failed (exit status: 3)");
    }

    #[test]
    fn edited_source_outdates_the_output() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = |name: &str, seconds| {
            let path = dir.path().join(name);
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            File::create(&path).and_then(|file| file.set_modified(time)).expect("written");
            path
        };

        let output = file("output", 20);
        assert!(is_newer(&output, &[file("old", 10)]));
        assert!(!is_newer(&output, &[file("old", 10), file("new", 30)]));
        assert!(!is_newer(&dir.path().join("missing"), &[]));
    }

    #[test]
    fn dep_info_may_contain_spaces() {
        let sources = parse_dep_info("/my\\ husk/target/debug/husk: /my\\ husk/a.rs /b.rs\n");
        assert_eq!(sources, [Path::new("/my husk/a.rs"), Path::new("/b.rs")]);
    }
}
