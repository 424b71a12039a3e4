//! The memory, descriptors, mappings and disk space of a small node over a year of events.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use husk_test_support::small_machine::SmallMachine;
use husk_test_support::wat::{guest, guest_with};
use serde_json::{Value, json};
use xtask::run::{cargo, output, run_quietly, target_dir};

use crate::network::print_header;
use crate::running_agent::{BenchAgent, PODS};
use crate::weight::counters::{anonymous_kb, cpu_ms, files_kb};
use crate::weight::incompressible_base64;

/// Default number of runs of the hourly CronJob.
pub(super) const CRON_RUNS: usize = 8760;
const WEEKS: usize = 52;
/// The images and the code of a year's releases do not fit on a disk of this size.
const DISK_MIB: u32 = 40;
/// The default of `imageGCHighThresholdPercent`.
const MAX_DISK_PERCENT: f64 = 85.0;
/// The default of `husk.logs.maxSize`.
const MAX_LOGS_MIB: f64 = 32.0;
/// Factor by which the agent's timers run faster. Its wall clock also jumps to each run of the CronJob.
const SPEED: u32 = 10;
/// The agent's time over which a quarter is sampled. It includes one garbage collection of images.
const SAMPLE_TIME: Duration = Duration::from_secs(330);
const SAMPLES: u32 = 30;

const CRON_JOB: &str = "/apis/batch/v1/namespaces/default/cronjobs/report";

/// The resources that the agent holds between events.
struct Usage {
    memory_mib: f64,
    descriptors: usize,
    mappings: usize,
    disk_mib: f64,
    logs_mib: f64,
}

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path, cron_runs: usize) -> Result<()> {
    let husk = husk.canonicalize()?;
    let clock = clock_library(&husk)?;

    // The thread keeps the machine's namespaces from other sections.
    let year = thread::spawn(move || Node::start(husk, &clock)?.age(cron_runs));
    check(&year.join().map_err(|_| anyhow!("a measurement panicked"))??)
}

/// Returns the library that changes the agent's clocks. A debug build has it beside the binary.
pub(super) fn clock_library(husk: &Path) -> Result<PathBuf> {
    const FILE: &str = "examples/libclock.so";
    if husk.with_file_name(FILE).exists() {
        return Ok(husk.with_file_name(FILE));
    }

    run_quietly(cargo().args(["build", "--package", "husk-prerequisites", "--example", "clock"]))?;
    Ok(target_dir().join("debug").join(FILE))
}

/// Checks the disk in every quarter, and that the second half of the year has added no more than noise.
fn check(quarters: &[Usage]) -> Result<()> {
    for usage in quarters {
        let percent = 100.0 * usage.disk_mib / f64::from(DISK_MIB);
        ensure!(percent <= MAX_DISK_PERCENT, "the disk is {percent:.0} % full, above imageGCHighThresholdPercent");
        ensure!(usage.logs_mib <= MAX_LOGS_MIB, "the saved logs exceed husk.logs.maxSize");
    }

    let middle = &quarters[1];
    let last = &quarters[3];
    ensure!(last.memory_mib <= middle.memory_mib * 1.1, "the agent's memory does not level off");
    // Both margins are below the 26 releases of half a year.
    ensure!(last.descriptors <= middle.descriptors + 8, "the agent's descriptors do not level off");
    ensure!(last.mappings <= middle.mappings + 24, "the agent's mappings do not level off");
    Ok(())
}

struct Node {
    husk: PathBuf,
    agent: BenchAgent,
    machine: SmallMachine,
}

impl Node {
    fn start(husk: PathBuf, clock: &Path) -> Result<Self> {
        let mut agent = BenchAgent::named(&husk, "ageing")?;
        let machine = SmallMachine::enter(&agent.data_dir(), DISK_MIB)
            .context("cannot create a mount namespace; run the benchmark as root")?;

        let back_off = "crashLoopBackOff: {maxContainerRestartPeriod: 2s}";
        agent.kubelet_settings = format!("{}\n{back_off}\n", SmallMachine::reservation()).leak();
        agent.guests = &[];
        agent.configure("cacheDir", agent.data_dir().join("modules").to_string_lossy());
        agent.configure("compileMemory", "1Gi");
        // Jumps of the wall clock do not refill the write budgets, so they start with the amount of a year.
        agent.configure("writesPerDay", "182Gi");
        agent.configure("logs", json!({"writesPerDay": "45Gi"}));

        let mut node = Self { husk, agent, machine };
        let preload = format!("LD_PRELOAD={}", clock.display());
        let wall = format!("HUSK_TEST_WALL={}", node.path("wall").display());
        node.agent.start_with_wrapper(&["env", &preload, &wall, &format!("HUSK_TEST_SPEED={SPEED}")])?;
        node.machine.charge(node.agent.pid()?);
        Ok(node)
    }

