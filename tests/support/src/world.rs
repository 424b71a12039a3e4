//! Test harness. A `World` is an agent process in its own temporary directory, with helpers that call its API and wait
//! for results.
//!
//! Most tests run shell scripts with the image `busybox`, which Husk maps to its built-in Wasm shell, `toolbox.wasm`.
//! The agent compiles a module to native code on first use and caches the result. The harness compiles the shell once
//! and copies this "compiled shell" into each agent's cache.

use std::io::Read as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::{Response, send_request};
pub use crate::code_cache::compiled_shell;
use crate::husk::command;
use crate::{code_cache, wait};

/// API path of the pods in the `default` namespace.
pub const PODS: &str = "/api/v1/namespaces/default/pods";
/// Wrapper that runs a command in a network namespace with only a loopback interface.
pub const LOOPBACK_ONLY: &[&str] =
    &["unshare", "--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""];
/// Wrapper that limits a command to 64 GiB of address space, which hold 15 of wasmtime's default reservations.
pub const SMALL_ADDRESS_SPACE: &[&str] = &["prlimit", "--as=68719476736"];

/// A temporary directory and the agent that runs in it, if one is running. The node is named `edge-7`, so a static pod
/// `web` appears in the API as `web-edge-7`.
pub struct World {
    dir: TempDir,
    agent: Option<Child>,
    /// Additional command-line flags of the agent.
    pub extra_args: Vec<String>,
    /// Data directory of the agent.
    pub data: PathBuf,
    /// Additional environment variables of the agent.
    pub environment: Vec<(&'static str, PathBuf)>,
    /// Wrapper command through which the agent is started, if any.
    pub wrapper: &'static [&'static str],
}

impl World {
    /// Starts an agent whose code cache already contains the native code of the built-in Wasm shell.
    pub fn new(extra_args: &[&str]) -> Self {
        let world = Self::with_empty_cache(extra_args);
        world.seed_code_cache();
        world
    }

    /// Starts an agent with an empty code cache.
    pub fn with_empty_cache(extra_args: &[&str]) -> Self {
        let mut world = Self::without_agent(extra_args);
        world.start();
        world
    }

    /// Creates the directory without starting an agent.
    pub fn without_agent(extra_args: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("manifests")).expect("a directory");
        let (data, extra_args) = (dir.path().join("data"), extra_args.iter().map(|arg| (*arg).to_owned()).collect());
        Self { dir, agent: None, extra_args, data, environment: Vec::new(), wrapper: &[] }
    }

    /// Creates the directory for an agent that `wrapper` starts in a network namespace. Returns `None` if network
    /// namespaces are unavailable.
    ///
    /// Agents that share a loopback interface also share its pod addresses, and one may take those of another while
    /// that is down. A test that restarts often, or that allocates many addresses, therefore needs a namespace.
    pub fn isolated(wrapper: &'static [&'static str]) -> Option<Self> {
        let status = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").status();
        let is_available = husk_prerequisites::NETWORK_NAMESPACE.check(status.is_ok_and(|status| status.success()));
        is_available.then(|| {
            let mut world = Self::without_agent(&[]);
            world.wrapper = wrapper;
            world
        })
    }

    /// Starts an agent with a configuration file.
    pub fn configured(text: &str) -> Self {
        let mut world = Self::without_agent(&[]);
        world.configure(text);
        world.start();
        world.seed_code_cache();
        world
    }

    /// Copies the compiled shell into the agent's cache.
    pub fn seed_code_cache(&self) {
        code_cache::seed(&self.data.join("modules"));
    }

    /// Writes the configuration file. The agent applies it at its next start or reload.
    pub fn configure(&mut self, text: &str) {
        let file = self.path("config.yaml");
        std::fs::write(&file, text).expect("written");
        if self.extra_args.is_empty() {
            self.extra_args = vec!["--config".into(), file.display().to_string()];
        }
    }

    /// Starts or restarts the agent and waits until it serves requests.
    pub fn start(&mut self) {
        self.launch();
        self.wait_until_serving();
    }

    /// Waits until the agent serves requests.
    pub fn wait_until_serving(&mut self) {
        self.until("the agent responds", |world| world.get("/version").filter(|response| response.code == 200));
    }

    /// Starts the agent without waiting for it.
    pub fn launch(&mut self) {
        let mut agent = wrap_in_launcher_command(self.wrapper, command());
        agent.args(["agent", "--node-name", "edge-7", "--data-dir"]).arg(&self.data);
        agent.arg("--socket").arg(self.path("husk.sock")).arg("--static-pods").arg(self.path("manifests"));
        agent.args(&self.extra_args);
        self.launch_as(agent);
    }

    /// Starts the agent with a command that already has all its arguments.
    pub fn launch_as(&mut self, mut agent: Command) {
        let log = std::fs::File::options().create(true).append(true).open(self.path("log")).expect("a log");
        agent.envs(self.environment.iter().map(|(name, value)| (name, value)));
        agent.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.agent = Some(agent.spawn().expect("husk starts"));
    }

    /// Returns a path in the temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the agent's process ID.
    pub fn pid(&self) -> u32 {
        self.agent.as_ref().expect("the agent is running").id()
    }

    /// Returns the agent's standard error so far.
    pub fn log(&self) -> String {
        let mut bytes = Vec::new();
        // Read only the start, because the log may be a symlink to an endless device such as `/dev/full`.
        let read = std::fs::File::open(self.path("log")).and_then(|log| log.take(4 << 20).read_to_end(&mut bytes));
        read.map_or_else(|error| error.to_string(), |_| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Kills the agent with SIGKILL, which simulates a power loss.
    pub fn kill(&mut self) {
        let mut agent = self.agent.take().expect("the agent is running");
        agent.kill().expect("it is killed");
        agent.wait().expect("it ends");
    }

    /// Stops the agent with SIGTERM, as a service manager does, and returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        self.signal("TERM");
        let mut agent = self.agent.take().expect("the agent is running");
        agent.wait().expect("it ends").code()
    }

    /// Sends a signal to the agent.
    pub fn signal(&self, name: &str) {
        let mut kill = Command::new("kill");
        let status = kill.arg(format!("-{name}")).arg(self.pid().to_string()).status().expect("kill runs");
        assert!(status.success());
    }

    /// Starts an agent that is expected to exit on its own, and returns its exit code.
    pub fn run_to_exit(&mut self) -> Option<i32> {
        self.launch();
        self.wait_for_exit()
    }

    /// Waits for the agent to exit, with a timeout, and returns its exit code.
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        let agent = self.agent.as_mut().expect("the agent was started");
        let status = wait::try_until(|| agent.try_wait().expect("the agent is a child process"));
        let status = status.unwrap_or_else(|| panic!("the agent did not exit:\n{}", self.log()));

        self.agent = None;
        status.code()
    }

    /// Returns the agent's peak resident memory in bytes.
    pub fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a VmHWM line");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
    }

    /// Removes both copies of the store's journal, so that `state.redb` is all that is left.
    pub fn remove_journal(&self) {
        for name in ["state.journal-0", "state.journal-1"] {
            std::fs::remove_file(self.data.join(name)).expect("removed");
        }
    }

    /// Sends a GET request. Returns `None` if the agent does not respond.
    pub fn get(&self, path: &str) -> Option<Response> {
        send_request(&self.path("husk.sock"), "GET", path, None)
    }

    /// Sends a request with a body. Panics if the agent does not respond.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        send_request(&self.path("husk.sock"), method, path, Some(body)).expect("a response")
    }

    /// Returns a `husk` client command that connects to this agent.
    pub fn husk(&self, arguments: &[&str]) -> Command {
        let mut command = command();
        command.args(arguments).env("HUSK_SOCKET", self.path("husk.sock")).stdin(Stdio::null());
        command
    }

    /// Returns a container's log so far.
    pub fn container_log(&self, pod: &str, container: &str) -> Option<String> {
        let log = self.get(&format!("{PODS}/{pod}/log?container={container}"))?;
        (log.code == 200).then_some(log.body)
    }

    /// Creates a pod in the `default` namespace.
    pub fn create(&self, name: &str, spec: &Value) -> Value {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        self.send("POST", PODS, &pod).ok()
    }

    /// Runs a `husk` client command, asserts that it succeeds and returns its standard output.
    pub fn husk_stdout(&self, arguments: &[&str]) -> String {
        let output = self.husk(arguments).output().expect("husk starts");
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        assert!(output.status.success(), "husk {arguments:?}: {stderr}");
        stdout
    }

    /// Returns a pod, if it exists.
    pub fn pod(&self, name: &str) -> Option<Value> {
        let response = self.get(&format!("{PODS}/{name}"))?;
        (response.code != 404).then(|| response.ok())
    }

    /// Requests the graceful deletion of a pod.
    pub fn delete(&self, name: &str) {
        self.send("DELETE", &format!("{PODS}/{name}"), &json!({})).ok();
    }

    /// Waits until a pod satisfies the predicate, and returns it.
    pub fn pod_until(&mut self, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.until(name, |world| world.pod(name).filter(|pod| predicate(pod)))
    }

    /// Waits until a pod is Running and Ready, and returns it.
    pub fn wait_until_running(&mut self, name: &str) -> Value {
        self.pod_until(name, |pod| pod["status"]["phase"] == "Running" && is_ready(pod))
    }

    /// Waits until a pod from [`shell_with_trap`] is running and handles SIGTERM. A pod is Running before its script
    /// has set the trap.
    pub fn wait_for_trap(&mut self, name: &str) {
        self.wait_until_running(name);
        self.until(&format!("the trap of {name}"), |world| {
            world.container_log(name, "app").filter(|log| log == "trapped\n")
        });
    }

    /// Waits for an event of the named object with this reason and a message that contains the text. Returns the
    /// message.
    pub fn event(&mut self, pod: &str, reason: &str, text: &str) -> String {
        self.until(&format!("{reason} of {pod}: {text}"), |world| {
            let events = world.get("/api/v1/namespaces/default/events")?.ok();
            let is_of_pod = |event: &&Value| event["involvedObject"]["name"] == pod && event["reason"] == reason;
            let mut messages = events["items"].as_array()?.iter().filter(is_of_pod).map(|event| &event["message"]);
            messages.find_map(|message| message.as_str().filter(|message| message.contains(text)).map(str::to_owned))
        })
    }

    /// Waits until a pod no longer exists in the API.
    pub fn wait_until_gone(&mut self, name: &str) {
        self.until(&format!("{name} is gone"), |world| world.pod(name).is_none().then_some(()));
    }

    /// Polls until the closure returns a value. Panics on timeout or if the agent exits.
    pub fn until<T>(&mut self, what: &str, mut poll: impl FnMut(&Self) -> Option<T>) -> T {
        let value = wait::try_until(|| {
            if let Some(value) = poll(self) {
                return Some(value);
            }
            if let Some(agent) = &mut self.agent
                && let Ok(Some(status)) = agent.try_wait()
            {
                panic!("the agent exited ({status}) while waiting for: {what}:\n{}", self.log());
            }
            None
        });

        value.unwrap_or_else(|| panic!("timed out waiting for: {what}:\n{}", self.log()))
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            let _ = agent.kill();
            let _ = agent.wait();
        }
    }
}

