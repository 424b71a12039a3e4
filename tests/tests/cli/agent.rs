//! Test harness: an agent in its own directory, and clients for it.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Instant;

use husk_test_support::husk::{command, share_code_cache};
use husk_test_support::wait::{TIMEOUT, try_until, until};
use serde_json::Value;
use tempfile::TempDir;

/// An agent that runs until it is dropped.
pub(crate) struct TestAgent {
    agent: Child,
    dir: TempDir,
}

/// Exit code and output of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandOutput {
    pub(crate) fn new(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { code: output.status.code().unwrap_or(-1), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Asserts that the command succeeded and returns its standard output.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    /// Asserts that the command exited with code 1 and returns its standard error.
    #[track_caller]
    pub(crate) fn failed(self) -> String {
        assert_eq!(self.code, 1, "{self:?}");
        self.err
    }
}

impl TestAgent {
    /// Starts an agent with an empty data directory.
    pub(crate) fn start() -> Self {
        Self::start_with_flags(&[])
    }

    /// Starts an agent with additional flags.
    pub(crate) fn start_with_flags(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        share_code_cache(&dir.path().join("data"));
        let agent = Self { agent: spawn_agent(dir.path(), flags), dir };
        agent.wait_until_serving();
        agent
    }

    /// Kills and restarts the agent, which simulates a power loss.
    pub(crate) fn kill_and_restart(&mut self) {
        self.agent.kill().expect("it is killed");
        self.agent.wait().expect("it ends");
        self.agent = spawn_agent(self.dir.path(), &[]);
        self.wait_until_serving();
    }

    fn wait_until_serving(&self) {
        until("the agent responds", || (self.husk(&["get", "nodes"]).code == 0).then_some(()));
    }

    /// Returns a `husk` command that connects to this agent.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command();
        command.args(arguments).env("HUSK_SOCKET", socket_in(self.dir.path())).stdin(Stdio::null());
        command
    }

    /// Runs a command to completion.
    pub(crate) fn husk(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::new(self.command(arguments).output().expect("husk starts"))
    }

    /// Runs a command to completion with the given standard input.
    pub(crate) fn with_input(&self, arguments: &[&str], input: &str) -> CommandOutput {
        let mut command = self.command(arguments);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("husk starts");
        // The command may legitimately exit without reading all of its input.
        let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
        CommandOutput::new(child.wait_with_output().expect("it ends"))
    }

    /// Runs a command with `-o json` and parses its output.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let out = self.husk(&[arguments, &["-o", "json"]].concat()).ok();
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("invalid JSON: {error}: {out}"))
    }

    /// Applies a manifest.
    #[track_caller]
    pub(crate) fn apply(&self, manifest: &str) {
        self.with_input(&["apply", "-f", "-"], manifest).ok();
    }

    /// Waits until a pod is ready.
    #[track_caller]
    pub(crate) fn wait_until_ready(&self, pod: &str) {
        let arguments = ["wait", "--for=condition=Ready", &format!("pod/{pod}"), "--timeout=180s"];
        assert_eq!(self.husk(&arguments).ok(), format!("pod/{pod} condition met\n"));
    }

    /// Returns the path of the agent's socket.
    pub(crate) fn socket(&self) -> PathBuf {
        socket_in(self.dir.path())
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        let id = self.agent.id().to_string();
        let _ = Command::new("kill").arg(&id).status();
        if try_until(|| self.agent.try_wait().ok().flatten()).is_none() {
            let _ = self.agent.kill();
            let _ = self.agent.wait();
        }
    }
}

fn spawn_agent(dir: &Path, flags: &[&str]) -> Child {
    let mut agent = command();
    agent.args(["agent", "--node-name", "device", "--data-dir"]).arg(dir.join("data"));
    agent.arg("--socket").arg(socket_in(dir)).args(flags).env("HUSK_LOG", "warn").stdin(Stdio::null());
    agent.spawn().expect("husk starts")
}

fn socket_in(dir: &Path) -> PathBuf {
    dir.join("husk.sock")
}

/// Reads output lines until each text has appeared in order, with the same timeout as [`until`].
#[track_caller]
pub(crate) fn wait_for_lines(child: &mut Child, wanted: &[&str]) -> Vec<String> {
    let output = BufReader::new(child.stdout.take().expect("piped"));
    let (sender, lines) = channel();
    // A pipe cannot be read with a timeout, so a thread reads it.
    thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let deadline = Instant::now() + TIMEOUT;
    let mut seen = Vec::new();
    for wanted in wanted {
        loop {
            let line = lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let line = line.unwrap_or_else(|error| panic!("{error}: no line with {wanted:?}: {seen:#?}"));
            let is_match = line.contains(wanted);
            seen.push(line);
            if is_match {
                break;
            }
        }
    }
    seen
}
