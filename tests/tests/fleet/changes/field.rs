//! The devices of a run: their outages and faults, and the evidence for a failure.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use husk_control_plane::Options;
use husk_test_support::husk::target_tmp;
use husk_test_support::wait::Wait;
use husk_test_support::world::PODS;
use serde_json::Value;

use super::generator::{Fault, Outage};
use crate::fleet::plant::{Device, Plant, SLOW, report};
use crate::fleet::releases::{node_of, release_of};
use crate::fleet::site::Site;

/// The wait for the whole fleet. A poll is expensive.
const FLEET: Wait = Wait::DEFAULT.timeout(Duration::from_secs(420)).interval(Duration::from_secs(3));
/// The wait for the end of a command.
const COMMAND: Wait = Wait::DEFAULT.timeout(Duration::from_secs(900)).interval(Duration::from_millis(250));

pub(super) struct Field {
    pub(super) devices: Vec<Device>,
    pub(super) site: Site,
    pub(super) plant: Plant,
    offline: Vec<usize>,
    /// The outage that accompanies the next command, with the number and the deadline of the release.
    outage: Option<(Outage, u64, Duration)>,
    /// The offline devices that have lost their link in a trial, each with the earliest time of its return.
    cut_off: Vec<(usize, Instant)>,
    rng: Rng,
    started: Instant,
    /// The directory that outlives a failed run, with the output of the commands, the logs and the objects.
    evidence: PathBuf,
    commands: usize,
}

