//! Loops that stall: their restart, `/livez` and the watchdog. The agent's clocks run fast.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use husk_test_support::world::World;

use crate::agent::bundles::{build, deliver};
use crate::agent::clocks::clock_library;
use crate::agent::ext4::Disk;
use crate::agent::service::MockSystemd;

const CONFIG_MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: late}}";

/// Starts an agent under a watchdog of one minute, which passes in a second.
fn start_fast(world: &mut World) -> MockSystemd {
    let systemd = MockSystemd::attach(world, "60000000");
    world.environment.extend([("LD_PRELOAD", clock_library()), ("HUSK_TEST_SPEED", "60".into())]);
    world.start();
    while systemd.receive() != "WATCHDOG=1" {}
    systemd
}

fn counter(world: &World, metric: &str, name: &str) -> Option<u64> {
    let series = format!("husk_loop_{metric}_total{{loop=\"{name}\"}} ");
    world.get("/metrics")?.body.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn wait_for_next_stall(world: &mut World, name: &str) {
    let before = world.until("the metric", |world| counter(world, "stalls", name));
    world.until("a stall", |world| counter(world, "stalls", name).filter(|stalls| *stalls > before));
}

fn assert_fails_liveness(world: &mut World, systemd: &MockSystemd, name: &str) {
    world
        .until("/livez fails", |world| world.get("/livez").filter(|live| live.code == 500 && live.body.contains(name)));

    // The first wait lets a heartbeat arrive that was already sent.
    wait_for_next_stall(world, name);
    systemd.drain();
    wait_for_next_stall(world, name);
    assert_eq!(systemd.drain(), [""; 0]);
}

/// This also fails if any loop does not mark its wait for work, because that loop has failed by now.
fn assert_recovers(world: &mut World, systemd: &MockSystemd) {
    world.until("/livez passes", |world| world.get("/livez").filter(|live| live.code == 200));
    assert!(counter(world, "stalls", "cpu-scheduler").is_some(), "the guest threads are not supervised");
    assert_eq!(systemd.receive(), "WATCHDOG=1");
}

/// Delivers a bundle, whose import blocks until the returned lock of the image store is dropped.
fn block_import(world: &World) -> File {
    let bundle = build(world, "edge.tar", &["web"], &[]);
    fs::create_dir_all(world.data.join("images")).expect("a directory");
    let lock = File::create(world.data.join("images/lock")).expect("a file");
    lock.lock().expect("locked");
    deliver(world, &bundle, "edge.tar");
    lock
}

/// A mount point whose writes block until this value is dropped.
struct Frozen(PathBuf);

impl Frozen {
    fn new(disk: &Disk) -> Self {
        let status = Command::new("fsfreeze").arg("--freeze").arg(&disk.mount_point).status();
        assert!(status.expect("fsfreeze starts").success());
        Self(disk.mount_point.clone())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0).status();
    }
}

#[test]
fn stalled_loop_is_restarted_and_then_fails_liveness() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    let systemd = start_fast(&mut world);

    let frozen = Frozen::new(&disk);
    fs::write(world.path("manifests/late.yaml"), CONFIG_MAP).expect("written");
    world.event("edge-7", "LoopRestarted", "manifest-objects");
    assert!(world.log().contains("loop manifest-objects made no progress for 180s; restarting it"));
    assert_fails_liveness(&mut world, &systemd, "manifest-objects");
    assert!(world.until("the metric", |world| counter(world, "restarts", "manifest-objects")) >= 2);

    drop(frozen);
    assert_recovers(&mut world, &systemd);
    world.until("the ConfigMap", |world| {
        world.get("/api/v1/namespaces/default/configmaps/late").filter(|found| found.code == 200)
    });
}

#[test]
fn blocked_thread_fails_liveness_until_it_continues() {
    let mut world = World::without_agent(&[]);
    let systemd = start_fast(&mut world);

    let lock = block_import(&world);
    world.event("edge-7", "LoopStalled", "bundles");
    assert_fails_liveness(&mut world, &systemd, "bundles");

    drop(lock);
    assert_recovers(&mut world, &systemd);
    world.wait_until_running("web-edge-7");
}

#[test]
fn blocked_thread_does_not_prevent_exit() {
    let mut world = World::without_agent(&[]);
    let _systemd = start_fast(&mut world);

    let _lock = block_import(&world);
    wait_for_next_stall(&mut world, "bundles");
    assert!(world.terminate().is_some(), "{}", world.log());
}

#[test]
fn bundle_is_retried_after_io_error() {
    let mut world = World::without_agent(&[]);
    let bundle = build(&world, "edge.tar", &["web"], &[]);
    let _systemd = start_fast(&mut world);

    // The image store cannot be locked while this symlink points to itself.
    let lock = world.data.join("images/lock");
    fs::create_dir_all(world.data.join("images")).expect("a directory");
    std::os::unix::fs::symlink("lock", world.path("link")).expect("a symlink");
    fs::rename(world.path("link"), &lock).expect("moved");
    deliver(&world, &bundle, "edge.tar");
    world.event("edge-7", "BundleRefused", "symbolic links");

    fs::remove_file(lock).expect("removed");
    world.event("edge-7", "BundleTaken", "edge.tar");
}
