//! An emulated board: power control and serial console.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use husk_card::user_network;
use husk_test_support::ports;
use husk_test_support::wait::Wait;

use crate::boards::kind::BOARD_SPEC;
use crate::boards::kit::BOOTED;
use crate::boards::workstation::{PASSWORD, Workstation, stdout_of};

/// Timeout for any wait. The default tier emulates an unoptimised binary, which takes minutes to boot on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(420);

/// Message that init prints when the API is serving.
pub(crate) const READY: &str = "the agent is ready";
/// Message that the console prints after the right password.
pub(crate) const LOGGED_IN: &str = "logged in";

/// The starts of the console's commands that need a login.
const RESTRICTED: [&str; 8] = ["get", "describe", "logs", "top", "events", "time set", "install", "factory-reset"];

/// A board with its own data partition.
pub(crate) struct Board {
    /// The host directory with the board's keys, bundles and disk image.
    pub(crate) workstation: Workstation,
    /// Host address of the board's API. With `None`, the board has no network.
    pub(crate) address: Option<SocketAddr>,
    /// TAP interface to which the board is connected, instead of the emulator's own isolated network.
    pub(crate) tap: Option<&'static str>,
    /// Text that is appended to the emulator's options for its own network.
    pub(crate) network_options: &'static str,
    /// The image of a whole card, which replaces the workstation's data partition as the disk.
    pub(crate) card: Option<PathBuf>,
    /// The emulator's command line, which starts either the kernel or U-Boot.
    pub(crate) command: &'static [String],
    pub(crate) memory: &'static str,
    /// Additional arguments for the emulator.
    pub(crate) extra_args: Vec<String>,
    /// Text that is added to the kernel command line.
    pub(crate) kernel_args: &'static str,
    /// Text that is appended to the emulator's options for the disk.
    pub(crate) disk_options: &'static str,
    /// An existing file in which the emulator records every write to the disk, and every flush.
    pub(crate) write_log: Option<PathBuf>,
    /// Whether init's messages reach [`console`](Self::console).
    pub(crate) has_console: bool,
    emulator: Option<Child>,
}

impl Board {
    /// Creates a board that is powered off.
    pub(crate) fn new(workstation: Workstation) -> Self {
        let address = Some(ports::reserve_address());
        Self {
            workstation,
            address,
            tap: None,
            network_options: "",
            card: None,
            command: &BOARD_SPEC.command,
            memory: &BOARD_SPEC.memory,
            extra_args: Vec::new(),
            kernel_args: "",
            disk_options: "",
            write_log: None,
            has_console: true,
            emulator: None,
        }
    }

    /// Adds emulator arguments for subsequent boots. Paths are relative to the workstation's directory.
    pub(crate) fn add_args(&mut self, args: &str) {
        self.extra_args.extend(args.split(' ').map(str::to_owned));
    }

    /// Powers the board on.
    pub(crate) fn power_on(&mut self) {
        let image = self.card.clone().unwrap_or_else(|| self.workstation.partition());
        let disk = match &self.write_log {
            Some(log) => crate::boards::write_log::drive_options(&image, log),
            None => format!("file={}{}", image.display(), self.disk_options),
        };
        let customize =
            |arg: &String| arg.replace("file=DISK", &disk).replace(" quiet", &format!(" quiet {}", self.kernel_args));
        let mut emulator = Command::new(&self.command[0]);
        emulator.args(self.command[1..].iter().map(customize)).args(["-m", self.memory]).args(&self.extra_args);
        match self.address {
            Some(address) => {
                let network = self.network(address);
                emulator.args(["-netdev", &network, "-device", &format!("{},netdev=net", BOARD_SPEC.network_device)])
            }
            None => emulator.args(["-nic", "none"]),
        };
        self.spawn(emulator);
    }

    /// Returns the emulator's options for the network, which forwards `address` to the API.
    pub(crate) fn network(&self, address: SocketAddr) -> String {
        match self.tap {
            Some(tap) => format!("tap,id=net,ifname={tap},script=no,downscript=no"),
            None => user_network(address) + self.network_options,
        }
    }

    /// Returns whether the emulator is running.
    pub(crate) fn is_on(&mut self) -> bool {
        self.emulator.as_mut().is_some_and(|emulator| matches!(emulator.try_wait(), Ok(None)))
    }

    /// Starts an emulator whose standard input and output are the console.
    pub(crate) fn spawn(&mut self, mut emulator: Command) {
        let console = File::create(self.workstation.path("console")).expect("a file");
        emulator.current_dir(self.workstation.path("")).stdin(Stdio::piped()).stdout(console);
        self.emulator = Some(emulator.spawn().expect("the emulator"));
    }