/// A command in progress, which is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Field {
    pub(super) fn start(seed: u64, count: usize) -> Option<Self> {
        let started = Instant::now();
        let controller_args =
            ["--node-monitor-grace-period=25s", "--node-monitor-period=2s"].map(String::from).to_vec();
        let plant = Plant::start(Options { controller_args, ..Options::default() })?;

        let evidence = target_tmp().join(format!("fleet-changes-{seed}"));
        let _ = fs::remove_dir_all(&evidence);
        fs::create_dir_all(&evidence).expect("a directory");

        let names = Vec::from_iter((0..count).map(|number| format!("pump-{number:02}")));
        let site = Site::start(&plant, &names)?;
        let devices = Vec::from_iter(names.iter().map(|name| site.add_gateway(&plant, name)));
        devices.iter().for_each(|device| device.link.limit(SLOW));
        plant.downloads.limit(SLOW);

        Some(Self {
            devices,
            site,
            plant,
            offline: Vec::new(),
            outage: None,
            cut_off: Vec::new(),
            rng: Rng::with_seed(seed),
            started,
            evidence,
            commands: 0,
        })
    }

    /// Prints a line with the time of the agents' logs, and the time since the start.
    pub(super) fn note(&self, line: &str) {
        report(&format!("{:.0} {:4} s  {line}", jiff::Timestamp::now(), self.started.elapsed().as_secs()));
    }

    pub(super) fn is_offline(&self, device: &Device) -> bool {
        self.offline.iter().any(|index| self.devices[*index].name == device.name)
    }

    /// Cuts the links of these devices too, and waits until the cluster has noticed.
    pub(super) fn disconnect(&mut self, indices: &[usize]) {
        indices.iter().for_each(|index| self.devices[*index].link.cut());
        self.offline.extend(indices);
        self.wait_for_links();
    }

    /// Restores the links of all other devices, unless their [`Outage::Link`] is not over yet.
    pub(super) fn reconnect_except(&mut self, indices: &[usize]) {
        self.cut_off.retain(|(_, until)| Instant::now() < *until);
        let offline = Vec::from_iter(indices.iter().copied().chain(self.cut_off.iter().map(|(index, _)| *index)));

        for index in self.offline.iter().filter(|index| !offline.contains(index)) {
            self.devices[*index].link.restore();
        }
        self.offline = offline;
    }

    /// Waits until each [`Outage::Link`] is over, and restores all links.
    pub(super) fn reconnect_all(&mut self) {
        for (_, until) in &self.cut_off {
            thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        self.reconnect_except(&[]);
    }

    /// Begins an outage for the rollout of a release. A link is cut only once the next command has started a trial.
    pub(super) fn begin_outage(&mut self, outage: Outage, release: u64, deadline: Duration) {
        match outage {
            Outage::Meter => self.site.stop_meter(),
            Outage::Broker => self.site.stop_broker(),
            Outage::Link => {}
        }
        self.outage = Some((outage, release, deadline));
    }

    /// Ends the outage of the meter or the broker. Returns whether there was one.
    pub(super) fn end_site_outage(&mut self) -> bool {
        match self.outage.take() {
            Some((Outage::Meter, ..)) => self.site.start_meter(),
            Some((Outage::Broker, ..)) => self.site.start_broker(),
            Some((Outage::Link, ..)) | None => return false,
        }

        self.note("the outage ends");
        true
    }

    /// Cuts the link of the first device that starts a release.
    fn cut_off_canary(&mut self, release: u64, length: Duration) {
        let has_started = |pod: &&Value| release_of(pod) == Some(release) && pod["status"]["phase"] == "Running";
        let index = FLEET.interval(Duration::from_secs(1)).until("a canary starts the release", || {
            let pods = self.plant.fleet.pods("meter");
            let node = node_of(pods.iter().find(has_started)?);
            self.devices.iter().position(|device| device.name == node)
        });

        self.note(&format!("  {} loses its link for at least {length:?}", self.devices[index].name));
        self.devices[index].link.cut();
        self.offline.push(index);
        self.cut_off.push((index, Instant::now() + length));
    }

    pub(super) fn wait_for_links(&self) {
        self.wait_for_all("the cluster shows the state of each link", |device, row| {
            row["status"] == if self.is_offline(device) { "Offline" } else { "Ready" }
        });
    }

    /// Waits until `check` holds for each device and its row of `husk fleet status`. Panics with the exceptions.
    #[track_caller]
    pub(super) fn wait_for_all(&self, expectation: &str, check: impl Fn(&Device, &Value) -> bool) {
        let mut exceptions = Vec::new();

        let met = FLEET.try_until(|| {
            let rows = self.plant.status();
            exceptions.clear();
            for device in &self.devices {
                let row = rows.iter().find(|row| row["name"] == device.name).unwrap_or(&Value::Null);
                if !check(device, row) {
                    exceptions.push(format!("{}: {row}", device.name));
                }
            }
            exceptions.is_empty().then_some(())
        });

        self.require(met.is_some(), &format!("{expectation}, but not these:\n{}", exceptions.join("\n")));
    }

    /// Waits until the broker has a new, complete reading from each device, of a release that `is_expected` accepts.
    #[track_caller]
    pub(super) fn wait_for_readings(&self, expectation: &str, is_expected: impl Fn(&Device, u64) -> bool) {
        let now = jiff::Timestamp::now();

        self.wait_for_all(expectation, |device, _| {
            let reading = self.site.delivered(&device.name, now).filter(|it| it.values["energy"].is_number());
            reading.and_then(|it| it.prefix.parse().ok()).is_some_and(|release| is_expected(device, release))
        });
    }

    /// Fails the run unless a condition holds. The message also ends the printed history.
    #[track_caller]
    pub(super) fn require(&self, condition: bool, expectation: &str) {
        if !condition {
            self.note(&format!("FAILED: expected that {expectation}"));
            panic!("expected that {expectation}");
        }
    }

    /// Runs a command line of `husk` while faults occur. Returns its exit code and all its output.
    pub(super) fn run(&mut self, line: &str, faults: &[(Duration, Fault)]) -> (Option<i32>, String) {
        self.commands += 1;
        self.note(&format!("command {}: husk {line}", self.commands));
        let mut command = self.spawn(line);
        if let Some((Outage::Link, release, deadline)) = self.outage {
            self.cut_off_canary(release, 2 * deadline);
        }
        let mut unharmed = Vec::from_iter((0..self.devices.len()).filter(|index| !self.offline.contains(index)));

        for (delay, fault) in faults {
            if COMMAND.timeout(*delay).try_until(|| command.0.try_wait().expect("a child")).is_some() {
                break;
            }

            match fault {
                Fault::PowerCut | Fault::LinkOutage(_) if unharmed.is_empty() => {}
                Fault::MeterOutage(_) if matches!(self.outage, Some((Outage::Meter, ..))) => {}
                Fault::PowerCut => {
                    let device = self.victim(&mut unharmed, *fault);
                    device.world.kill();
                    device.start();
                }
                Fault::LinkOutage(length) => {
                    let device = self.victim(&mut unharmed, *fault);
                    device.link.cut();
                    thread::sleep(*length);
                    device.link.restore();
                }
                Fault::RegistryOutage(length) => {
                    self.note(&format!("  {fault:?}"));
                    self.plant.downloads.cut();
                    thread::sleep(*length);
                    self.plant.downloads.restore();
                }
                Fault::MeterOutage(length) => {
                    self.note(&format!("  {fault:?}"));
                    self.site.stop_meter();
                    thread::sleep(*length);
                    self.site.start_meter();
                }
                Fault::Interruption => {
                    self.note(&format!("  {fault:?}"));
                    drop(command);
                    command = self.spawn(line);
                }
            }
        }

        let status = COMMAND.try_until(|| command.0.try_wait().expect("a child"));
        let output = self.output();
        self.require(status.is_some(), &format!("the command ends:\n{output}"));

        output.lines().filter(|line| line.contains("failed")).for_each(|line| self.note(&format!("  {line}")));
        (status.and_then(|status| status.code()), output)
    }

    /// Removes a device from `unharmed`, if possible one that the command is changing.
    fn victim(&mut self, unharmed: &mut Vec<usize>, fault: Fault) -> &mut Device {
        let output = self.output();
        let wave = output.lines().rfind(|line| line.contains(" done; ")).unwrap_or_default();

        self.rng.shuffle(unharmed);
        let position = unharmed.iter().position(|index| wave.contains(&self.devices[*index].name));
        let index = unharmed.swap_remove(position.unwrap_or(0));

        self.note(&format!("  {fault:?} of {}", self.devices[index].name));
        &mut self.devices[index]
    }

    fn spawn(&self, line: &str) -> Running {
        let log = File::options().create(true).append(true).open(self.output_path()).expect("a file");
        let mut husk = self.plant.command(line);
        Running(husk.stdout(log.try_clone().expect("a descriptor")).stderr(log).spawn().expect("husk starts"))
    }

    fn output_path(&self) -> PathBuf {
        self.evidence.join(format!("command-{}.log", self.commands))
    }

    fn output(&self) -> String {
        fs::read_to_string(self.output_path()).expect("the command's output")
    }
}

impl Drop for Field {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let save = |name: &str, text: String| drop(fs::write(self.evidence.join(name), text));

        save("status.txt", self.plant.try_husk("fleet status -o wide").1);
        save("workloads.txt", self.plant.try_husk("fleet status -o workloads").1);
        for resource in ["nodes", "pods", "events"] {
            let (_, list) = self.plant.fleet.plane.request("GET", &format!("/api/v1/{resource}"), None);
            save(&format!("{resource}.json"), list.to_string());
        }

        for Device { name, world, .. } in &self.devices {
            save(&format!("{name}.log"), world.log());
            for (resource, path) in [("pods", PODS), ("events", "/api/v1/events")] {
                save(&format!("{name}-{resource}.json"), world.get(path).map(|it| it.body).unwrap_or_default());
            }
        }
        self.note(&format!("the logs and the objects of this run are in {}", self.evidence.display()));
    }
}