/// Returns a command that runs the program of `command`, with its environment, through a wrapper such as `unshare`. An
/// empty wrapper leaves the command unchanged.
fn wrap_in_launcher_command(first: &[&str], command: Command) -> Command {
    let [program, args @ ..] = first else { return command };
    let mut outer = Command::new(program);
    outer.args(args).arg(command.get_program());
    outer.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    outer
}

/// Returns whether a pod's `Ready` condition is true.
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Returns the restart count of the first container.
pub fn restarts(pod: &Value) -> i64 {
    pod["status"]["containerStatuses"][0]["restartCount"].as_i64().unwrap_or(0)
}

/// Returns the spec of a pod that runs a shell script.
pub fn shell(script: &str) -> Value {
    json!({
        "terminationGracePeriodSeconds": 2,
        "containers": [{"name": "app", "image": "busybox", "command": ["sh", "-c", script]}],
    })
}

/// Returns the spec of a pod that runs a shell command on SIGTERM. An empty command ignores the signal.
pub fn shell_with_trap(command: &str) -> Value {
    shell(&format!("trap '{command}' TERM; echo trapped; while true; do sleep 1; done"))
}

/// Returns the text of a module that sleeps forever. The string is embedded to give the module a distinct digest.
pub fn sleeper(marker: &str) -> String {
    format!(
        r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 1024) {marker:?})
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 128) (i32.const 192))) (br 0))))"#
    )
}
