//! System updates from an HTTPS server, requested through the board's API or through the Node in a real cluster.

use std::fs;
use std::process::Stdio;

use husk_control_plane::Authority;
use husk_update::{Phase, Slot, Status};
use serde_json::{Value, json};

use crate::boards::api::app;
use crate::boards::board::{Board, until};
use crate::boards::card::{NEWER, first_version};
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::lan::{self, Peer, ROUTER, TAP};
use crate::boards::site::{Site, is_ready};
use crate::boards::update_server::{State, UpdateServer};
use crate::boards::workstation::{Workstation, idle_pod, stdout_of};

const ADDRESS: &str = "10.0.2.15";

/// Returns a board on the local network that is powered off, and a server of the workstation's files that it trusts.
fn board_and_server(workstation: Workstation) -> (Board, UpdateServer) {
    let authority = Authority::generate();
    workstation.write("data/plant.pem", authority.own().certificate);
    workstation.write("data/config.yaml", format!("{CONFIG}  network: {{caFiles: [/data/plant.pem]}}\n"));
    let server = UpdateServer::start(workstation.path(""), &authority);
    let mut board = Board::with_slots(workstation, 150, 3);
    (board.tap, board.address) = (Some(TAP), Some(format!("{ADDRESS}:6443").parse().expect("an address")));
    (board, server)
}

#[test]
fn https_download_resumes() {
    if !lan::enter() {
        return;
    }
    let (mut board, server) = board_and_server(Workstation::with(&[idle_pod("bundled")]));
    let _dnsmasq = Peer::dnsmasq(&board.workstation.path(""), ADDRESS, ROUTER, "plant.test");
    board.power_on();
    let size = usize::try_from(board.workstation.full_update(NEWER[0], &[]).size).expect("a size");
    board.wait_until_ready("bundled-husk");

    let stranger = UpdateServer::start(board.workstation.path(""), &Authority::generate());
    for (url, cause) in [(stranger.url(NEWER[0]), "husk.network.caFiles"), (server.url(NEWER[1]), "404 Not Found")] {
        let output = board.update(&format!("install {url}")).output().expect("husk");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause) && !error.contains("secret"), "{output:?}");
    }

    let (part, install) = (size / 5, format!("install {} --stage-only", server.url(NEWER[0])));
    *server.state() = State { cut_after: Some(part), stall_at: Some(size / 2), offsets: Vec::new() };
    let mut client = board.update(&install).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("husk");
    // The board publishes only the progress that is on its disk.
    let stored = until("two reconnections", || {
        let done = usize::try_from(board.update_status().bytes_done?).ok();
        done.filter(|done| *done > part * 3 / 2 && server.state().offsets.len() >= 3)
    });
    assert_eq!(app(&board.wait_until_ready("bundled-husk"))["restartCount"], 0, "the download disturbed the pod");
    board.cut();
    let _ = client.kill();
    client.wait().expect("a status");
    let offsets = std::mem::take(&mut *server.state()).offsets;
    assert!(offsets.is_sorted(), "{offsets:?}");

    board.power_on();
    board.wait_until_ready("bundled-husk");
    assert!(stdout_of(&mut board.update(&install)).contains("in slot B (full, "));
    // The first request reads the header.
    let offsets = server.state().offsets.clone();
    assert!(matches!(offsets[..], [0, resumed] if resumed >= stored), "{stored} bytes were stored: {offsets:?}");
    board.assert_slot_holds(Slot::B, NEWER[0]);
}

fn daemon_set() -> Value {
    let spec = json!({
        "runtimeClassName": "husk",
        "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists"}],
        "containers": [{"name": "app", "image": "pause"}],
    });
    let labels = json!({"app": "collector"});
    json!({
        "metadata": {"name": "collector"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
    })
}

/// Waits until the cluster's Node reports a phase, and returns the status. Asserts that its label has that version.
fn wait_for_phase(site: &Site, name: &str, phase: Phase) -> Status {
    until(&format!("the phase {phase} on the Node"), || {
        let metadata = site.plane.get(&format!("/api/v1/nodes/{name}"))["metadata"].take();
        let status: Status = serde_json::from_str(metadata["annotations"]["husk.dev/update-status"].as_str()?).ok()?;
        assert_eq!(metadata["labels"]["husk.dev/system-version"], status.version.to_string());
        (status.phase == phase).then_some(status)
    })
}

