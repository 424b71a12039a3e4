//! The demo site under overlapping outages, re-plugging and power cuts. `HUSK_SEEDS=FIRST..END` selects the schedules.
//!
//! The pods reach the bridge through a [`Witness`], so the test knows exactly which messages were acknowledged. A power
//! cut discards every write that the board has not flushed.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use husk_prerequisites::built;
use husk_site::{Forward, Options, Site, output, wait_until};
use husk_test_support::ports;
use serde_json::Value;

use crate::boards::witness::Witness;
use crate::boards::write_log::{PLAIN_WRITES, WriteLog, drive_options};

const POWER_CUTS: usize = 20;
/// The witness's address as the board sees it.
const WITNESS: &str = "10.0.2.101:1883";
const METER: &str = "modbus/meter ";
const CAN: &str = "can/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Uplink {
    Working,
    /// Connections are closed.
    Refusing,
    /// Connections stay open, and their data is dropped.
    Silent,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Uplink(Uplink),
    Unplug,
    Plug,
    /// Waits until the bridge has acknowledged new messages of each connected source.
    Collect,
    /// Waits until the broker has everything that is acknowledged.
    Deliver,
    Pause(Duration),
    /// Cuts the power at the moment of the next acknowledgement, and restores it.
    CutAtAcknowledgement,
    /// Cuts the power and restores it.
    Cut,
}

/// Draws steps with [`POWER_CUTS`] cuts. Faults of the uplink and the adapter last across them.
fn schedule(seed: u64) -> Vec<Step> {
    let mut rng = Rng::with_seed(seed);
    let mut steps = Vec::new();

    for _ in 0..POWER_CUTS {
        if rng.u8(..5) == 0 {
            // A cut during the boot or the recovery.
            steps.extend([Step::Pause(Duration::from_millis(rng.u64(..15_000))), Step::Cut]);
            continue;
        }

        steps.push(Step::Collect);
        for _ in 0..rng.u8(1..4) {
            match rng.u8(..7) {
                0 => steps.extend([Step::Uplink(Uplink::Working), Step::Deliver]),
                1 => steps.push(Step::Uplink(Uplink::Working)),
                2 => steps.push(Step::Uplink(Uplink::Refusing)),
                3 => steps.push(Step::Uplink(Uplink::Silent)),
                4 => steps.extend([Step::Unplug, Step::Collect]),
                _ => steps.extend([Step::Unplug, Step::Plug, Step::Collect]),
            }
        }

        steps.push(Step::Pause(Duration::from_millis(rng.u64(..2_000))));
        steps.push(if rng.bool() { Step::CutAtAcknowledgement } else { Step::Cut });
    }

    steps.extend([Step::Uplink(Uplink::Working), Step::Plug, Step::Collect, Step::Deliver]);
    steps
}

struct Soak {
    site: Site,
    witness: Witness,
    /// The disk as it was at the last power-on.
    flushed_disk: PathBuf,
    write_log: PathBuf,
    /// Sum over all power cuts of the messages that were acknowledged, but had not reached the broker.
    at_risk: usize,
}

impl Soak {
    fn start(dir: &Path) -> Self {
        let mut site = Site::new(Options {
            dir: dir.to_owned(),
            machine: std::env::var_os("HUSK_BOARD").expect("a description of a board").into(),
            husk: built::binary("husk"),
            relay: built::binary("demo-site"),
            guests: built::guests(),
        })
        .expect("a site");

        let bridge = ports::reserve();
        let witness = Witness::start(bridge);
        site.board.forwards.push(Forward::FromBoard { from: WITNESS, to: witness.port });
        site.board.forwards.push(Forward::ToBoard { from: bridge, to: 1883 });

        let write_log = dir.join("writes");
        site.board.drive_options = Some(drive_options(&site.board.disk, &write_log));
        site.board.extra_args.extend(PLAIN_WRITES.split(' ').map(String::from));

        let mut soak = Self { site, witness, flushed_disk: dir.join("flushed.ext4"), write_log, at_risk: 0 };
        soak.power_on();
        soak.site.wait_for_api().expect("the board boots");

        let edit = |manifest: String| {
            (manifest.replace("mqtt://mqtt-bridge:1883", &format!("mqtt://{WITNESS}")))
                .replace("containerPort: 1883", "containerPort: 1883, hostPort: 1883")
                .replace("interval: 1s", "interval: 200ms")
        };
        soak.site.deploy(edit).expect("the manifests apply");
        soak
    }

    fn power_on(&mut self) {
        let mut copy = std::process::Command::new("cp");
        output(copy.arg("--sparse=always").arg(&self.site.board.disk).arg(&self.flushed_disk)).expect("a copy");

        // An empty log starts with a sector of zeroes.
        fs::write(&self.write_log, [0; 512]).expect("written");
        self.site.board.power_on().expect("the emulator starts");
    }

