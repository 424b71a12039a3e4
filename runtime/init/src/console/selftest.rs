//! The console command `selftest`, whose report tells whether a new kind of board works. It contains no secret.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Instant;

use husk_node::host::{storage, time, uplink};
use husk_update::{RELEASE_FILE, Release, Slots as _};
use rustix::fs::{Advice, fadvise};

use crate::journal::stdio::out;
use crate::paths::DATA;
use crate::storage::{slots, vault};
use crate::system::modules::{self, Devices};
use crate::system::tpm;
use crate::system::watchdog::Running;
use crate::{network, update};

/// Size of the file that is written and read back, in blocks of 64 KiB.
const BLOCKS: u8 = 32;
/// The prefixes of the device files of peripherals.
const PERIPHERALS: [&str; 10] =
    ["gpiochip", "i2c-", "iio:", "spidev", "ttyACM", "ttyAMA", "ttyLP", "ttyS", "ttyUSB", "ttymxc"];

struct Report<'a> {
    failures: usize,
    write: &'a mut dyn FnMut(String),
}

impl Report<'_> {
    fn add(&mut self, level: &str, area: &str, text: &dyn Display) {
        (self.write)(format!("{level} {area}: {text}"));
    }

    fn info(&mut self, area: &str, text: impl Display) {
        self.add("INFO", area, &text);
    }

    fn check(&mut self, area: &str, result: Result<String, String>) {
        self.failures += usize::from(result.is_err());
        match result {
            Ok(text) => self.add("PASS", area, &text),
            Err(text) => self.add("FAIL", area, &text),
        }
    }
}

/// Prints the report.
pub(super) fn run() {
    out("----- selftest -----");
    let failures = test_all(test_data_partition, &mut |line| out(line));
    out(format_args!("----- selftest: {failures} failed -----"));
}

/// Returns the lines of a report that writes nothing to the card.
pub(crate) fn report() -> Vec<String> {
    let mut lines = Vec::new();
    test_all(|| Ok(free_space()), &mut |line| lines.push(line));
    lines
}

/// Passes each line of the report to `write`, and returns the number of failures.
fn test_all(test_storage: fn() -> Result<String, String>, write: &mut dyn FnMut(String)) -> usize {
    let mut report = Report { failures: 0, write };
    describe_system(&mut report);

    report.check("storage", storage::problem().map_or_else(test_storage, Err));
    match slots::open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => report.info("slots", error),
        slots => {
            let state = slots
                .and_then(|slots| Ok((slots.running(), slots.committed()?, slots.capacity(slots.running()) >> 20)));
            let describe =
                |(running, committed, size)| format!("{running} runs, {committed} is committed, {size} MiB each");
            report.check("slots", state.map(describe).map_err(|error| error.to_string()));
        }
    }
    test_watchdog(&mut report);
    test_drivers(&mut report);
    test_clock(&mut report);
    test_network(&mut report);
    test_peripherals(&mut report);
    report.failures
}

/// Returns the first line of a file of the kernel, or an empty string.
fn text(path: impl AsRef<Path>) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split(['\n', '\0']).next().unwrap_or_default().to_owned()
}

fn describe_system(report: &mut Report) {
    let release =
        Release::read(Path::new(RELEASE_FILE)).map(|release| format!("{} {}", release.board, release.version));
    report
        .info("system", format_args!("{}, Linux {}", release.unwrap_or_default(), text("/proc/sys/kernel/osrelease")));

    let names = ["/proc/device-tree/model", "/sys/class/dmi/id/sys_vendor", "/sys/class/dmi/id/product_name"];
    report.info(
        "machine",
        format_args!("{}; {}", names.map(text).join(" ").trim(), text("/proc/meminfo").replace("  ", "")),
    );

    let secure_boot = if vault::has_secure_boot() { "on" } else { "off" };
    let tpm = if Path::new(tpm::DEVICE).exists() { "present" } else { "absent" };
    report.info("boot", format_args!("Secure Boot {secure_boot}, TPM {tpm}"));
}

fn test_data_partition() -> Result<String, String> {
    let test = || {
        let (mut file, started) = (tempfile::tempfile_in(DATA)?, Instant::now());
        (0..BLOCKS).try_for_each(|block| file.write_all(&vec![block; 64 << 10]))?;
        file.sync_all()?;
        let time = started.elapsed();

        fadvise(&file, 0, None, Advice::DontNeed)?;
        io::Seek::rewind(&mut file)?;
        let is_intact = (0..BLOCKS).all(|block| reads_as(&file, block));
        is_intact.then_some(time).ok_or_else(|| io::Error::other("a file reads back changed; replace the card"))
    };

    let time = test().map_err(|error: io::Error| format!("{DATA}: {error}"))?.as_millis();
    Ok(format!("wrote and synced {} MiB in {time} ms, and read them back; {}", BLOCKS / 16, free_space()))
}

