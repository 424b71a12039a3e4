//! A built example, and pods that run its module.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use husk_prerequisites::Prerequisite;
use husk_test_support::husk::{self, Ended, Run, SUCCEEDED};
use serde_json::{Value, json};
use tempfile::TempDir;

const BUILT: Prerequisite =
    Prerequisite { name: "the guests in other languages", remedy: "run `cargo xtask languages`" };

/// Serializes the tests under `cargo test`, so that each module is compiled once. A test group does so under nextest.
static CODE_CACHE: Mutex<()> = Mutex::new(());

/// An example's module, with host directories for the volumes of its pods.
pub(crate) struct Example {
    module: PathBuf,
    /// The directory in which the example was built.
    pub(crate) directory: PathBuf,
    host: TempDir,
    _code_cache: MutexGuard<'static, ()>,
}

impl Example {
    /// Finds a module in `target/languages`, or reports the test as skipped.
    #[track_caller]
    pub(crate) fn find(module: &str) -> Option<Self> {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("in the target directory");
        let directory = target.join("languages").join(module.split('/').next()?);
        let module = BUILT.check_some(Some(target.join("languages").join(module)).filter(|file| file.is_file()))?;
        let host = tempfile::tempdir().expect("a directory");
        for volume in ["other", "data"] {
            fs::create_dir(host.path().join(volume)).expect("created");
        }
        fs::create_dir(host.path().join("data/job")).expect("created");
        Some(Self { module, directory, host, _code_cache: CODE_CACHE.lock().unwrap_or_else(PoisonError::into_inner) })
    }

    /// Runs the example's own manifest and asserts that the pod succeeds.
    pub(crate) fn run_manifest(&self) -> Ended {
        let ended = husk::run(&self.directory.join("pod.yaml"), &[]);
        let logs: Vec<_> = ended.seen.iter().filter_map(|object| object["text"].as_str()).collect();
        assert_eq!(ended.code, Some(SUCCEEDED), "{} {logs:#?} {}", ended.stderr, ended.status());
        ended
    }

    /// Returns the host's path of a file in the working directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.host.path().join("data/job").join(name)
    }

    /// Creates a file in the working directory.
    pub(crate) fn write(&self, name: &str, content: &str) {
        fs::write(self.file(name), content).expect("written");
    }

    /// Returns the content of a file in the working directory, and asserts that the other volume is still empty.
    pub(crate) fn read(&self, name: &str) -> String {
        assert_eq!(self.host.path().join("other").read_dir().expect("a directory").count(), 0);
        fs::read_to_string(self.file(name)).expect("the file is in the volume")
    }

    /// Returns a pod whose container `app` runs the module. Its working directory is below its second volume.
    pub(crate) fn pod(&self, args: &[&str], memory: &str) -> Value {
        let volume = |name: &str| json!({"name": name, "hostPath": {"path": self.host.path().join(name)}});
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "example"},
            "spec": {
                "restartPolicy": "Never",
                "volumes": [volume("other"), volume("data")],
                "containers": [{
                    "name": "app", "image": "example", "args": args, "workingDir": "/data/job",
                    "resources": {"limits": {"memory": memory}},
                    "volumeMounts": [{"name": "other", "mountPath": "/a"}, {"name": "data", "mountPath": "/data"}],
                }],
            },
        })
    }

    /// Starts `husk run` with a pod.
    pub(crate) fn start(&self, pod: &Value) -> Run {
        let manifest = self.host.path().join("pod.json");
        fs::write(&manifest, pod.to_string()).expect("written");
        husk::start(&manifest, &["--image", &format!("example={}", self.module.display())])
    }

    /// Runs the module to completion.
    pub(crate) fn run(&self, args: &[&str], memory: &str) -> Ended {
        self.start(&self.pod(args, memory)).finish()
    }

    /// Runs the module until it logs a line, and then deletes the pod.
    pub(crate) fn stop_after(&self, line: &str, args: &[&str], memory: &str) -> Ended {
        let mut run = self.start(&self.pod(args, memory));
        run.wait_for_log("app", line);
        run.interrupt();
        run.finish()
    }
}

/// Asserts the exit code and reason of the container `app`, and that Husk supported its working directory.
#[track_caller]
pub(crate) fn assert_exit(ended: &Ended, code: i32, reason: &str) {
    let state = ended.terminated("app");
    assert!(state["exitCode"] == code && state["reason"] == reason, "{state} {:#?}", ended.log("app"));
    assert!(!ended.seen.iter().any(|object| object["reason"] == "WorkingDirUnsupported"));
}
