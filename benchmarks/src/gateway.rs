//! The gateway images on a lossy bus, and with a mock of AWS IoT Core. All cases run at once, and are mostly idle.

mod frame_loss;

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::{self, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use husk_test_support::mqtt::{Account, Cloud, Publisher, Service};
use husk_test_support::pki::{Pki, secret};
use husk_test_support::ports;
use husk_test_support::wait::{Wait, try_until};
use serde_json::json;
use xtask::run::target_dir;

use super::loop_disk::LoopDisk;
use super::running_agent::{BenchAgent, PODS, pod};

/// Duration of the cases with one reading per second, and the time limit for a backlog.
const SECONDS: u64 = 480;
const BACKLOG: u64 = 10_000;
/// The mock's limit, in messages per second.
const RATE_LIMIT: u64 = 100;
const TOPIC: &str = "modbus/bench/meter";
/// A topic on which the mock closes the connection, because it lacks the device's name.
const DENIED_TOPIC: &str = "modbus/other/meter";

/// A variable of the bridge, or `None` for its defaults.
type Setting = Option<(&'static str, &'static str)>;

const PACED: Setting = Some(("MQTT_MAX_RATE", "95"));
const DELAYED: Setting = Some(("COMMIT_DELAY", "50s"));

#[derive(Clone, Copy, PartialEq)]
enum Case {
    Drain,
    Online,
    Denied,
    Outage,
}

const CASES: [(Case, Setting); 7] = [
    (Case::Drain, PACED),
    (Case::Drain, None),
    (Case::Online, None),
    (Case::Denied, None),
    (Case::Outage, None),
    (Case::Online, DELAYED),
    (Case::Outage, DELAYED),
];

/// Runs the benchmark and prints its tables.
pub(super) fn measure(husk: &Path) -> Result<()> {
    let dir = target_dir().join("bench").join("gateway-disks");
    fs::create_dir_all(&dir)?;
    let pki = Pki::new(&dir);

    let mut agent = BenchAgent::named(husk, "gateway-bridges")?;
    agent.guests = &[];
    agent.start()?;
    agent.request("POST", "/api/v1/namespaces/default/secrets", Some(&secret("tls", &pki.files()).parse()?))?;

    let mut bridges = Vec::new();
    for (index, (case, setting)) in CASES.into_iter().enumerate() {
        let name = format!("bridge-{index}");
        bridges.push(Bridge::start(&agent, &pki, &name, dir.join(&name), case, setting)?);
    }

    thread::scope(|scope| {
        let bus = scope.spawn(|| frame_loss::run(husk));
        let rows: Vec<_> = bridges.iter_mut().map(|bridge| scope.spawn(move || bridge.run())).collect();

        println!("\nmqtt-bridge with 100-byte readings, mutual TLS and the limits of AWS IoT Core");
        println!("Daily figures are extrapolated from {SECONDS} s at one reading per second.");
        println!("Traffic excludes TCP and IP headers. Flash counts the sectors written to the queue's ext4 device.\n");
        println!("| Settings | Case | Result |\n|---|---|---|");
        for (row, (_, setting)) in rows.into_iter().zip(CASES) {
            let setting = setting.map_or("Defaults".into(), |(name, value)| format!("`{name}={value}`"));
            println!("| {setting} | {} |", join(row)?);
        }

        println!("\n{}", join(bus)?);
        anyhow::Ok(())
    })?;
    agent.stop()
}

fn join(thread: ScopedJoinHandle<'_, Result<String>>) -> Result<String> {
    thread.join().map_err(|_| anyhow!("a case panicked"))?
}

/// A running bridge with its own disk, broker and publisher.
struct Bridge {
    case: Case,
    disk: LoopDisk,
    cloud: Cloud,
    publisher: Publisher,
}

impl Bridge {
    fn start(agent: &BenchAgent, pki: &Pki, name: &str, dir: PathBuf, case: Case, setting: Setting) -> Result<Self> {
        let cloud = Cloud::start("127.0.0.1:0", Account::new(Service::Aws, "bench"), &pki.server_files());
        let port = ports::reserve();
        let mut env = vec![
            ("MQTT_URL", format!("mqtts://broker:{}", cloud.port())),
            ("MQTT_CLIENT_ID", "bench".into()),
            ("LISTEN_PORT", port.to_string()),
            ("LISTEN_METRICS_PORT", ports::reserve().to_string()),
        ];
        env.extend(setting.map(|(name, value)| (name, value.to_owned())));

        let mut bridge = pod(name, &["mqtt-bridge"]);
        bridge["metadata"]["annotations"]["husk.dev/tls"] =
            format!("[{{host: broker, port: {}, volume: tls}}]", cloud.port()).into();
        let spec = &mut bridge["spec"];
        spec["hostNetwork"] = true.into();
        spec["hostAliases"] = json!([{"ip": "127.0.0.1", "hostnames": ["broker"]}]);
        spec["volumes"] =
            json!([{"name": "data", "hostPath": {"path": dir}}, {"name": "tls", "secret": {"secretName": "tls"}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        spec["containers"][0]["env"] = env.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();

        let disk = LoopDisk::mount(dir)?;
        agent.request("POST", PODS, Some(&bridge))?;
        try_until(|| (cloud.record().logins > 0).then_some(())).context("the bridge does not connect")?;
        Ok(Self { case, disk, cloud, publisher: Publisher::connect("127.0.0.1", port)? })
    }

    /// Returns the cells with the case and its result.
    fn run(&mut self) -> Result<String> {
        Ok(match self.case {
            Case::Drain => format!("Backlog of {BACKLOG} | {}", self.drain()?),
            Case::Online => format!("Online | {}", self.steady()?),
            Case::Denied => format!("Also one denied message per second | {}", self.steady()?),
            Case::Outage => {
                self.cloud.go_down();
                format!("Outage | {}", self.steady()?)
            }
        })
    }

    fn drain(&mut self) -> Result<String> {
        self.cloud.go_down();
        for number in 0..BACKLOG {
            self.publisher.send(TOPIC, &reading(number))?;
        }
        self.publisher.flush()?;

        self.cloud.come_up();
        try_until(|| (self.delivered() > 0).then_some(())).context("the bridge does not reconnect")?;
        let started = Instant::now();
        let wait = Wait::DEFAULT.timeout(Duration::from_secs(SECONDS)).interval(Duration::from_millis(500));
        if wait.try_until(|| (self.delivered() == BACKLOG).then_some(())).is_none() {
            return Ok(format!("Only {} delivered in {SECONDS} s", self.delivered()));
        }

        let seconds = started.elapsed().as_secs_f64();
        let ratio = seconds / (BACKLOG / RATE_LIMIT) as f64;
        Ok(format!("{seconds:.0} s, {ratio:.2} times the minimum; {} throttled", self.cloud.record().throttled))
    }

    /// Publishes in real time, because ext4 and the bridge also write on timers.
    fn steady(&mut self) -> Result<String> {
        let written = self.disk.written()?;
        let before = self.cloud.record();
        let started = Instant::now();

        for second in 1..=SECONDS {
            self.publisher.send(TOPIC, &reading(second))?;
            if self.case == Case::Denied {
                self.publisher.send(DENIED_TOPIC, &reading(second))?;
            }
            sleep(Duration::from_secs(second).saturating_sub(started.elapsed()));
        }
        self.publisher.flush()?;

        let after = self.cloud.record();
        let daily = |bytes: u64| (bytes * 86_400 / SECONDS) as f64 / f64::from(1 << 20);
        Ok(format!(
            "Flash {:.0} MiB/day; traffic {:.1} MiB/day; {} reconnections; {} of {SECONDS} delivered",
            daily(self.disk.written()? - written),
            daily((after.bytes - before.bytes) as u64),
            after.logins - before.logins,
            self.delivered()
        ))
    }

    fn delivered(&self) -> u64 {
        self.cloud.record().messages.iter().collect::<HashSet<_>>().len() as u64
    }
}

fn reading(number: u64) -> String {
    format!("{number:0100}")
}