fn free_space() -> String {
    let free = rustix::fs::statvfs(DATA).map_or(0, |stats| stats.f_bavail.saturating_mul(stats.f_frsize) >> 20);
    format!("{free} MiB free")
}

fn reads_as(mut file: &File, byte: u8) -> bool {
    let mut block = vec![0; 64 << 10];
    file.read_exact(&mut block).is_ok() && block.iter().all(|found| *found == byte)
}

fn test_watchdog(report: &mut Report) {
    let result = match Running::get() {
        Some(running) if running.is_software() => {
            let remedy = match Path::new("/dev/watchdog1").exists() {
                true => "select the other one with watchdog.device in board.yaml",
                false => "enable one in the firmware, or name its driver in kernel.load",
            };
            let cause = "a software watchdog cannot reset a kernel that hangs";
            return report.add("WARN", "watchdog", &format_args!("{cause}; {remedy}"));
        }
        Some(Running { name, seconds }) => Ok(format!("{name} is running, with a timeout of {seconds} s")),
        None if Path::new("/dev/watchdog").exists() => {
            Err("it is not running; check watchdog.device in board.yaml".into())
        }
        None => Err("there is none, so a kernel that hangs needs a power cycle".into()),
    };
    report.check("watchdog", result);
}

fn test_drivers(report: &mut Report) {
    for name in modules::named() {
        let result = match modules::is_loaded(&name) {
            true => Ok(name),
            false => Err(format!("{name} has not loaded; check that this machine has its device")),
        };
        report.check("kernel.load", result);
    }

    // Only modems that wait for commands have this control channel.
    if Path::new("/dev/cdc-wdm0").exists() {
        report.add(
            "WARN",
            "modem",
            &"the board cannot dial with QMI, MBIM or AT commands; set the modem to ECM or RNDIS",
        );
    }
}

fn test_clock(report: &mut Report) {
    let status = time::status();
    let description = format!("{:.0}; {}", jiff::Timestamp::now(), status.message());
    report.check("clock", if status.known { Ok(description) } else { Err(description) });

    let name = text("/sys/class/rtc/rtc0/name");
    report.info("real-time clock", if name.is_empty() { "none" } else { &name });
}

fn test_network(report: &mut Report) {
    network::summary().iter().for_each(|line| report.info("network", line));
    let status = uplink::status().unwrap_or_default();
    report.check("uplink", status.uplink.ok_or_else(|| "no interface has a link and an address".into()));

    for interface in status.interfaces.iter().filter(|interface| interface.carrier) {
        let Some(gateway) = interface.gateway.as_ref().and_then(|gateway| gateway.parse().ok()) else { continue };
        let name = &interface.name;
        let result = match update::responds_to_arp(gateway) {
            true if interface.unreachable => {
                Err(format!("{gateway} on {name} responds, but no target of network.check does"))
            }
            true => Ok(format!("{gateway} on {name} responds")),
            false => Err(format!("{gateway} on {name} does not respond")),
        };
        report.check("gateway", result);
    }
}

/// The agent checks the peripherals. Opening one here would disturb the pod that uses it.
fn test_peripherals(report: &mut Report) {
    let files = fs::read_dir("/dev")
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut files: Vec<_> = files.filter(|name| PERIPHERALS.iter().any(|prefix| name.starts_with(prefix))).collect();
    // The kernel also creates files for serial ports that do not exist.
    files.retain(|name| text(Path::new("/sys/class/tty").join(name).join("type")) != "0");
    files.sort();
    report.info("device files", if files.is_empty() { "none".into() } else { files.join(" ") });

    for device in Devices::all().iter().filter(|device| !device.join("driver").exists()) {
        let alias = text(device.join("modalias"));
        // Bridges and displays need none.
        if alias.starts_with("usb:")
            || (alias.starts_with("pci:") && !alias.contains("bc06") && !alias.contains("bc03"))
        {
            report.info("no driver", alias);
        }
    }

    let Some(node) = update::local_node() else { return report.check("agent", Err("it does not respond".into())) };
    report.check("agent", Ok(format!("it runs the node {}", node["metadata"]["name"])));
    for name in node["status"]["capacity"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys())
        .filter(|name| name.contains(".husk.dev/"))
    {
        let is_available = node["status"]["allocatable"][name].as_str().is_some_and(|count| count != "0");
        report.check(
            "peripheral",
            if is_available { Ok(name.clone()) } else { Err(format!("{name}; `events` has the cause")) },
        );
    }
}
