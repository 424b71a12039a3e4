//! Runs `wpa_supplicant`, which only images with Wi-Fi contain. Once it has connected, the interface is like any other.

mod settings;

use std::fs::{self, DirBuilder};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Duration;

use crate::journal::log;
use crate::network::Event;
use crate::network::link::Link;
use crate::settings::Wifi;
use crate::system::modules;
use crate::system::progress::Step;

const SUPPLICANT: &str = "/sbin/wpa_supplicant";
/// Directory of the configuration file, which only root can read, and the path of that file.
const CONFIG_DIR: &str = "/run/wpa_supplicant";
const CONFIG: &str = "/run/wpa_supplicant/wpa_supplicant.conf";
/// Order file of the kernel modules for Wi-Fi.
const MODULE_ORDER: &str = "order.wifi";
/// Interval at which a missing interface is polled, and the number of polls after which it is reported.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLLS_BEFORE_WARNING: u32 = 15;
/// Delay before a supplicant that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(10);
/// The state of a supplicant that is not connected and has reported no failure.
const SEARCHING: &str =
    "searching for the network; if this lasts, check wifi.ssid, wifi.country and that it offers WPA2";

static USES_PREVIOUS: AtomicBool = AtomicBool::new(false);

/// Returns whether the supplicant has connected to the network that worked last, in place of the configured one.
pub(crate) fn uses_previous_network() -> bool {
    USES_PREVIOUS.load(Ordering::Relaxed)
}

/// Starts a thread that keeps the supplicant running, and that sends an event whenever its state changes.
pub(crate) fn start(wifi: &Wifi, previous: Option<&Wifi>, events: SyncSender<Event>) {
    let (wifi, previous) = (wifi.clone(), previous.cloned());
    thread::spawn(move || {
        let mut reporter = Reporter { events, error: None };
        if let Err(error) = write_config(&wifi, previous.as_ref()) {
            return reporter.report(Some(error));
        }
        modules::load(MODULE_ORDER);
        loop {
            let interface = wait_for_interface(&wifi, &mut reporter);
            let error = match supervise(&interface, &mut reporter) {
                Ok(last_line) => format!("wpa_supplicant exited ({last_line}); restarting it"),
                Err(error) => format!("cannot start {SUPPLICANT}: {error}"),
            };
            reporter.report(Some(error));
            thread::sleep(RESTART_DELAY);
        }
    });
}

/// Logs each new problem once, and passes it on to the network's state.
struct Reporter {
    events: SyncSender<Event>,
    error: Option<String>,
}

impl Reporter {
    fn report(&mut self, error: Option<String>) {
        let _step = Step::start("Wi-Fi");
        if error != self.error {
            log(format_args!("Wi-Fi: {}", error.as_deref().unwrap_or("connected")));
            let _ = self.events.send(Event::Wifi(error.clone()));
            self.error = error;
        }
    }
}

fn write_config(wifi: &Wifi, previous: Option<&Wifi>) -> Result<(), String> {
    if !Path::new(SUPPLICANT).exists() {
        return Err("this image has no supplicant; use the kit with Wi-Fi, or `cargo xtask boards build --wifi`".into());
    }
    let fallback = previous.and_then(|previous| previous.supplicant_config().ok());
    let fallback =
        fallback.map(|config| config.replace("network={\n", "network={\nid_str=\"previous\"\npriority=-1\n"));
    let config = match (wifi.supplicant_config(), fallback) {
        (Ok(config), fallback) => fallback.unwrap_or_default() + &config,
        (Err(error), fallback) => fallback.inspect(|_| log(format_args!("Wi-Fi: {error}"))).ok_or(error)?,
    };
    let written =
        DirBuilder::new().recursive(true).mode(0o700).create(CONFIG_DIR).and_then(|()| fs::write(CONFIG, config));
    written.map_err(|error| format!("{CONFIG}: {error}"))
}

fn wait_for_interface(wifi: &Wifi, reporter: &mut Reporter) -> String {
    let mut polls = 0_u32;
    loop {
        if let Some(link) = wifi.radio(&Link::all()) {
            return link.name.clone();
        }
        polls = polls.saturating_add(1);
        if polls == POLLS_BEFORE_WARNING {
            reporter.report(Some("no interface found; check wifi.interface, and the driver's messages".into()));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Runs the supplicant until it exits, and returns its last line of output.
fn supervise(interface: &str, reporter: &mut Reporter) -> io::Result<String> {
    let mut command = Command::new(SUPPLICANT);
    command.args(["-D", "nl80211", "-i", interface, "-c", CONFIG]).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    // A supplicant that keeps exiting is logged only once.
    if reporter.error.is_none() {
        reporter.report(Some(SEARCHING.into()));
    }
    let mut last_line = String::new();
    let lines = child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n'));
    for line in lines.map_while(Result::ok) {
        last_line = String::from_utf8_lossy(&line).into_owned();
        if state(&last_line) == Some(Ok(())) {
            USES_PREVIOUS.store(last_line.contains("id_str=previous"), Ordering::Relaxed);
        }
        // Each failed attempt ends with a disconnection, which must not hide its cause.
        if let Some(state) = state(&last_line).filter(|state| *state != Err(SEARCHING) || reporter.error.is_none()) {
            reporter.report(state.err().map(str::to_owned));
        }
    }
    // The main thread reaps all children, and may have reaped this one.
    let _ = child.wait();
    Ok(last_line)
}

/// Returns whether a line of the supplicant reports a connection or a failure, or `None` if it reports neither.
fn state(line: &str) -> Option<Result<(), &'static str>> {
    let (_, event) = line.split_once(": ")?;
    match event.split(' ').next()? {
        "CTRL-EVENT-CONNECTED" => Some(Ok(())),
        "CTRL-EVENT-SSID-TEMP-DISABLED" if event.ends_with("reason=WRONG_KEY") => {
            Some(Err("the access point rejected the key; check wifi.passphrase"))
        }
        "CTRL-EVENT-SSID-TEMP-DISABLED" => Some(Err("the access point rejected the connection; check its log")),
        "CTRL-EVENT-DISCONNECTED" => Some(Err(SEARCHING)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supplicant_events_are_classified() {
        assert_eq!(state("wlan0: CTRL-EVENT-CONNECTED - Connection to 02:00:00:00:01:00 completed"), Some(Ok(())));
        let wrong_key =
            "wlan0: CTRL-EVENT-SSID-TEMP-DISABLED id=0 ssid=\"a\" auth_failures=1 duration=10 reason=WRONG_KEY";
        assert!(state(wrong_key).is_some_and(|state| state.is_err_and(|error| error.contains("wifi.passphrase"))));
        assert_eq!(state("wlan0: Trying to associate with SSID 'x: CTRL-EVENT-CONNECTED'"), None);
    }
}
