//! A deferred directory is created when a guest first uses it, and is then an ordinary read-only mount.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use husk_engine::{ContainerConfig, ContainerOptions, DEFERRED_DIR, Log, MemoryDir, Mount, Owner};
use husk_prerequisites::ROOT;
use tempfile::TempDir;

use crate::file_system::support::{ENGINE, config, tree, words};

#[derive(Debug)]
struct Source {
    dir: TempDir,
    /// Number of calls that fail before one succeeds.
    failures: usize,
    calls: AtomicUsize,
}

impl MemoryDir for Source {
    fn create(&self) -> io::Result<PathBuf> {
        match self.calls.fetch_add(1, Ordering::Relaxed) < self.failures {
            true => Err(rustix::io::Errno::NOSPC.into()),
            false => Ok(self.dir.path().join("account")),
        }
    }
}

/// Runs a script with the directory at `/run/account`. Returns its output, and the number of attempts to create that.
async fn run(mut config: ContainerConfig, failures: usize, script: &str) -> (String, usize) {
    let source = Arc::new(Source { dir: tree(&["account/token=abc"]), failures, calls: AtomicUsize::new(0) });
    config.mounts = vec![Mount::new(DEFERRED_DIR, "/run/account", true)];
    config.command = words(&["sh", "-c", &format!("exec 2>/dev/null; {script}")]);
    let options = ContainerOptions { deferred_dir: Some(source.clone()), ..ContainerOptions::default() };

    let container = ENGINE.create_with(config, options, Log::default()).await.expect("created");
    container.start();
    container.wait().await;
    let lines = Vec::from_iter(container.lines().iter().map(|line| line.text.to_string()));
    (lines.join(" "), source.calls.load(Ordering::Relaxed))
}

#[tokio::test]
async fn only_the_first_use_creates_the_directory() {
    for toolbox in ["toolbox", "toolbox.p1"] {
        for (script, output, calls) in [
            ("echo x > /tmp/f; cat /tmp/f", "x", 0),
            ("ls /run/account; echo > /tmp/f; cat /run/account/token", "token abc", 1),
            ("ln -s /run/account/token /tmp/link; cat /tmp/link", "abc", 1),
            ("test -e /run/account/tmp || echo absent", "absent", 1),
            ("touch /run/account/new || echo rejected", "rejected", 1),
        ] {
            assert_eq!(run(config(toolbox), 0, script).await, (output.into(), calls), "{toolbox}: {script}");
        }
    }
}

#[tokio::test]
async fn failed_creation_is_repeated() {
    let script = "cat /run/account/token || cat /run/account/token";
    assert_eq!(run(config("toolbox"), 1, script).await, ("abc".into(), 2));
}

#[tokio::test]
async fn directory_can_be_the_working_directory() {
    let config = ContainerConfig { working_dir: Some("/run/account".into()), ..config("toolbox") };
    assert_eq!(run(config, 0, "cat token").await, ("abc".into(), 1));
}

#[tokio::test]
async fn another_user_can_be_the_first() {
    if ROOT.check(rustix::process::geteuid().is_root()) {
        let owner = Some(Owner { user: 1883, group: 1883, groups: Vec::new() });
        let config = ContainerConfig { owner, ..config("toolbox") };
        assert_eq!(run(config, 0, "cat /run/account/token").await, ("abc".into(), 1));
    }
}
