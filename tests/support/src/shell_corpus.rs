//! Reads the toolbox's script corpus and runs its scripts under the reference shells.
//!
//! A corpus file holds several scripts, each after a line `### NAME`. The reference for a `.sh` file is the busybox
//! shell, and for a `.bash` file it is bash. Both find only busybox's commands in `PATH`. A script starts in an empty
//! directory, with no input and with [`ENVIRONMENT`]. Only its standard output and its exit code are compared.

use std::fs::{self, File};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use husk_prerequisites::{BASH, BUSYBOX, find_program};
use tempfile::TempDir;

use crate::wait::Wait;

/// The environment of every script, apart from `PATH`.
pub const ENVIRONMENT: [(&str, &str); 2] = [("HOSTNAME", "store-2"), ("HOME", "/root")];

/// Interval at which a running script is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A script of the corpus.
pub struct Script {
    /// `FILE/NAME`.
    pub name: String,
    /// `sh` or `bash`.
    pub shell: &'static str,
    /// The source of the script.
    pub text: String,
}

/// The result of a script.
#[derive(Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The standard output, with bytes other than printable ASCII escaped.
    pub stdout: String,
    /// The exit code, or `None` if the script was stuck.
    pub code: Option<i32>,
}

/// Returns the scripts in a directory. If the variable `CORPUS` is set, returns only those whose name contains it.
pub fn scripts(corpus: &Path) -> Vec<Script> {
    let entries = fs::read_dir(corpus).expect("the corpus is a directory");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("the corpus is readable").path()).collect();
    files.sort();
    let mut scripts: Vec<Script> = Vec::new();
    for file in files {
        let shell = match file.extension().and_then(|extension| extension.to_str()) {
            Some("sh") => "sh",
            Some("bash") => "bash",
            _ => panic!("{}: a corpus file must end in .sh or .bash", file.display()),
        };
        let text = format!("\n{}", fs::read_to_string(&file).expect("a corpus file is UTF-8"));
        for section in text.split("\n### ").skip(1) {
            let (name, text) = section.split_once('\n').expect("a script follows its name");
            let name = format!("{}/{name}", file.file_name().expect("a file has a name").display());
            assert!(scripts.iter().all(|script| script.name != name), "{name} is defined twice");
            scripts.push(Script { name, shell, text: format!("{}\n", text.trim_end_matches('\n')) });
        }
    }
    let filter = std::env::var("CORPUS").unwrap_or_default();
    scripts.retain(|script| script.name.contains(&filter));
    assert!(!scripts.is_empty(), "no script's name contains {filter:?}");
    scripts
}

/// A directory with symlinks to bash and to all of busybox's commands.
pub struct Reference(TempDir);

impl Reference {
    /// Creates the symlinks, or reports the current test as skipped.
    pub fn find() -> Option<Reference> {
        let busybox = BUSYBOX.check_some(find_program("busybox"))?;
        let bash = BASH.check_some(find_program("bash"))?;
        let bin = tempfile::tempdir().expect("a temporary directory");
        let list = Command::new(&busybox).arg("--list").output().expect("busybox starts");
        let names = String::from_utf8(list.stdout).expect("the names are ASCII");
        for (name, target) in names.lines().chain(["busybox"]).map(|name| (name, &busybox)).chain([("bash", &bash)]) {
            std::os::unix::fs::symlink(target, bin.path().join(name)).expect("a symlink");
        }
        Some(Reference(bin))
    }

    /// Runs a script under its reference shell.
    pub fn run(&self, script: &Script) -> Outcome {
        let mut command = Command::new(self.0.path().join(script.shell));
        command.arg0(script.shell).env_clear().env("PATH", self.0.path());
        let (outcome, stderr) = run(&mut command, script);
        assert!(outcome.code.is_some(), "{} is stuck under the reference shell: {stderr}", script.name);
        outcome
    }
}

/// Runs a script with a shell's command line, and returns its outcome and its standard error.
pub fn run(shell: &mut Command, script: &Script) -> (Outcome, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [work, stdout, stderr] = ["work", "stdout", "stderr"].map(|name| dir.path().join(name));
    fs::create_dir(&work).expect("a working directory");
    // Unlike pipes, files do not make the test wait for background jobs that outlive the shell.
    let output = |path| File::options().create(true).append(true).open(path).expect("an output file");
    shell.args(["-c", &script.text]).current_dir(&work).envs(ENVIRONMENT).process_group(0);
    let shell = shell.stdin(Stdio::null()).stdout(output(&stdout)).stderr(output(&stderr));
    let mut child = shell.spawn().expect("the shell starts");
    let status = Wait::DEFAULT.interval(POLL_INTERVAL).try_until(|| child.try_wait().expect("the shell is a child"));
    if status.is_none() {
        child.kill().and_then(|()| child.wait()).expect("the shell can be killed");
    }
    let code = status.and_then(|status| status.code().or_else(|| Some(128 + status.signal()?)));
    let read = |path| fs::read(path).expect("the output file exists");
    let stderr = String::from_utf8_lossy(&read(&stderr)).into_owned();
    (Outcome { stdout: read(&stdout).escape_ascii().to_string(), code }, stderr)
}

/// Describes a difference from the reference. Returns an empty string if there is none.
pub fn difference(script: &Script, expected: &Outcome, actual: &Outcome, stderr: &str) -> String {
    if expected == actual {
        return String::new();
    }
    format!(
        "\n### {}\nreference: {:?} {}\ntoolbox:   {:?} {}\n{stderr}",
        script.name, expected.code, expected.stdout, actual.code, actual.stdout
    )
}
