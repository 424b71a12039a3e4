//! Runs `kubectl` as the cluster's administrator.

use std::fs;
use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use husk_control_plane::{ControlPlane, wait_for};
use husk_kubectl::CommandOutput;
use tempfile::NamedTempFile;

/// `kubectl` with one of its two transports.
#[derive(Clone, Copy)]
pub(crate) struct Kubectl<'a> {
    pub(crate) plane: &'a ControlPlane,
    pub(crate) has_websockets: bool,
}

impl Kubectl<'_> {
    pub(crate) fn start(self, arguments: &[&str]) -> Session {
        let mut kubectl = self.plane.kubectl();
        // At this level, `kubectl` logs a fallback from WebSocket to SPDY.
        kubectl.arg("-v=4").args(arguments);
        self.spawn(kubectl)
    }

    /// Starts `kubectl` on a pseudo-terminal, which receives all of its output.
    pub(crate) fn start_at_terminal(self, arguments: &str) -> Session {
        let (kubectl, mut script) = (self.plane.kubectl(), Command::new("script"));
        script.envs(kubectl.get_envs().filter_map(|(name, value)| Some((name, value?))));
        script.args(["-qec", &format!("'{}' {arguments}", kubectl.get_program().display()), "/dev/null"]);
        self.spawn(script)
    }

    /// Runs a command without input.
    pub(crate) fn run(self, arguments: &[&str]) -> CommandOutput {
        self.start(arguments).finish()
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn ok(self, arguments: &[&str]) -> String {
        self.run(arguments).ok()
    }

    fn spawn(self, mut command: Command) -> Session {
        for name in ["KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "KUBECTL_PORT_FORWARD_WEBSOCKETS"] {
            command.env(name, self.has_websockets.to_string());
        }
        let files = [(); 2].map(|()| NamedTempFile::new().expect("a file"));
        let [stdout, stderr] = files.each_ref().map(|file| file.reopen().expect("a file"));
        let child = command.stdin(Stdio::piped()).stdout(stdout).stderr(stderr).spawn().expect("kubectl starts");
        Session { child, files, description: format!("kubectl {:?}", command.get_args().collect::<Vec<_>>()) }
    }
}

/// A running `kubectl`, which is killed when it is dropped.
pub(crate) struct Session {
    child: Child,
    /// The standard output and the standard error.
    files: [NamedTempFile; 2],
    description: String,
}

impl Session {
    pub(crate) fn write(&mut self, text: &str) {
        self.child.stdin.as_mut().expect("a pipe").write_all(text.as_bytes()).expect("kubectl runs");
    }

    /// Waits until the standard output contains a text, and returns all of it.
    #[track_caller]
    pub(crate) fn wait_for_output(&mut self, text: &str) -> String {
        wait_for(&format!("{text:?} from {}", self.description.clone()), || {
            let status = self.child.try_wait().expect("a child");
            let [out, err] = self.output();
            assert!(out.contains(text) || status.is_none(), "{} exited without {text:?}: {out}{err}", self.description);
            out.contains(text).then_some(out)
        })
    }

    /// Closes the standard input and waits for the exit.
    #[track_caller]
    pub(crate) fn finish(mut self) -> CommandOutput {
        self.child.stdin = None;
        let status = wait_for(&self.description, || self.child.try_wait().expect("a child"));
        let [out, err] = self.output();
        CommandOutput { code: status.code().unwrap_or(-1), out, err }
    }

    fn output(&self) -> [String; 2] {
        let read = |file: &NamedTempFile| String::from_utf8_lossy(&fs::read(file).expect("a file")).into_owned();
        let [out, err] = self.files.each_ref().map(read);
        assert!(!err.contains("fallback"), "{} did not use WebSocket: {err}", self.description);
        [out, err]
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