    /// Runs the year, and returns the usage after each quarter.
    fn age(&self, cron_runs: usize) -> Result<Vec<Usage>> {
        let crash = guest("(call $say {cannot reach the sensor\n}) (call $exit (i32.const 1))");
        self.apply("v1", "Pod", "crasher", &self.pod("crasher", "Always", &crash)?)?;

        let report = self.pod("report", "Never", &guest("(call $say {report sent\n})"))?;
        let schedule = json!({"schedule": "@hourly", "jobTemplate": {"spec": {"template": {"spec": report}}}});
        self.apply("batch/v1", "CronJob", "report", &schedule)?;

        let events = ["CronJob runs", "Releases", "Crashes"];
        print_header(
            &[&events[..], &["Anonymous memory, MiB", "Descriptors", "Mappings", "Disk, MiB", "Logs, MiB"]].concat(),
        );

        let mut quarters = Vec::new();
        for week in 1..=WEEKS {
            self.release(week).with_context(|| format!("release {week}"))?;

            let runs = cron_runs * week / WEEKS;
            for hour in cron_runs * (week - 1) / WEEKS + 1..=runs {
                self.run_cron_job(hour).with_context(|| format!("run {hour} of the CronJob"))?;
            }

            if week % (WEEKS / 4) == 0 {
                let usage = self.usage()?;
                let Usage { memory_mib, descriptors, mappings, disk_mib, logs_mib } = usage;
                let crashes = &self.get(&format!("{PODS}/crasher"))?["status"]["containerStatuses"][0]["restartCount"];
                print!("| {runs} | {week} | {crashes} ");
                println!("| {memory_mib:.1} | {descriptors} | {mappings} | {disk_mib:.1} | {logs_mib:.1} |");
                quarters.push(usage);
            }
        }

        println!("\nCPU time of the agent: {:.0} s", cpu_ms(&self.agent)? / 1000.0);
        Ok(quarters)
    }

    /// Uploads a new module of 400 kB, and waits until it has passed its trial and replaced the previous one.
    fn release(&self, week: usize) -> Result<()> {
        let data: String = (0..6).map(|part| incompressible_base64(&format!("{week}.{part}"))).collect();
        let module = guest_with(8, &format!("(data (i32.const 65536) {data:?})"), "(call $sleep)");

        let labels = json!({"app": "meter"});
        let metadata = json!({"labels": labels, "annotations": {"husk.dev/trial": "5s", "week": week.to_string()}});
        let template = json!({"metadata": metadata, "spec": self.pod("meter", "Always", &module)?});
        self.apply(
            "apps/v1",
            "Deployment",
            "meter",
            &json!({"selector": {"matchLabels": labels}, "template": template}),
        )?;

        self.agent.poll_until(Duration::from_millis(200), |_| {
            let pods = self.get(&format!("{PODS}?labelSelector=app%3Dmeter"))?;
            let Some([pod]) = pods["items"].as_array().map(Vec::as_slice) else { return Ok(None) };

            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            let is_committed =
                conditions.any(|condition| condition["type"] == "husk.dev/Committed" && condition["status"] == "True");
            Ok((is_committed && pod["metadata"]["annotations"]["week"] == metadata["annotations"]["week"])
                .then_some(()))
        })
    }

    /// Advances the wall clock to an hour of the year, and waits until the CronJob has succeeded again.
    fn run_cron_job(&self, hour: usize) -> Result<()> {
        let before = self.get(CRON_JOB)?;
        fs::write(self.path("wall.new"), (hour * 3600).to_string())?;
        fs::rename(self.path("wall.new"), self.path("wall"))?;

        // A change of the object makes its controller read the clock.
        let patch = json!({"metadata": {"annotations": {"hour": hour.to_string()}}});
        self.agent.request_with_type("PATCH", CRON_JOB, Some(&patch), "application/merge-patch+json")?;

        self.agent.poll_until(Duration::from_millis(20), |_| {
            let status = &self.get(CRON_JOB)?["status"];
            let has_changed = |field: &str| status[field] != before["status"][field];
            Ok((has_changed("lastScheduleTime") && has_changed("lastSuccessfulTime")).then_some(()))
        })
    }

    /// Returns the minima of several samples, which exclude the resources of a crash that is in progress.
    fn usage(&self) -> Result<Usage> {
        let mut memory_kb = f64::MAX;
        let mut descriptors = usize::MAX;
        let mut mappings = usize::MAX;

        for _ in 0..SAMPLES {
            thread::sleep(SAMPLE_TIME / SPEED / SAMPLES);
            memory_kb = memory_kb.min(anonymous_kb(&self.agent)?);
            descriptors = descriptors.min(self.agent.open_files()?);
            mappings = mappings.min(fs::read_to_string(format!("/proc/{}/maps", self.agent.pid()?))?.lines().count());
        }

        // `du` fails if the crash loop removes a file during the scan.
        let logs = self.agent.data_dir().join("pod-logs");
        let logs_kb = self.agent.poll_until(Duration::from_millis(100), |_| Ok(files_kb(&logs).ok()))?;
        let disk_mib = self.machine.disk_kb() as f64 / 1024.0;
        Ok(Usage { memory_mib: memory_kb / 1024.0, descriptors, mappings, disk_mib, logs_mib: logs_kb / 1024.0 })
    }

    /// Writes a module, and returns the spec of a pod that runs it.
    fn pod(&self, name: &str, restart_policy: &str, module: &str) -> Result<Value> {
        let image = format!("./{name}.wat");
        fs::write(self.path(&image), module)?;

        let containers = json!([{"name": "app", "image": image}]);
        Ok(json!({"restartPolicy": restart_policy, "terminationGracePeriodSeconds": 1, "containers": containers}))
    }

    /// Applies an object with `husk apply`, which uploads its module.
    fn apply(&self, api_version: &str, kind: &str, name: &str, spec: &Value) -> Result<()> {
        let manifest = self.path("object.json");
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        fs::write(&manifest, object.to_string())?;

        let mut apply = Command::new(&self.husk);
        output(apply.args(["apply", "-f"]).arg(manifest).env("HUSK_SOCKET", self.agent.socket())).map(drop)
    }

    fn get(&self, path: &str) -> Result<Value> {
        Ok(self.agent.request("GET", path, None)?.parse()?)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.agent.data_dir().with_file_name(name)
    }
}