    fn cut_power(&mut self) {
        self.site.board.power_off();
        self.at_risk += self.undelivered().len();
        self.assert_no_crash();

        let disk = File::options().write(true).open(&self.flushed_disk).expect("a disk");
        WriteLog::read(&self.write_log).replay_flushed(&disk);
        fs::rename(&self.flushed_disk, &self.site.board.disk).expect("renamed");
        self.power_on();
    }

    fn assert_no_crash(&self) {
        let console = String::from_utf8_lossy(&fs::read(self.site.board.console()).expect("a console")).into_owned();
        assert!(!console.contains("the agent exited") && !console.contains("Kernel panic"), "{console}");
    }

    fn perform(&mut self, step: Step) {
        match step {
            Step::Uplink(Uplink::Working) => self.site.uplink.restore(),
            Step::Uplink(Uplink::Refusing) => self.site.uplink.cut(),
            Step::Uplink(Uplink::Silent) => self.site.uplink.silence(),
            Step::Unplug => self.site.board.unplug().expect("unplugged"),
            Step::Plug => self.site.board.plug().expect("plugged"),
            Step::Collect => self.collect(),
            Step::Deliver => self.deliver(),
            Step::Pause(time) => sleep(time),
            Step::CutAtAcknowledgement => {
                self.witness.wait_for_acknowledgement();
                self.cut_power();
            }
            Step::Cut => self.cut_power(),
        }
    }

    fn collect(&self) {
        let before = self.witness.acknowledged().len();
        let has_new = |prefix: &str, text: &str| {
            let is_wanted = |message: &&String| message.starts_with(prefix) && message.contains(text);
            self.witness.acknowledged()[before..].iter().filter(is_wanted).count() >= 3
        };

        wait_until("CAN frames", || Ok(has_new(CAN, "\"data\":"))).expect("the bus is read");
        if self.site.board.is_plugged() {
            wait_until("the meter", || Ok(has_new(METER, "\"voltage\":2"))).expect("the meter is read");
            assert_eq!(self.site.board.adapter_framing().as_deref(), Some("8E1"));
        }
    }

    fn deliver(&self) {
        let awaited: HashSet<String> = self.witness.acknowledged().into_iter().collect();
        let lost = || self.undelivered().into_iter().filter(|message| awaited.contains(message)).collect::<Vec<_>>();
        let waited = wait_until("the delivery", || Ok(lost().is_empty()));
        assert!(waited.is_ok(), "acknowledged, but not delivered: {:#?}", lost());
    }

    fn undelivered(&self) -> Vec<String> {
        let mut messages = self.witness.acknowledged();
        let delivered: HashSet<String> = self.site.broker.messages().into_iter().collect();
        messages.retain(|message| !delivered.contains(message));
        messages
    }

    /// Asserts that each source's acknowledged messages first arrived in order, and that no message is damaged.
    fn assert_order(&self) {
        let delivered = self.site.broker.messages();
        for message in &delivered {
            let (_, payload) = message.split_once(' ').expect("a topic");
            assert!(payload.parse::<Value>().is_ok_and(|reading| reading.get("time").is_some()), "{message}");
        }

        let acknowledged = self.witness.acknowledged();
        for source in [METER, CAN] {
            let common = |messages: &[String], others: &[String]| {
                let mut others: HashSet<String> = others.iter().cloned().collect();
                let first_of_source = |message: &&String| message.starts_with(source) && others.remove(*message);
                messages.iter().filter(first_of_source).cloned().collect::<Vec<_>>()
            };
            assert_eq!(common(&delivered, &acknowledged), common(&acknowledged, &delivered));
        }
    }
}

impl Drop for Soak {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for args in [&["describe", "pods"][..], &["get", "events"]] {
                eprintln!("{}", output(&mut self.site.husk(args)).unwrap_or_else(|error| error.to_string()));
            }
        }
    }
}

#[test]
fn no_acknowledged_reading_is_lost() {
    if !crate::boards::demo_site::is_possible() {
        return;
    }

    let seeds = std::env::var("HUSK_SEEDS").unwrap_or("0..1".into());
    let (first, end) = seeds.split_once("..").expect("HUSK_SEEDS is FIRST..END");
    for seed in first.parse().expect("a first seed")..end.parse().expect("an end") {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("site-soak/{seed}"));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("a directory");
        println!("seed {seed}: logs are in {}; repeat with `cargo xtask soak --site --seed {seed}`", dir.display());

        let mut soak = Soak::start(&dir);
        for step in schedule(seed) {
            println!("  {step:?}");
            soak.perform(step);
        }

        soak.assert_order();
        soak.assert_no_crash();
        assert!(soak.at_risk > 0, "no power cut hit a backlog");

        let delivered = soak.site.broker.messages();
        let repeated = delivered.len() - delivered.iter().collect::<HashSet<_>>().len();
        println!(
            "seed {seed} passed: {} messages acknowledged, none lost, {repeated} repeated; backlog at the cuts: {}",
            soak.witness.acknowledged().len(),
            soak.at_risk
        );
    }
}