#[test]
fn cluster_requests_update_through_node() {
    let Some(site) = Site::enter() else { return };
    let workstation = Workstation::new();
    workstation.write("data/join.txt", site.join_command());
    workstation.image_bundle("data/bundles/images.tar", "key.pem", &["--add", "pause"]);
    let (mut board, server) = board_and_server(workstation);
    board.power_on();
    // The kernel of the second update panics, because it cannot execute process 1.
    let (good, broken) = (NEWER[0], NEWER[1]);
    let delta = board.workstation.delta_update(good, &[]);
    board.workstation.delta_update(broken, &[("/init", "")]);
    let name = site.wait_for_node()["metadata"]["name"].as_str().expect("a name").to_owned();
    let annotate = |annotations: &[&str]| {
        stdout_of(site.plane.kubectl().args(["annotate", "node", &name, "--overwrite"]).args(annotations));
    };
    assert_eq!(wait_for_phase(&site, &name, Phase::Idle).version.to_string(), first_version());
    board.wait_for_console("1 image, 0 pods");
    site.plane.create("/apis/apps/v1/namespaces/default/daemonsets", &daemon_set());
    let pod = site.wait_for_pod("collector", is_ready);

    annotate(&[&format!("husk.dev/update-url={}", server.url(broken))]);
    board.wait_for_sequence(&["husk: booting slot b"]);
    let status = wait_for_phase(&site, &name, Phase::RolledBack);
    assert_eq!((status.version.to_string(), status.target), (first_version(), broken.parse().ok()));
    site.wait_for_pod("collector", |pod| is_ready(pod) && app(pod)["restartCount"] == 1);
    assert_eq!(server.state().offsets, [0], "the failed request was repeated");

    annotate(&[&format!("husk.dev/update-url={}", server.url(good)), "husk.dev/update-stage-only=true"]);
    let status = wait_for_phase(&site, &name, Phase::Staged);
    assert_eq!((status.target, status.delta, status.file_size), (good.parse().ok(), Some(true), Some(delta.size)));
    fs::remove_file(board.workstation.path(&format!("{good}.huskup"))).expect("removed");
    annotate(&["husk.dev/update-stage-only-"]);
    board.wait_for_sequence(&["was rolled back", "update: trying"]);
    let status = wait_for_phase(&site, &name, Phase::Committed);
    assert_eq!((status.version.to_string().as_str(), status.slot), (good, Slot::B));
    let returned = site.wait_for_pod("collector", |pod| is_ready(pod) && app(pod)["restartCount"] == 2);
    assert_eq!(returned["metadata"]["uid"], pod["metadata"]["uid"]);
    until("the event of the commit", || {
        site.plane.get("/api/v1/events?fieldSelector=reason=UpdateCommitted")["items"].get(0).cloned()
    });
    assert!(!board.console().contains("token=secret"));
}

#[test]
fn broken_update_stops_at_its_canary() {
    let Some(site) = Site::enter() else { return };
    let workstation = |name: &str| {
        let workstation = Workstation::new();
        workstation.write("data/join.txt", site.join_command());
        workstation.write("data/board.yaml", format!("hostname: {name}"));
        workstation
    };
    let (mut canary, server) = board_and_server(workstation("pump-1"));
    // The emulator's own network reaches only this namespace.
    let mut other = Board::with_slots(workstation("pump-2"), 150, 3);
    other.address = None;
    other.add_args(&format!("-netdev user,id=own,net=10.0.3.0/24 -device {},netdev=own", BOARD_SPEC.network_device));
    canary.power_on();
    other.power_on();

    let (good, broken) = (NEWER[0], NEWER[1]);
    canary.workstation.delta_update(good, &[]);
    canary.workstation.delta_update(broken, &[("/init", "")]);
    let fleet = |line: &str| {
        let mut husk = std::process::Command::new(husk_prerequisites::built::binary("husk"));
        husk.current_dir(canary.workstation.path("")).env("KUBECONFIG", site.plane.admin_kubeconfig()).arg("fleet");
        let output = husk.args(line.split(' ')).output().expect("husk starts");
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let node = |name: &str| site.plane.get(&format!("/api/v1/nodes/{name}"));
    until("two idle boards", || (fleet("status -o wide").1.matches("Idle").count() == 2).then_some(()));

    // The second run must not take the rollback for the state before a new request.
    for _ in 0..2 {
        let (code, progress) =
            fleet(&format!("update --version {broken} --url {} --max-failures 100%", server.url(broken)));
        assert!(
            code == Some(1)
                && progress.contains("pump-1: failed: rolled back")
                && progress.contains("a canary has failed"),
            "{progress}"
        );
    }
    assert_eq!(node("pump-2")["metadata"]["annotations"]["husk.dev/update-url"], Value::Null);
    assert_eq!(node("pump-1")["metadata"]["labels"]["husk.dev/committed-version"], first_version());

    let only_canary = "-l kubernetes.io/hostname=pump-1";
    let (code, progress) = fleet(&format!(
        "update --version {good} --url {} --delta-url {} {only_canary}",
        server.url(good),
        server.url("none")
    ));
    assert!(code == Some(0) && progress.contains("pump-1: trial") && progress.contains("1 of 1 done"), "{progress}");
    assert_eq!(node("pump-1")["metadata"]["labels"]["husk.dev/committed-version"], good);

    // A network that cannot work is reverted, which takes two boots.
    canary.workstation.write("network.yaml", "network: {interfaces: [{name: eth0, address: 10.9.9.9/24}]}");
    canary
        .workstation
        .write("settings.yaml", "{version: 1, trustedKeys: [key.pub.pem], board: network.yaml, trialSeconds: 20}");
    assert_eq!(fleet("sign settings.yaml --key key.pem -o settings.json").0, Some(0));
    let (code, progress) = fleet(&format!("configure settings.json {only_canary}"));
    assert!(code == Some(1) && progress.contains("reverted: the node did not reach its cluster"), "{progress}");

    let boot = || node("pump-1")["status"]["nodeInfo"]["bootID"].clone();
    let before = boot();
    until("the reboot's acceptance", || (fleet("reboot pump-1").0 == Some(0)).then_some(()));
    until("the reboot", || (boot() != before).then_some(()));
    until("the system log", || fleet("log pump-1 --system").1.contains("a request of the cluster").then_some(()));
}
