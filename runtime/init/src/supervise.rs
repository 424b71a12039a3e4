//! Supervises the agent as systemd would: starts it, restarts it when it exits, monitors its heartbeat and stops it
//! gracefully.

use std::collections::HashMap;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Once;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, WaitStatus, kill_process, setrlimit, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::board::Board;
use crate::console;
use crate::mounts::Mounted;
use crate::power::{Power, watch_buttons};
use crate::say::say;
use crate::watchdog::Watchdog;
use crate::{child, journal, sticks};

/// Path of the `sd_notify` socket.
const NOTIFY: &str = "/run/notify";
/// Maximum time between two heartbeats of the agent.
const PATIENCE: Duration = Duration::from_secs(60);
/// Initial and maximum delay before an agent that exited is restarted.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The restart backoff is reset once an agent has run for this long.
const LONG_ENOUGH: Duration = Duration::from_secs(60);
/// Interval at which conditions without a notification are polled.
const TURN: Duration = Duration::from_secs(1);

/// An event that the supervisor handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Happened {
    /// A child process exited.
    Ended,
    /// The agent reported that it is ready.
    Ready,
    /// The agent sent a watchdog heartbeat.
    Well,
    /// The agent requested this much time to shut down.
    Needs(Duration),
    /// A power-off or reboot was requested, for the given reason.
    Asked(Power, &'static str),
}

/// Returns the board's wall clock time in seconds since the Unix epoch.
pub(crate) fn wall_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// The agent's limit on open files. Each directory and socket of each container uses one, and nothing else on the board
/// needs any.
const OPEN_FILES: u64 = 1 << 20;

/// Supervises the agent until the board must shut down. Returns whether to power off or reboot.
pub(crate) fn run(board: &Board, config: &Path, data: Mounted, watchdog: &Watchdog) -> Power {
    let limit = Rlimit { current: Some(OPEN_FILES), maximum: Some(OPEN_FILES) };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        say(format_args!("cannot raise the open file limit: {error}"));
    }
    let (tell, happened) = channel();
    hear_signals(&tell);
    hear_agent(&tell);
    watch_buttons(&tell);
    console::watch(&tell);
    let mut agent = Agent::new(config);
    let sticks = Once::new();
    let reboot_after = Duration::from_secs(board.watchdog().reboot_after_seconds.into());
    let mut was_well = Instant::now();
    let (power, why) = loop {
        match happened.recv_timeout(TURN) {
            Ok(Happened::Asked(power, why)) => break (power, why),
            Ok(Happened::Ended) => agent.reap().into_iter().for_each(|status| agent.plan_next(status)),
            Ok(Happened::Ready) => {
                (agent.heard, agent.works) = (Instant::now(), true);
                // Wait until the agent is ready, because it creates the data directory.
                sticks.call_once(|| sticks::watch(config.to_owned()));
                say("the agent is ready; press Enter for status, or type `help`");
            }
            Ok(Happened::Well) => agent.heard = Instant::now(),
            // The senders live as long as this process, so the channel never disconnects.
            Ok(Happened::Needs(_)) | Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        agent.look();
        watchdog.step();
        // The board is unattended, so reboot it automatically. That recovers a stalled SD card and replays the file
        // system journal.
        match data.trouble().or((!agent.works).then_some("no healthy agent")) {
            Some(why) if !reboot_after.is_zero() && was_well.elapsed() > reboot_after => break (Power::Reboot, why),
            Some(_) => {}
            None => was_well = Instant::now(),
        }
    };
    say(format_args!("{why}: stopping pods and shutting down"));
    agent.end(&happened, watchdog);
    power
}

/// The supervised agent, whether running or waiting to be restarted.
struct Agent<'a> {
    config: &'a Path,
    process: Option<Child>,
    /// Whether it has reported readiness and has since neither exited nor missed its heartbeat.
    works: bool,
    started: Instant,
    heard: Instant,
    pause: Duration,
    next: Instant,
}

impl<'a> Agent<'a> {
    fn new(config: &'a Path) -> Self {
        let now = Instant::now();
        let mut agent =
            Self { config, process: None, works: false, started: now, heard: now, pause: FIRST_PAUSE, next: now };
        agent.look();
        agent
    }

    /// Starts the agent if a start is due, and kills it if it has missed its heartbeat.
    fn look(&mut self) {
        let now = Instant::now();
        match &mut self.process {
            None if now >= self.next => self.start(),
            Some(process) if now.duration_since(self.heard) > PATIENCE => {
                say("the agent missed its watchdog heartbeat; restarting it");
                let _ = process.kill();
                (self.heard, self.works) = (now, false);
            }
            _ => {}
        }
    }

