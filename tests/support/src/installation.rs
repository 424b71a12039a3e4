//! A temporary directory, unrelated to the checkout and its build directory, in which an installed `husk` is run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::wait;

/// A pod with an init container, a sidecar and an app.
const POD: &str = include_str!("installation/pod.yaml");

/// The app's log if all three containers work.
const APP_LOG: &str = "written by init";

/// Limit for a pod to finish. An unoptimised binary on a busy machine needs minutes to compile the images.
pub const POD_TIMEOUT: &str = "15m";

/// A temporary directory for installing into. It is deleted on drop.
pub struct Installation {
    directory: TempDir,
    /// Path of the binary, which the test has to create.
    pub binary: PathBuf,
}

/// A running agent. It is killed on drop.
pub struct Agent(Child);

impl Installation {
    /// Creates the directory. `binary` is the relative path at which the test will install `husk`.
    pub fn new(binary: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("pod.yaml"), POD).expect("written");
        Self { binary: directory.path().join(binary), directory }
    }

    /// Returns a path in the temporary directory.
    pub fn path(&self, relative: &str) -> PathBuf {
        self.directory.path().join(relative)
    }

    /// Returns a `husk` command that runs in this directory, without `HOME` or any other inherited variable.
    pub fn husk(&self, arguments: &[&str]) -> Command {
        let mut husk = Command::new(&self.binary);
        husk.args(arguments).current_dir(&self.directory).env_clear().stdin(Stdio::null());
        husk.env("HUSK_SOCKET", self.path("husk.sock")).env("HUSK_DATA_DIR", self.path("data"));
        husk
    }

    /// Checks that `husk run` takes the pod to completion.
    pub fn assert_runs_pod(&self) {
        let events = succeed(&mut self.husk(&["run", "pod.yaml", "-o", "json", "--timeout", POD_TIMEOUT]));
        assert_eq!(log(&events, "app"), [APP_LOG], "{events}");
    }

    /// Starts an agent whose socket, data and static pods are in this directory, and waits until it responds.
    pub fn start_agent(&self, config: &Path) -> Agent {
        fs::create_dir_all(self.path("static")).expect("created");
        let mut command = self.husk(&["agent", "--node-name", "node", "--static-pods", "static", "--config"]);
        let mut agent = Agent(command.arg(config).env("HUSK_LOG", "warn").spawn().expect("husk starts"));

        wait::until_true("the agent responds", || {
            assert_eq!(agent.0.try_wait().expect("a child"), None, "the agent exited");
            self.husk(&["get", "nodes"]).output().expect("husk starts").status.success()
        });
        agent
    }

    /// Checks that the running agent takes the pod to completion.
    pub fn assert_agent_runs_pod(&self) {
        succeed(&mut self.husk(&["apply", "-f", "pod.yaml"]));
        let succeeded = "--for=jsonpath={.status.phase}=Succeeded";
        succeed(&mut self.husk(&["wait", succeeded, "pod/installed", "--timeout", POD_TIMEOUT]));
        assert_eq!(succeed(&mut self.husk(&["logs", "installed", "-c", "app"])).trim_end(), APP_LOG);
    }
}

/// Checks that the example `embed` of `husk-agent` runs its pod, resets the pin on Ctrl-C, and does both again.
pub fn assert_embedded_pod_switches_lamp(program: &Path) {
    let dir = tempfile::tempdir().expect("a directory");
    let pods = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../runtime/agent/examples/embed/pods");
    let log = dir.path().join("output");
    let output = || fs::read_to_string(&log).expect("readable");

    for _ in 0..2 {
        let mut command = Command::new(program);
        command.arg(&pods).arg(dir.path().join("data")).env_clear();
        let mut agent = Agent(command.stdout(fs::File::create(&log).expect("created")).spawn().expect("it starts"));
        wait::until_true("the pod switches the lamp on", || {
            assert_eq!(agent.0.try_wait().expect("a child"), None, "the program exited");
            output().ends_with("lamp on\n")
        });

        succeed(Command::new("sh").args(["-c", &format!("kill -INT {}", agent.0.id())]));
        assert!(wait::until("the program exits", || agent.0.try_wait().expect("a child")).success());
        assert!(output().starts_with("lamp off\n") && output().ends_with("lamp off\n"), "{}", output());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed and returns its standard output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{stdout}\n{stderr}", output.status);
    stdout.into_owned()
}

/// Returns a container's log lines from the output of `husk run -o json`.
pub fn log(events: &str, container: &str) -> Vec<String> {
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let lines = events.filter(|event| event["type"] == "log" && event["container"] == container);
    lines.map(|event| event["text"].as_str().expect("text").to_owned()).collect()
}

/// Returns a Cargo command without the variables that describe this test's package. Some build scripts track them, so
/// they would cause rebuilds.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    cargo
}
