//! Runs a real `kubectl` against a server under test. `husk_prerequisites::kubectl` finds the installed versions.

#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Child;

/// Time after which a command counts as hung. It may have to wait for a guest to be compiled.
const TIMEOUT: Duration = Duration::from_secs(240);

/// One version of `kubectl` for one server, with its own home and cache directories.
pub struct Kubectl {
    program: PathBuf,
    server: SocketAddr,
    home: TempDir,
}

impl Kubectl {
    /// Prepares `program` to connect to `server` over plain HTTP.
    pub fn new(program: &Path, server: SocketAddr) -> Self {
        Self { program: program.into(), server, home: tempfile::tempdir().expect("a directory") }
    }

    /// Returns a command with empty standard input, for tests without a Tokio runtime.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.isolated(&self.program);
        command.args(self.flags()).args(arguments);
        command
    }

    /// Starts `kubectl` with pipes for all three streams. It is killed when the child is dropped.
    pub fn start(&self, arguments: &[&str]) -> Child {
        spawn(self.command(arguments))
    }

    /// Starts `kubectl` on a pseudo-terminal created by `script`. The child's output is the terminal's output.
    pub fn start_at_terminal(&self, arguments: &str) -> Child {
        let line = format!("{} {} {arguments}", self.program.display(), self.flags().join(" "));
        let mut script = self.isolated(Path::new("script"));
        script.args(["-qec", &line, "/dev/null"]);
        spawn(script)
    }

    /// Runs a command to completion.
    pub async fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.with_input(arguments, "").await
    }

    /// Runs a command to completion with this standard input.
    pub async fn with_input(&self, arguments: &[&str], input: &str) -> CommandOutput {
        let mut child = self.start(arguments);
        let mut stdin = child.stdin.take().expect("a pipe");
        // `kubectl` may exit before reading its input.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let output = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await;
        output.unwrap_or_else(|_| panic!("kubectl {arguments:?} timed out")).expect("kubectl runs").into()
    }

    /// Runs a command that must succeed with `-o json`, and parses its output.
    pub async fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[arguments, &["-o", "json"]].concat()).await.ok()).expect("JSON")
    }

    fn flags(&self) -> [String; 2] {
        [
            format!("--server=http://{}", self.server),
            format!("--cache-dir={}", self.home.path().join("cache").display()),
        ]
    }

    /// Returns a command that cannot see the user's kubeconfig.
    fn isolated(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("HOME", self.home.path()).env("KUBECONFIG", self.home.path().join("none")).stdin(Stdio::null());
        command
    }
}

fn spawn(mut command: Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("kubectl starts")
}

/// Exit code and output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code, or -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandOutput {
    /// Asserts exit code 0 and returns the standard output.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    /// Asserts exit code 1 and returns the standard error.
    #[track_caller]
    pub fn failed(self) -> String {
        assert_eq!(self.code, 1, "{self:?}");
        self.err
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { code: output.status.code().unwrap_or(-1), out: text(output.stdout), err: text(output.stderr) }
    }
}
