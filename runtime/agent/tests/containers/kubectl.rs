//! Runs the real `kubectl`.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::world::{Fixture, within};

/// One version of `kubectl` for one server, with its own cache directory.
pub(crate) struct Kubectl {
    program: PathBuf,
    server: String,
    home: TempDir,
}

/// Exit code and output of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandOutput {
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    #[track_caller]
    pub(crate) fn failed(self) -> String {
        assert_eq!(self.code, 1, "{self:?}");
        self.err
    }
}

impl Kubectl {
    /// Returns the oldest and the newest installed versions that support WebSocket.
    pub(crate) fn versions() -> Vec<PathBuf> {
        let mut versions = husk_prerequisites::kubectl::with_websockets();
        if versions.len() > 2 {
            versions.drain(1..versions.len() - 1);
        }
        versions
    }

    pub(crate) fn new(program: &Path, world: &Fixture) -> Self {
        let server = format!("http://{}", world.address);
        Self { program: program.into(), server, home: tempfile::tempdir().expect("temp dir") }
    }

    pub(crate) fn start(&self, arguments: &[&str]) -> Child {
        self.spawn(Command::new(&self.program).args(self.server()).args(arguments))
    }

    /// Starts `kubectl` on a pseudo-terminal created by `script`. The child's output is the terminal's output.
    pub(crate) fn start_at_terminal(&self, arguments: &str) -> Child {
        let line = format!("{} {} {arguments}", self.program.display(), self.server().join(" "));
        self.spawn(Command::new("script").args(["-qec", &line, "/dev/null"]))
    }

    fn server(&self) -> [String; 2] {
        [format!("--server={}", self.server), format!("--cache-dir={}", self.home.path().join("cache").display())]
    }

    fn spawn(&self, command: &mut Command) -> Child {
        command
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.home.path().join("none"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("kubectl starts")
    }

    pub(crate) async fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.with_input(arguments, "").await
    }

    pub(crate) async fn with_input(&self, arguments: &[&str], input: &str) -> CommandOutput {
        let mut child = self.start(arguments);
        let mut stdin = child.stdin.take().expect("a pipe");
        // `kubectl` may exit before reading its input.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        command_output(within("kubectl ends", child.wait_with_output()).await.expect("kubectl runs"))
    }
}

pub(crate) fn command_output(output: Output) -> CommandOutput {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    CommandOutput { code: output.status.code().unwrap_or(-1), out: text(output.stdout), err: text(output.stderr) }
}
