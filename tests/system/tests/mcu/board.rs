//! A microcontroller board under QEMU or Renode, and the host-side tools for it.

use std::fmt::Debug;
use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use husk_mcu_host::{Address, Link};
use husk_mcu_wire::message::{Line, Subject, Tail};
use husk_test_support::husk::{self, root};
use husk_test_support::random;
use husk_test_support::wait::Wait;
use serde_json::Value;
use tempfile::TempDir;

/// Timeout for any wait. A test that waits longer is stuck.
const TIMEOUT: Duration = Duration::from_secs(150);

static DESCRIPTION: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::var_os("HUSK_BOARD").expect("run by `cargo xtask boards test mcu`").into());
/// Content of the board's `machine.toml`.
pub(crate) static MACHINE: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_slice(&fs::read(&*DESCRIPTION).expect("a description")).expect("JSON"));

/// Returns the type of board under test.
pub(crate) fn board_type() -> &'static husk_mcu_wire::Board {
    MACHINE["board"].as_str().and_then(husk_mcu_wire::Board::named).expect("a board")
}

pub(crate) fn is_renode() -> bool {
    MACHINE["renode"].is_object()
}

/// Behavior of the board's clock while it sleeps: it either follows real time or skips ahead to the next wake-up.
#[derive(Clone, Copy)]
pub(crate) enum Sleep {
    Real,
    Skipped,
}

pub(crate) struct Board {
    dir: TempDir,
    /// The board's serial line under QEMU, which persists across power cuts.
    line: TcpListener,
    emulator: Option<Child>,
}

impl Board {
    /// Creates a board that is not flashed yet, and a signing key.
    pub(crate) fn new() -> Self {
        let line = TcpListener::bind("127.0.0.1:0").expect("a port");
        let board = Self { dir: tempfile::tempdir().expect("a directory"), line, emulator: None };
        board.husk("bundle keygen key").expect("keys");
        fs::copy(root().join("tests/system/tests/mcu/traps.wat"), board.path("traps.wat")).expect("copied");
        fs::copy(DESCRIPTION.with_file_name("firmware.bin"), board.path("firmware.bin")).expect("firmware");
        board
    }

    /// Starts a board that runs these pods.
    pub(crate) fn with_pods(pods: &str) -> Self {
        Self::new().start(pods, "", Sleep::Real)
    }

    /// Flashes the board with a bundle named `first`, built with additional options, and powers it on.
    pub(crate) fn start(mut self, pods: &str, options: &str, sleep: Sleep) -> Self {
        self.bundle("first", pods, options).expect("a bundle");
        self.husk("board image --firmware firmware.bin --key key.pub.pem -o flash.bin first").expect("an image");
        self.switch_on(sleep);
        self
    }

    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Builds and signs a bundle.
    pub(crate) fn bundle(&self, name: &str, pods: &str, options: &str) -> Result<Vec<u8>, String> {
        fs::write(self.path("pods.yaml"), pods).expect("written");
        self.husk(&format!(
            "bundle build pods.yaml --image traps=traps.wat -t mcu:{} -o {name} {options}",
            board_type().name
        ))?;
        self.husk(&format!("bundle sign --key key.pem {name}"))?;
        Ok(fs::read(self.path(name)).expect("a bundle"))
    }

    pub(crate) fn switch_on(&mut self, sleep: Sleep) {
        self.emulator = Some(if is_renode() { self.start_renode() } else { self.start_qemu(sleep) });
    }

    /// Renode only reads `flash.bin`, so the board's writes survive a reset but not a power cut.
    fn start_renode(&self) -> Child {
        let description = &MACHINE["renode"];
        let mut renode = Command::new(description["program"].as_str().expect("a program"));
        renode.args(description["arguments"].as_array().into_iter().flatten().filter_map(Value::as_str));
        for (name, value) in description["environment"].as_object().into_iter().flatten() {
            renode.env(name, value.as_str().expect("a string"));
        }

        // Instances that share these directories delete and lock each other's files.
        renode.env("XDG_CONFIG_HOME", self.path("")).env("TMPDIR", self.path(""));
        renode.current_dir(self.path("")).stdin(Stdio::piped()).spawn().expect("Renode")
    }

    /// Sends a command to Renode's monitor, and does not wait for its effect.
    pub(crate) fn send_to_monitor(&mut self, command: &str) {
        let input = self.emulator.as_mut().and_then(|renode| renode.stdin.as_mut());
        writeln!(input.expect("Renode is running"), "{command}").expect("written");
    }

