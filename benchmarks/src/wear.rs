//! Writes to the block device, including the journal and metadata of ext4. Each workload has its own agent and loop
//! device, and all run at the same time.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::disk;
use xtask::run::run_quietly;

use super::running_agent::{BenchAgent, PODS};

const DISK_BYTES: u64 = 512 << 20;
const WAITING_PODS: usize = 1000;
/// Minutes before the measurement. They fill the history of a CronJob, so that each later run also deletes a Job.
const WARM_UP: u64 = 4;
const CRON_JOBS: &str = "/apis/batch/v1/namespaces/default/cronjobs";

#[derive(Clone, Copy)]
enum Workload {
    Waiting,
    /// A minutely CronJob with this script.
    CronJob(&'static str),
}

/// The label, the workload and the target in MiB per day of each row.
const ROWS: [(&str, Workload, Option<f64>); 4] = [
    ("1,000 waiting pods", Workload::Waiting, Some(10.0)),
    ("Minutely CronJob that prints a line", Workload::CronJob("date"), Some(100.0)),
    ("The same, running for 10 s", Workload::CronJob("date; sleep 10"), Some(100.0)),
    ("Minutely CronJob that writes to `/tmp`", Workload::CronJob("date > /tmp/now"), None),
];

/// A file system with a board's settings. Dropping it unmounts it.
pub(super) struct LoopDisk(PathBuf);

impl LoopDisk {
    pub(super) fn mount(dir: PathBuf) -> Result<Self> {
        let image = dir.with_extension("img");
        fs::create_dir_all(&dir)?;
        fs::File::create(&image)?.set_len(DISK_BYTES)?;
        disk::make(&image, 0..DISK_BYTES, None)?;
        run_quietly(Command::new("mount").args(["-o", "loop,noatime"]).args([&image, &dir]))
            .context("cannot mount a loop device; run the benchmark as root")?;
        Ok(Self(dir))
    }

    /// Syncs the file system, and returns the bytes that its device has received.
    pub(super) fn written(&self) -> Result<u64> {
        run_quietly(Command::new("sync").arg("-f").arg(&self.0))?;
        let device = fs::metadata(&self.0)?.dev();
        let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xfff00));
        let counters = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))?;
        let sectors: u64 = counters.split_whitespace().nth(6).context("no count of written sectors")?.parse()?;
        Ok(sectors * 512)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = run_quietly(Command::new("umount").arg("--lazy").arg(&self.0));
        let _ = fs::remove_file(self.0.with_extension("img"));
    }
}

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path, minutes: u16) -> Result<()> {
    ensure!(minutes > 0, "--minutes: must be at least 1");
    let mut nodes = Vec::new();
    for (n, (_, workload, _)) in ROWS.into_iter().enumerate() {
        let mut agent = BenchAgent::named(husk, &format!("wear-{n}"))?;
        let disk = LoopDisk::mount(agent.data_dir())?;
        agent.configure("cacheDir", disk.0.join("modules").to_string_lossy());
        agent.configure("devices", json!({"serial.husk.dev/gone": {"path": disk.0.join("gone")}}));
        agent.start()?;
        workload.apply(&agent)?;
        nodes.push((agent, disk));
    }

    // Compiling the image writes its code once, which must precede the window.
    for (agent, disk) in &nodes {
        agent.poll_until(Duration::from_secs(1), |_| Ok(fs::read_dir(disk.0.join("modules"))?.next().map(drop)))?;
    }

    // The window starts and ends between two runs.
    let second = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() % 60;
    sleep(Duration::from_secs(WARM_UP * 60 + 50 - second));
    let sample =
        || -> Result<Vec<_>> { nodes.iter().map(|(agent, disk)| Ok([disk.written()?, estimate(agent)?])).collect() };
    let before = sample()?;
    sleep(Duration::from_secs(u64::from(minutes) * 60));
    let after = sample()?;

    println!("\n| Workload | Device, MiB per day | Agent's estimate | Target |\n|---|---|---|---|");
    let mut missed = Vec::new();
    for (n, (label, workload, target)) in ROWS.into_iter().enumerate() {
        workload.check(&nodes[n].0, minutes).context(label)?;
        let [device, estimate] = [0, 1].map(|column| {
            (after[n][column] - before[n][column]) as f64 * 1440.0 / f64::from(minutes) / f64::from(1 << 20)
        });
        println!(
            "| {label} | {device:.1} | {estimate:.1} | {} |",
            target.map(|mib| mib.to_string()).unwrap_or_default()
        );
        missed.extend(target.filter(|target| device >= *target).map(|_| label));
    }
    ensure!(missed.is_empty(), "above the target: {}", missed.join("; "));
    Ok(())
}

/// Returns the sum of the agent's own counters.
fn estimate(agent: &BenchAgent) -> Result<u64> {
    let metrics = agent.request("GET", "/metrics", None)?;
    let series = metrics.lines().filter(|line| line.starts_with("husk_written_bytes_total"));
    Ok(series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

impl Workload {
    fn apply(self, agent: &BenchAgent) -> Result<()> {
        let Self::CronJob(script) = self else {
            return (0..WAITING_PODS).try_for_each(|n| agent.request("POST", PODS, Some(&waiting_pod(n))).map(drop));
        };
        let spec = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": shell(script)}}}});
        let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec});
        agent.request("POST", CRON_JOBS, Some(&cron_job)).map(drop)
    }

    /// Fails unless the workload has behaved as its label states.
    fn check(self, agent: &BenchAgent, minutes: u16) -> Result<()> {
        let (path, pattern, expected) = match self {
            Self::Waiting => (PODS, r#""phase":"Pending""#, WAITING_PODS),
            // Events expire after an hour.
            Self::CronJob(_) => ("/api/v1/namespaces/default/events", "Job completed", minutes.min(45).into()),
        };
        let found = agent.request("GET", path, None)?.matches(pattern).count();
        ensure!(found >= expected, "{path} has {pattern} {found} times instead of {expected}");
        Ok(())
    }
}

fn shell(script: &str) -> Value {
    let container =
        json!({"name": "app", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script]});
    json!({"restartPolicy": "Never", "containers": [container]})
}

/// Returns a pod that waits for one of eight reasons. It has an emptyDir, which is set up before the missing volume.
fn waiting_pod(n: usize) -> Value {
    let mut spec = shell("true");
    let mut volumes = vec![json!({"name": "spool", "emptyDir": {}})];
    let container = &mut spec["containers"][0];
    match n % 8 {
        0 => container["envFrom"] = json!([{"secretRef": {"name": "gone"}}]),
        1 => container["envFrom"] = json!([{"configMapRef": {"name": "gone"}}]),
        2 => container["image"] = "gone:1".into(),
        3 => container["resources"] = json!({"limits": {"serial.husk.dev/gone": "1"}}),
        4 => volumes.push(json!({"name": "v", "secret": {"secretName": "gone"}})),
        5 => volumes.push(json!({"name": "v", "configMap": {"name": "gone"}})),
        6 => volumes.push(json!({"name": "v", "persistentVolumeClaim": {"claimName": "gone"}})),
        _ => volumes.push(json!({"name": "v", "hostPath": {"path": "/nonexistent/husk", "type": "Directory"}})),
    }
    spec["volumes"] = volumes.into();
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("p{n}")}, "spec": spec})
}
