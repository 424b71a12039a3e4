//! A long outage of a joined board, with other faults in it.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::boards::api::PODS;
use crate::boards::board::{until, until_within};
use crate::boards::site::{self, ADDRESS, Site, is_ready};
use crate::boards::workstation::{Workstation, manifest, pod, stdout_of};

const OUTAGE: Duration = Duration::from_secs(600);
/// Fills the disk soon after a trigger, like a queue that cannot be forwarded, and keeps it full.
const SPOOL: &str = "until test -e /spool/data; do sleep 1; done; sleep 10; \
    while true; do cat /dev/zero >> /spool/data; sync /spool/data; echo filled; sleep 10; done";

#[test]
fn board_rejoins_after_outage_with_power_cut_and_full_disk() {
    let Some(site) = Site::enter() else { return };
    let shell = |name: &str, script: &str| {
        let mut pod = pod(name, "busybox", &[]);
        pod["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
        pod
    };
    let greeter = |name| shell(name, "echo boot $(cat /proc/sys/kernel/random/boot_id); sleep 100000");

    let workstation = Workstation::with(&[greeter("bundled")]);
    workstation.write("data/pods/from-yaml.yaml", manifest(&[greeter("from-yaml")]));
    workstation.write("data/join.txt", site.join_command());
    let mut board = site::board(workstation);
    board.power_on();
    let node = site.wait_for_node();

    let mut spool = shell("spool", SPOOL);
    spool["spec"]["volumes"] = json!([{"name": "spool", "emptyDir": {}}]);
    spool["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "spool", "mountPath": "/spool"}]);
    for mut pod in [spool, greeter("from-cluster")] {
        pod["spec"]["runtimeClassName"] = "husk-offline".into();
        site.plane.create(PODS, &pod);
    }
    let greeters = ["bundled", "from-yaml", "from-cluster"];
    let greeting = |name| site.wait_for_log(&site.wait_for_pod(name, is_ready), "app", "boot ");
    let before = greeters.map(greeting);
    site.wait_for_pod("spool", is_ready);
    stdout_of(site.plane.kubectl().args(["exec", "spool", "--", "touch", "/spool/data"]));

    // The board keeps its carrier, but no packet returns to it.
    let black_hole = |action| stdout_of(Command::new("ip").args(["route", action, "blackhole", ADDRESS]));
    black_hole("add");
    let end = Instant::now() + OUTAGE;
    // Each console command is a process that takes the emulated CPU from the guest, so the polls are rare.
    until_within(OUTAGE, "a full disk", || {
        board.type_line("logs spool");
        thread::sleep(Duration::from_secs(20));
        board.console().contains("filled").then_some(())
    });
    site.wait_for_pod("from-cluster", |pod| !is_ready(pod));

    board.cut();
    board.power_on();
    board.query_console("get events", "DiskFull");

    thread::sleep(end.saturating_duration_since(Instant::now()));
    assert!(!is_ready(&site.plane.get("/api/v1/nodes")["items"][0]), "the link is not cut");
    black_hole("delete");
    assert_eq!(site.wait_for_node()["metadata"]["uid"], node["metadata"]["uid"]);

    // The disk is still full. Deleting the pod through the cluster frees it.
    let spool = format!("{PODS}/spool");
    site.plane.delete(&spool);
    until("the deletion", || (site.plane.request("GET", &spool, None).0 == 404).then_some(()));
    for (name, first_boot) in greeters.into_iter().zip(before) {
        until(name, || (greeting(name) != first_boot).then_some(()));
    }
    assert!(!board.console().contains("the agent exited"));
}
