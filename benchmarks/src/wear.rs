//! Writes to the block device, including the journal and metadata of ext4. Each workload has its own agent and loop
//! device, and all run at the same time.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::loop_disk::LoopDisk;
use super::running_agent::{BenchAgent, PODS};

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

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path, minutes: u16) -> Result<()> {
    ensure!(minutes > 0, "--minutes: must be at least 1");
    let mut nodes = Vec::new();
    for (n, (_, workload, _)) in ROWS.into_iter().enumerate() {
        let mut agent = BenchAgent::named(husk, &format!("wear-{n}"))?;
        let disk = LoopDisk::mount(agent.data_dir())?;
        agent.configure("cacheDir", agent.data_dir().join("modules").to_string_lossy());
        agent.configure("devices", json!({"serial.husk.dev/gone": {"path": agent.data_dir().join("gone")}}));
        agent.start()?;
        workload.apply(&agent)?;
        nodes.push((agent, disk));
    }

    // Compiling the image writes its code once, which must precede the window.
    for (agent, _) in &nodes {
        agent.poll_until(Duration::from_secs(1), |_| {
            Ok(fs::read_dir(agent.data_dir().join("modules"))?.next().map(drop))
        })?;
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

    // An unused volume does not keep a pod from starting.
    let mounts = ["spool", "v"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    container["volumeMounts"] = mounts[..volumes.len()].into();
    spec["volumes"] = volumes.into();
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("p{n}")}, "spec": spec})
}
