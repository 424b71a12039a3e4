//! Supervises the agent as systemd would: starts it, restarts it when it exits, monitors its heartbeat and stops it
//! gracefully.

use std::collections::HashMap;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use husk_util::Backoff;
use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, WaitStatus, kill_process, setrlimit, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::console::ports::Ports;
use crate::console::status_file::StatusFile;
use crate::console::{self, overview};
use crate::journal::logging::Change;
use crate::journal::{self, log};
use crate::provision::usb;
use crate::settings::Board;
use crate::storage::card::Card;
use crate::storage::mounts::Mounted;
use crate::storage::retry;
use crate::system::child;
use crate::system::event::Event;
use crate::system::power::{Power, watch_buttons};
use crate::system::progress::StallMonitor;
use crate::system::watchdog::Watchdog;

/// Path of the `sd_notify` socket.
const NOTIFY: &str = "/run/notify";
/// The directory to which `hostPath` volumes are limited on a new card, unless the configuration names others.
const VOLUMES: &str = "/data/volumes";
/// Maximum time between two heartbeats of the agent.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time until the agent is ready. It may have to verify or restore much data on a slow card.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Initial and maximum delay before an agent that exited is restarted.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The restart backoff is reset once an agent has run for this long.
const BACKOFF_RESET: Duration = Duration::from_secs(60);
/// Interval at which conditions without a notification are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The agent's limit on open files. Each directory and socket of each container uses one, and nothing else on the board
/// needs any.
const OPEN_FILES: u64 = 1 << 20;

/// The reason of a shutdown that leaves no time for a self-test.
const POWER_FAILURE: &str = "power failure";

/// Supervises the agent until the board must shut down. Returns whether to power off or reboot.
pub(crate) fn run(board: &Board, config: &Path, data: Mounted, ports: &Ports, watchdog: &Watchdog) -> Power {
    let limit = Rlimit { current: Some(OPEN_FILES), maximum: Some(OPEN_FILES) };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        log(format_args!("cannot raise the open file limit: {error}"));
    }
    let (sender, events) = channel();
    watch_signals(&sender);
    watch_notify_socket(&sender);
    watch_buttons(&sender);
    console::watch(&sender);
    let mut agent = Agent::new(config);
    let (stopped, wait_for_stop) = channel();
    let mut restart_agent = Some(move || {
        let _ = sender.send(Event::Restart);
        let _ = wait_for_stop.recv();
    });
    let reboot_after = Duration::from_secs(board.watchdog().reboot_after_seconds.into());
    let mut last_healthy = Instant::now();
    let mut stalls = StallMonitor::default();
    let overview = board.uses_screen().then(overview::start).flatten();
    let mut status_file = StatusFile::new();
    let (power, reason) = loop {
        match events.recv_timeout(POLL_INTERVAL) {
            Ok(Event::Shutdown(power, reason)) => break (power, reason),
            Ok(Event::ChildExited) => {
                if let Some(status) = agent.reap() {
                    ports.release_declared();
                    agent.schedule_restart(status);
                }
            }
            Ok(Event::Ready) => {
                (agent.last_heartbeat, agent.is_healthy) = (Instant::now(), true);
                ports.reassign();
                // Wait until the agent is ready, because it creates the data directory.
                if let Some(restart_agent) = restart_agent.take() {
                    usb::watch(config.to_owned(), board.usb_join, restart_agent);
                }
                log("the agent is ready; press Enter for status, or type `help`");
                husk_util::trim_stack();
            }
            Ok(Event::Restart) => {
                log("restarting the agent under the new host name");
                let shutdown = agent.stop(&events, watchdog);
                let _ = stopped.send(());
                if let Some(request) = shutdown {
                    break request;
                }
            }
            Ok(Event::Heartbeat) => agent.last_heartbeat = Instant::now(),
            // The agent is stopping by itself, and may start again with other settings in the same process.
            Ok(Event::ExtendTimeout(_)) => ports.release_declared(),
            // The senders live as long as this process, so the channel never disconnects.
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        agent.poll(Instant::now());
        watchdog.report_progress();

        let change = Change::take();
        status_file.iter_mut().for_each(|file| file.poll(change, agent.is_healthy));
        overview.iter().filter(|_| change.is_some()).for_each(thread::Thread::unpark);

        // The card works again, so a further delay would gain nothing.
        if let Some(reason) = retry::reason().filter(|_| !reboot_after.is_zero()) {
            break (Power::Reboot, reason);
        }

        // The board is unattended, so reboot it automatically. That recovers a stalled SD card and replays the file
        // system journal.
        match data.problem().or((!agent.is_healthy).then_some("no healthy agent")).or(stalls.problem(Instant::now())) {
            Some(reason) if !reboot_after.is_zero() && last_healthy.elapsed() > reboot_after => {
                break (Power::Reboot, reason);
            }
            Some(_) => {}
            None => last_healthy = Instant::now(),
        }
    };
    log(format_args!("{reason}: stopping pods and shutting down"));
    if let Some(mut file) = status_file {
        if power == Power::Off && reason != POWER_FAILURE {
            file.flush();
        }
        file.close(watchdog);
    }
    agent.stop(&events, watchdog);
    power
}