    /// Returns the console output since the board was powered on.
    pub(crate) fn console(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.workstation.path("console")).unwrap_or_default()).into_owned()
    }

    /// Types a command on the console, after a login if it needs one.
    pub(crate) fn type_line(&self, line: &str) {
        if RESTRICTED.iter().any(|start| line.starts_with(start)) && !self.is_logged_in() {
            self.log_in();
        }
        self.type_without_login(line);
    }

    /// Returns whether the console has confirmed a login since the last boot, and has not refused a command since.
    fn is_logged_in(&self) -> bool {
        let console = self.console();
        console
            .rsplit_once(LOGGED_IN)
            .is_some_and(|(_, since)| !since.contains(BOOTED) && !since.contains("needs a login"))
    }

    /// Logs in on the console. Each step waits for its output, because an emulated UART may drop a burst of input.
    pub(crate) fn log_in(&self) {
        for (line, output) in [("login", "password:"), (PASSWORD, LOGGED_IN)] {
            let before = self.console().matches(output).count();
            self.type_without_login(line);
            until(output, || (self.console().matches(output).count() > before).then_some(()));
        }
    }

    /// Types a line on the console.
    pub(crate) fn type_without_login(&self, line: &str) {
        let mut keys = self.emulator.as_ref().and_then(|emulator| emulator.stdin.as_ref()).expect("it is on");
        writeln!(keys, "{line}").expect("typed");
    }

    /// Waits until the console output contains the text, and returns the rest of that line.
    pub(crate) fn wait_for_console(&self, wanted: &str) -> String {
        until(wanted, || Some(self.console().split_once(wanted)?.1.split_once('\n')?.0.trim().to_owned()))
    }

    /// Waits until the agent has become ready `times` times since the board was powered on.
    pub(crate) fn wait_for_starts(&self, times: usize) {
        until(READY, || (self.console().matches(READY).count() == times).then_some(()));
    }

    /// Types a command repeatedly until new console output contains the text.
    pub(crate) fn query_console(&self, command: &str, wanted: &str) {
        self.wait_for_console(READY);
        let before = self.console().matches(wanted).count();

        // A new line kills a command that has run for five seconds, so a slow board needs longer pauses.
        let mut pause = Duration::from_secs(3);
        let mut next = Instant::now();
        until(wanted, || {
            if Instant::now() >= next {
                self.type_line(command);
                next = Instant::now() + pause;
                pause += pause / 2;
            }
            (self.console().matches(wanted).count() > before).then_some(())
        });
    }

    /// Runs a script in the bundled pod `shell` and asserts that it succeeds.
    pub(crate) fn run(&self, script: &str) {
        self.wait_until_ready("shell-husk");
        stdout_of(&mut self.kubectl(&["exec", "shell-husk", "--", "sh", "-c", script]));
    }

    /// Cuts the power.
    pub(crate) fn cut(&mut self) {
        if let Some(mut emulator) = self.emulator.take() {
            let _ = emulator.kill();
            let _ = emulator.wait();
        }
    }

    /// Shuts the board down gracefully.
    pub(crate) fn power_off(&mut self) {
        self.type_line("poweroff");
        self.wait_for_console("Power down");
        self.cut();
    }
}

/// Polls until the closure returns a value. Panics on timeout.
pub(crate) fn until<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    until_within(TIMEOUT, what, poll)
}

/// Like [`until`], with another timeout.
pub(crate) fn until_within<T>(timeout: Duration, what: &str, poll: impl FnMut() -> Option<T>) -> T {
    Wait::DEFAULT.timeout(timeout).interval(Duration::from_millis(200)).until(what, poll)
}

impl Drop for Board {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let pods = self
                .try_request("GET", crate::boards::api::PODS, None)
                .and_then(|response| response.body.parse::<serde_json::Value>().ok());
            for pod in pods.unwrap_or_default()["items"].as_array().into_iter().flatten() {
                let status = &pod["status"];
                eprintln!(
                    "{} {} {} {}",
                    pod["metadata"]["name"],
                    status["phase"],
                    status["message"],
                    crate::boards::api::app(pod)["state"]
                );
            }
            eprintln!("{}", self.console());

            // An emulator that a signal has killed prints nothing, and would look like a board that hangs.
            if let Some(Ok(Some(status))) = self.emulator.as_mut().map(Child::try_wait) {
                eprintln!("the emulator has ended with {status}");
            }
        }
        self.cut();
    }
}