    fn start(&mut self) {
        let mut command = child::of_device(&["agent"], self.config);
        command.env("NOTIFY_SOCKET", NOTIFY).env("WATCHDOG_USEC", PATIENCE.as_micros().to_string());
        (self.started, self.heard) = (Instant::now(), Instant::now());
        match command.stderr(Stdio::piped()).spawn() {
            Ok(mut process) => {
                process.stderr.take().into_iter().for_each(journal::hear_agent);
                self.process = Some(process);
            }
            Err(error) => {
                say(format_args!("cannot start the agent: {error}"));
                self.next = Instant::now() + LONGEST_PAUSE;
            }
        }
    }

    /// Reaps all exited children, including orphans. Returns the agent's exit status if it is among them.
    fn reap(&mut self) -> Option<WaitStatus> {
        let mut its = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if self.process.take_if(|process| Pid::from_child(process) == pid).is_some() {
                (its, self.works) = (Some(status), false);
            }
        }
        its
    }

    /// Schedules a restart after the agent exited unexpectedly.
    fn plan_next(&mut self, status: WaitStatus) {
        if self.started.elapsed() > LONG_ENOUGH {
            self.pause = FIRST_PAUSE;
        }
        let how = match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => format!("with code {code}"),
            (None, Some(signal)) => format!("on signal {signal}"),
            (None, None) => "unexpectedly".into(),
        };
        say(format_args!("the agent exited {how}; restarting in {} s", self.pause.as_secs()));
        self.next = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
    }

    /// Asks the agent to stop its pods and exit, and waits for as long as it requests. Kills it after that.
    fn end(&mut self, happened: &Receiver<Happened>, watchdog: &Watchdog) {
        let Some(process) = &self.process else { return };
        let _ = kill_process(Pid::from_child(process), Signal::TERM);
        let mut until = Instant::now() + PATIENCE;
        while self.process.is_some() && Instant::now() < until {
            if let Ok(Happened::Needs(time)) = happened.recv_timeout(TURN) {
                until = Instant::now() + time;
            }
            self.reap();
            watchdog.step();
        }
        if let Some(process) = &mut self.process {
            say("the agent did not stop in time; killing it");
            let _ = process.kill();
        }
    }
}

/// Turns signals into events: those that the usual `reboot` and `poweroff` commands send to PID 1, and the kernel's
/// own.
fn hear_signals(tell: &Sender<Happened>) {
    let meanings = HashMap::from([
        (SignalKind::child(), Happened::Ended),
        (SignalKind::terminate(), Happened::Asked(Power::Reboot, "TERM")),
        // Ctrl-Alt-Del.
        (SignalKind::interrupt(), Happened::Asked(Power::Reboot, "Ctrl-Alt-Del")),
        (SignalKind::user_defined2(), Happened::Asked(Power::Off, "USR2")),
        (SignalKind::from_raw(libc::SIGPWR), Happened::Asked(Power::Off, "power failure")),
    ]);
    tell_of_ctrl_alt_del();
    let tell = tell.clone();
    thread::spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else { return };
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, async move {
            let mut heard = Vec::new();
            for (kind, what) in meanings {
                let tell = tell.clone();
                heard.push(tokio::task::spawn_local(async move {
                    let Ok(mut signals) = signal(kind) else { return };
                    // Children may have exited before the handler was installed.
                    if what == Happened::Ended {
                        let _ = tell.send(what);
                    }
                    while signals.recv().await.is_some() {
                        let _ = tell.send(what);
                    }
                }));
            }
            for each in heard {
                let _ = each.await;
            }
        });
    });
}

/// Makes the kernel send SIGINT to PID 1 on Ctrl-Alt-Del instead of rebooting immediately.
fn tell_of_ctrl_alt_del() {
    let _ = rustix::system::reboot(rustix::system::RebootCommand::CadOff);
}

/// Starts a thread that receives the agent's `sd_notify` messages.
fn hear_agent(tell: &Sender<Happened>) {
    let _ = std::fs::remove_file(NOTIFY);
    let socket = match UnixDatagram::bind(NOTIFY) {
        Ok(socket) => socket,
        Err(error) => return say(format_args!("{NOTIFY}: {error}; cannot monitor the agent's health")),
    };
    let tell = tell.clone();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length) = socket.recv(&mut buffer) {
            for line in String::from_utf8_lossy(&buffer[..length]).lines() {
                let what = match line.split_once('=') {
                    Some(("READY", "1")) => Happened::Ready,
                    Some(("WATCHDOG", "1")) => Happened::Well,
                    Some(("EXTEND_TIMEOUT_USEC", time)) if let Ok(time) = time.parse() => {
                        Happened::Needs(Duration::from_micros(time))
                    }
                    _ => continue,
                };
                let _ = tell.send(what);
            }
        }
    });
}