/// Serves only the console, on a card without a node to run. Returns whether to power off or reboot.
pub(crate) fn stand_by(board: &Board, watchdog: &Watchdog) -> Power {
    let (sender, events) = channel();
    watch_signals(&sender);
    watch_buttons(&sender);
    console::watch(&sender);
    if board.uses_screen() {
        overview::start();
    }

    loop {
        watchdog.report_progress();
        if let Ok(Event::Shutdown(power, reason)) = events.recv_timeout(POLL_INTERVAL) {
            log(format_args!("{reason}: shutting down"));
            return power;
        }
    }
}

/// The supervised agent, whether running or waiting to be restarted.
struct Agent<'a> {
    config: &'a Path,
    process: Option<Child>,
    /// Whether it has reported readiness and has since neither exited nor missed its heartbeat.
    is_healthy: bool,
    started: Instant,
    last_heartbeat: Instant,
    backoff: Backoff,
    next_start: Instant,
}

impl<'a> Agent<'a> {
    fn new(config: &'a Path) -> Self {
        let now = Instant::now();
        let mut agent = Self {
            config,
            process: None,
            is_healthy: false,
            started: now,
            last_heartbeat: now,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            next_start: now,
        };
        agent.poll(now);
        agent
    }

    /// Starts the agent if a start is due, and kills it if it has missed its heartbeat.
    fn poll(&mut self, now: Instant) {
        let timeout = if self.is_healthy { HEARTBEAT_TIMEOUT } else { START_TIMEOUT };
        match &mut self.process {
            None if now >= self.next_start => self.start(),
            Some(process) if now.duration_since(self.last_heartbeat) > timeout => {
                log("the agent missed its watchdog heartbeat; restarting it");
                let _ = process.kill();
                (self.last_heartbeat, self.is_healthy) = (now, false);
            }
            _ => {}
        }
    }

    fn start(&mut self) {
        let mut command = child::husk_with_config(&["agent", "--confine"], self.config);
        // The pods of an earlier card may use any path.
        if Card::find().is_some_and(|card| card.partitions.settings.is_some()) {
            command.args(["--default-host-path", VOLUMES]);
        }
        command.env("NOTIFY_SOCKET", NOTIFY).env("WATCHDOG_USEC", HEARTBEAT_TIMEOUT.as_micros().to_string());
        (self.started, self.last_heartbeat) = (Instant::now(), Instant::now());
        match command.stderr(Stdio::piped()).spawn() {
            Ok(mut process) => {
                process.stderr.take().into_iter().for_each(journal::forward_agent_log);
                self.process = Some(process);
            }
            Err(error) => {
                log(format_args!("cannot start the agent: {error}"));
                self.next_start = Instant::now() + MAX_BACKOFF;
            }
        }
    }

    /// Reaps all exited children, including orphans. Returns the agent's exit status if it is among them.
    fn reap(&mut self) -> Option<WaitStatus> {
        let mut agent_status = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if self.process.take_if(|process| Pid::from_child(process) == pid).is_some() {
                (agent_status, self.is_healthy) = (Some(status), false);
            }
        }
        agent_status
    }

    /// Schedules a restart after the agent exited unexpectedly.
    fn schedule_restart(&mut self, status: WaitStatus) {
        if self.started.elapsed() > BACKOFF_RESET {
            self.backoff.reset();
        }
        let how = match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => format!("with code {code}"),
            (None, Some(signal)) => format!("on signal {signal}"),
            (None, None) => "unexpectedly".into(),
        };
        let delay = self.backoff.next_delay();
        log(format_args!("the agent exited {how}; restarting in {} s", delay.as_secs()));
        self.next_start = Instant::now() + delay;
    }

    /// Asks the agent to stop its pods and exit, and waits for as long as it requests. Kills it after that.
    /// Returns any request for a shutdown that arrived meanwhile.
    fn stop(&mut self, events: &Receiver<Event>, watchdog: &Watchdog) -> Option<(Power, &'static str)> {
        let process = self.process.as_ref()?;
        let mut shutdown = None;
        let _ = kill_process(Pid::from_child(process), Signal::TERM);
        let mut deadline = Instant::now() + HEARTBEAT_TIMEOUT;
        while self.process.is_some() && Instant::now() < deadline {
            match events.recv_timeout(POLL_INTERVAL) {
                Ok(Event::ExtendTimeout(time)) => deadline = Instant::now() + time,
                Ok(Event::Shutdown(power, reason)) => shutdown = Some((power, reason)),
                _ => {}
            }
            self.reap();
            watchdog.report_progress();
        }
        if let Some(process) = &mut self.process {
            log("the agent did not stop in time; killing it");
            let _ = process.kill();
        }
        shutdown
    }
}