    fn start_qemu(&self, sleep: Sleep) -> Child {
        let mut args = MACHINE["emulator"]["command"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut qemu = Command::new(args.next().expect("a command"));
        qemu.args(args).args(["-icount", if let Sleep::Real = sleep { "shift=4" } else { "shift=4,sleep=off" }]);
        qemu.args(["-chardev", "socket,id=line,fd=0,server=on,wait=off,nodelay=on", "-serial", "chardev:line"]);
        qemu.args(["-serial", "unix:port,server=on,wait=off"]);
        qemu.args(["-gdb", "unix:debugger,server=on,wait=off"]).current_dir(self.path(""));
        qemu.stdin(OwnedFd::from(self.line.try_clone().expect("a socket"))).spawn().expect("QEMU")
    }

    pub(crate) fn cut_power(&mut self) {
        if let Some(mut emulator) = self.emulator.take() {
            let _ = emulator.kill().and_then(|()| emulator.wait());
        }
    }

    /// Powers the board off, modifies its flash and powers it on again.
    pub(crate) fn tamper(&mut self, change: impl FnOnce(&mut [u8])) {
        self.cut_power();
        let mut flash = fs::read(self.path("flash.bin")).expect("a flash");
        change(&mut flash);
        fs::write(self.path("flash.bin"), flash).expect("written");
        self.switch_on(Sleep::Real);
    }

    pub(crate) fn address(&self) -> String {
        self.line.local_addr().expect("bound").to_string()
    }

    /// Returns the serial line. Under Renode it is a terminal, which this waits for.
    fn device(&self) -> Address {
        match is_renode() {
            true => Address::Serial(until(|| self.path("line"), |terminal| terminal.exists())),
            false => Address::Tcp(self.address()),
        }
    }

    /// Opens the serial link. No other client can connect while it is open.
    pub(crate) fn link(&self) -> Link {
        Link::open(&self.device()).expect("a line")
    }

    /// Runs `husk` and returns its standard output, or its standard error if it fails.
    pub(crate) fn husk(&self, args: &str) -> Result<String, String> {
        let output = husk::command().args(args.split_whitespace()).current_dir(self.path("")).output().expect("husk");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    pub(crate) fn try_query(&self, args: &str) -> Result<String, String> {
        self.husk(&format!("--device {} {args}", self.device()))
    }

    /// Runs a `husk` command against the board, asserts that it succeeds and returns its output.
    #[track_caller]
    pub(crate) fn query(&self, args: &str) -> String {
        self.try_query(args).expect(args)
    }

    /// Repeats a command until its output contains the text.
    #[track_caller]
    pub(crate) fn wait_for_output(&self, args: &str, text: &str) -> String {
        until(|| self.try_query(args), |output| output.as_ref().is_ok_and(|output| output.contains(text))).expect(args)
    }

    pub(crate) fn pod(&self, name: &str) -> Value {
        serde_json::from_str(&self.query(&format!("get pod {name} -o json"))).expect("JSON")
    }

    /// Waits until a container's status satisfies the predicate, and returns it.
    #[track_caller]
    pub(crate) fn wait_for_container(&self, pod: &str, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        until(|| husk::container(&self.pod(pod)["status"], name).clone(), predicate)
    }

    /// Waits until a container has terminated, and returns its `terminated` state.
    #[track_caller]
    pub(crate) fn wait_for_exit(&self, pod: &str, name: &str) -> Value {
        until(|| husk::ended(&self.pod(pod), name).clone(), Value::is_object)
    }

    /// Returns the board-clock timestamps of a container's log lines, across all its instances.
    pub(crate) fn log_times(&self, pod: u8, container: u8) -> Vec<u64> {
        let bytes = self.link().read(Subject::Log(pod, container)).expect("a log");
        postcard::from_bytes::<Tail<'_, Line<'_>>>(&bytes).expect("lines").1.iter().map(|line| line.time).collect()
    }

    /// Asserts that the agent was not reset and did not fail to write its state.
    #[track_caller]
    pub(crate) fn assert_unharmed(&self) {
        let events = self.query("get events");
        assert!(!events.contains("was reset") && !events.contains("StateNotWritten"), "{events}");
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        if std::thread::panicking() && self.emulator.is_some() && (!is_renode() || self.path("line").exists()) {
            eprintln!("{}", self.try_query("get pods,events").unwrap_or_else(|error| error));
        }
        self.cut_power();
    }
}

/// Polls until the value satisfies the predicate. Panics on timeout.
#[track_caller]
pub(crate) fn until<T: Debug>(poll: impl FnMut() -> T, predicate: impl Fn(&T) -> bool) -> T {
    until_within(TIMEOUT, poll, predicate)
}

/// Like [`until`], with another timeout.
#[track_caller]
pub(crate) fn until_within<T: Debug>(
    timeout: Duration,
    mut poll: impl FnMut() -> T,
    predicate: impl Fn(&T) -> bool,
) -> T {
    let wait = Wait::DEFAULT.timeout(timeout).interval(Duration::from_millis(200));
    let mut last = None;

    let found = wait.try_until(|| {
        last = Some(poll());
        last.take_if(|value| predicate(value))
    });
    let Some(value) = found else { panic!("stuck at {last:#?}") };
    value
}

/// Returns the numbers that follow a keyword in the log of `mcu-actor`, the test guest that runs its arguments as a
/// script.
pub(crate) fn numbers(log: &str, word: &str) -> Vec<i64> {
    log.lines().filter_map(|line| line.strip_prefix(word)?.trim().parse().ok()).collect()
}

/// Returns a deterministic pseudo-random generator of numbers below a bound.
pub(crate) fn rng() -> impl FnMut(usize) -> usize {
    let mut state = random::seed();
    move |bound| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    }
}
