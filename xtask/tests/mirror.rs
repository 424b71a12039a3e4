//! Tests `.ci/in-mirror`, which lets CI reuse builds between clones.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

/// Modification time of checked-out files, as an offset from the Unix epoch.
const LONG_AGO: Duration = Duration::from_secs(1_000_000_000);

/// A temporary directory with a cache and any number of checkouts.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// Creates a repository with one commit of these files, all with an old modification time.
    fn checkout(&self, name: &str, files: &[(&str, &str)]) -> PathBuf {
        let dir = self.0.path().join(name);
        for (file, text) in files.iter().chain(&[(".gitignore", "/target\n")]) {
            let path = dir.join(file);
            fs::create_dir_all(path.parent().expect("a directory")).expect("created");
            fs::write(&path, text).expect("written");
            set_modified(&path, SystemTime::UNIX_EPOCH + LONG_AGO);
        }
        let commit = "git init -q && git add -A && git -c user.name=t -c user.email=t@example.com commit -qm first";
        stdout(Command::new("sh").args(["-c", commit]).current_dir(&dir).env("GIT_CONFIG_GLOBAL", "/dev/null"));
        dir
    }

    fn command(&self, checkout: &Path, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.ci/in-mirror")).args(["sh", "-c", script]);
        command.current_dir(checkout).env("XDG_CACHE_HOME", self.0.path().join("cache"));
        command.env_remove("HUSK_CI_CACHE_MIB");
        command
    }

    fn run(&self, checkout: &Path, script: &str) -> String {
        stdout(&mut self.command(checkout, script))
    }

    fn mirror(&self, file: &str) -> PathBuf {
        self.0.path().join("cache/husk/ci/checkout").join(file)
    }
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn set_modified(path: &Path, time: SystemTime) {
    File::open(path).and_then(|file| file.set_modified(time)).expect("the time is set");
}

#[test]
fn only_changed_files_get_a_new_modification_time() {
    let machine = Machine::new();
    let first = machine.checkout("first", &[("same", "1"), ("changed", "1"), ("dir/removed", "1"), ("kind", "1")]);
    let directory = machine.run(&first, "mkdir target && echo built > target/out && touch litter && pwd");
    let built = SystemTime::UNIX_EPOCH + LONG_AGO + Duration::from_secs(60);
    for file in ["same", "changed"] {
        set_modified(&machine.mirror(file), built);
    }
    fs::remove_dir_all(first).expect("removed");

    let second = machine.checkout("second", &[("same", "1"), ("changed", "2"), ("added", "2"), ("kind/file", "2")]);
    assert_eq!(machine.run(&second, "pwd"), directory);
    assert_eq!(machine.run(&second, "echo *; cat changed target/out"), "added changed kind same target\n2built\n");
    let modified = |file| machine.mirror(file).metadata().and_then(|about| about.modified()).expect("a file");
    assert_eq!(modified("same"), built);
    assert!(modified("changed") > built);
}

#[test]
fn history_and_uncommitted_changes_are_mirrored() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", &[("edited", "1"), ("deleted", "1")]);
    fs::write(checkout.join("edited"), "2").expect("written");
    fs::write(checkout.join("untracked"), "3").expect("written");
    fs::remove_file(checkout.join("deleted")).expect("removed");
    let state = "git rev-parse HEAD; git status --short; cat edited untracked";
    let in_checkout = || stdout(Command::new("sh").args(["-c", state]).current_dir(&checkout));
    let before = in_checkout();
    assert_eq!(machine.run(&checkout, state), before);
    assert_eq!(in_checkout(), before);
}

#[test]
fn concurrent_runs_each_see_their_own_files() {
    let machine = Machine::new();
    let checkouts = ["a", "b"].map(|name| (name, machine.checkout(name, &[("file", name)])));
    let runs = checkouts.map(|(name, checkout)| {
        let mut command = machine.command(&checkout, "cat file; sleep 1; cat file");
        (name, command.stdout(Stdio::piped()).spawn().expect("bash starts"))
    });
    for (name, run) in runs {
        assert_eq!(run.wait_with_output().expect("it ends").stdout, name.repeat(2).as_bytes());
    }
}

#[test]
fn exit_status_is_the_commands() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", &[]);
    assert_eq!(machine.command(&checkout, "exit 7").output().expect("bash starts").status.code(), Some(7));
}

#[test]
fn oversized_or_future_build_is_discarded() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", &[]);
    machine.run(&checkout, "mkdir target && head -c 3000000 /dev/urandom > target/big && sync target/big");
    machine.run(&checkout, "test -e target/big");
    stdout(machine.command(&checkout, "test ! -e target && mkdir target").env("HUSK_CI_CACHE_MIB", "1"));
    set_modified(&machine.mirror("target"), SystemTime::now() + Duration::from_secs(3600));
    machine.run(&checkout, "test ! -e target");
}

#[test]
fn results_of_earlier_runs_are_discarded() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", &[]);
    machine.run(&checkout, "mkdir -p target/tmp/modules target/debug/e2e-cache && touch target/tests-run.txt");
    assert_eq!(machine.run(&checkout, "find target -mindepth 1 | sort"), "target/debug\ntarget/tmp\n");
}