/// Turns signals into events: those that the usual `reboot` and `poweroff` commands send to PID 1, and the kernel's
/// own.
fn watch_signals(sender: &Sender<Event>) {
    let signal_events = HashMap::from([
        (SignalKind::child(), Event::ChildExited),
        (SignalKind::terminate(), Event::Shutdown(Power::Reboot, "TERM")),
        // Ctrl-Alt-Del.
        (SignalKind::interrupt(), Event::Shutdown(Power::Reboot, "Ctrl-Alt-Del")),
        (SignalKind::user_defined2(), Event::Shutdown(Power::Off, "USR2")),
        (SignalKind::from_raw(libc::SIGPWR), Event::Shutdown(Power::Off, POWER_FAILURE)),
    ]);
    trap_ctrl_alt_del();
    let sender = sender.clone();
    thread::spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else { return };
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, async move {
            let mut listeners = Vec::new();
            for (kind, event) in signal_events {
                let sender = sender.clone();
                listeners.push(tokio::task::spawn_local(async move {
                    let Ok(mut signals) = signal(kind) else { return };
                    // Children may have exited before the handler was installed.
                    if event == Event::ChildExited {
                        let _ = sender.send(event);
                    }
                    while signals.recv().await.is_some() {
                        let _ = sender.send(event);
                    }
                }));
            }
            for listener in listeners {
                let _ = listener.await;
            }
        });
    });
}

/// Makes the kernel send SIGINT to PID 1 on Ctrl-Alt-Del instead of rebooting immediately.
fn trap_ctrl_alt_del() {
    let _ = rustix::system::reboot(rustix::system::RebootCommand::CadOff);
}

/// Starts a thread that receives the agent's `sd_notify` messages.
fn watch_notify_socket(sender: &Sender<Event>) {
    let _ = std::fs::remove_file(NOTIFY);
    let socket = match UnixDatagram::bind(NOTIFY) {
        Ok(socket) => socket,
        Err(error) => return log(format_args!("{NOTIFY}: {error}; cannot monitor the agent's health")),
    };
    let sender = sender.clone();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length) = socket.recv(&mut buffer) {
            for line in String::from_utf8_lossy(&buffer[..length]).lines() {
                let event = match line.split_once('=') {
                    Some(("READY", "1")) => Event::Ready,
                    Some(("WATCHDOG", "1")) => Event::Heartbeat,
                    _ if line == husk_agent::REBOOT_MESSAGE => {
                        Event::Shutdown(Power::Reboot, "new settings or a request of the cluster")
                    }
                    Some(("EXTEND_TIMEOUT_USEC", time)) if let Ok(time) = time.parse() => {
                        Event::ExtendTimeout(Duration::from_micros(time))
                    }
                    _ => continue,
                };
                let _ = sender.send(event);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_may_take_longer_than_a_heartbeat() {
        for (is_healthy, seconds, is_killed) in
            [(true, 59, false), (true, 61, true), (false, 599, false), (false, 601, true)]
        {
            let now = Instant::now();
            let process = std::process::Command::new("cat").stdin(Stdio::piped()).spawn().ok();
            let mut agent = Agent {
                config: Path::new(""),
                process,
                is_healthy,
                started: now,
                last_heartbeat: now,
                backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
                next_start: now,
            };

            agent.poll(now + Duration::from_secs(seconds));

            // Waiting closes the input, which ends a process that was not killed.
            let status = agent.process.expect("cat starts").wait().expect("a status");
            assert_eq!(status.success(), !is_killed, "after {seconds} s");
        }
    }
}
