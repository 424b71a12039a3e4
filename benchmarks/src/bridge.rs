//! The image `mqtt-bridge` beside mosquitto's bridge, each with its data on an ext4 loop device.

pub(super) mod peers;

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;
use xtask::run::target_dir;

use self::peers::{Cloud, Publisher, free_port, mosquitto};
use super::loop_disk::LoopDisk;
use super::running_agent::{BenchAgent, PODS, pod};

/// Time for which the publisher sends as fast as it can.
const LOAD_TIME: Duration = Duration::from_secs(2);
/// Number of readings whose writes are measured one at a time.
const SINGLE_READINGS: u64 = 64;

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    let dir = target_dir().join("bench").join("bridge");
    fs::create_dir_all(&dir)?;

    println!("\nMQTT bridges: 100-byte readings at QoS 1, from the publisher to a subscriber of the upstream broker\n");
    println!(
        "| Bridge | A power cut loses | Messages/s, bursts of 20 | Of 500 | Device bytes per reading, bursts of 20 \
         | Of 500 | Singly | Singly, in an outage | Resident KiB |\n|---|---|---|---|---|---|---|---|---|"
    );

    for interval in ["100ms", "0"] {
        println!(
            "| mqtt-bridge, `COMMIT_INTERVAL={interval}` | Nothing acknowledged | {} |",
            guest(husk, &dir, interval)?
        );
    }
    for (name, loss, settings) in [
        ("default persistence", "Up to 30 minutes", ""),
        (
            "saving every change",
            "Messages acknowledged since the last save",
            "autosave_interval 1\nautosave_on_changes true",
        ),
    ] {
        println!("| mosquitto, {name} | {loss} | {} |", native(&dir, settings)?);
    }
    Ok(())
}

/// Measures `mqtt-bridge`, and returns the cells of its row.
fn guest(husk: &Path, dir: &Path, commit_interval: &str) -> Result<String> {
    let disk = LoopDisk::mount(dir.join("disk"))?;
    let cloud = Cloud::start(dir)?;
    let port = free_port()?;

    // The baseline has one pod, so that the difference excludes the start of the engine.
    let mut agent = BenchAgent::new(husk)?;
    agent.start()?;
    agent.request("POST", PODS, Some(&pod("idle", &["pause"])))?;
    agent.wait_for_running_containers(1)?;
    let baseline = agent.proc_value("status", "VmRSS")?;

    let env = [
        ("MQTT_URL", format!("mqtt://127.0.0.1:{}", cloud.port)),
        ("MQTT_CLIENT_ID", "bench".into()),
        ("COMMIT_INTERVAL", commit_interval.into()),
        ("LISTEN_PORT", port.to_string()),
        ("LISTEN_METRICS_PORT", free_port()?.to_string()),
    ];
    let mut bridge = pod("bridge", &["mqtt-bridge"]);
    let spec = &mut bridge["spec"];
    spec["hostNetwork"] = true.into();
    spec["volumes"] = json!([{"name": "data", "hostPath": {"path": dir.join("disk")}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec["containers"][0]["env"] = env.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    agent.request("POST", PODS, Some(&bridge))?;

    let cells = exercise(port, cloud, &disk)?;
    let resident = agent.proc_value("status", "VmRSS")?;
    Ok(format!("{cells} | {} in addition to the agent's {baseline}", resident.saturating_sub(baseline)))
}

/// Measures mosquitto's bridge, and returns the cells of its row.
fn native(dir: &Path, settings: &str) -> Result<String> {
    let disk = LoopDisk::mount(dir.join("disk"))?;
    let cloud = Cloud::start(dir)?;
    let port = free_port()?;

    let settings = format!(
        "persistence true\npersistence_location {}/disk/\n{settings}\n\
         connection cloud\naddress 127.0.0.1:{}\ntopic meters/# out 1",
        dir.display(),
        cloud.port
    );
    let bridge = mosquitto(&dir.join("bridge.conf"), port, &settings)?;

    let cells = exercise(port, cloud, &disk)?;
    let status = fs::read_to_string(format!("/proc/{}/status", bridge.0.id()))?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(format!("{cells} | {}", resident.trim().trim_end_matches(" kB")))
}

/// Runs the workloads against the bridge on `port`, and returns the cells for its throughput and its writes.
fn exercise(port: u16, cloud: Cloud, disk: &LoopDisk) -> Result<String> {
    let mut publisher = Publisher::connect(port)?;
    publisher.publish(1)?;
    cloud.wait_for_messages(1)?;

    let mut rates = Vec::new();
    let mut writes = Vec::new();
    for burst in [20, 500] {
        let written = disk.written()?;
        let sent = publisher.sent;
        let started = Instant::now();
        while started.elapsed() < LOAD_TIME {
            publisher.publish(burst)?;
        }
        cloud.wait_for_messages(publisher.sent)?;

        let count = publisher.sent - sent;
        rates.push((count as f64 / started.elapsed().as_secs_f64()) as u64);
        writes.push((disk.written()? - written) / count);
    }

    writes.push(bytes_per_single_reading(&mut publisher, disk)?);
    drop(cloud);
    writes.push(bytes_per_single_reading(&mut publisher, disk)?);

    Ok(rates.iter().chain(&writes).map(u64::to_string).collect::<Vec<_>>().join(" | "))
}

fn bytes_per_single_reading(publisher: &mut Publisher, disk: &LoopDisk) -> Result<u64> {
    let written = disk.written()?;
    for _ in 0..SINGLE_READINGS {
        publisher.publish(1)?;
        sleep(Duration::from_millis(100));
    }
    Ok((disk.written()? - written) / SINGLE_READINGS)
}
