//! Bundles for microcontrollers: building, acceptance by the board, and rollback.

use std::fs;

use husk_mcu_wire::message::Request;
use husk_mcu_wire::{BOARDS, Slot};

use crate::mcu::board::{Board, Sleep, board_type};
use crate::mcu::manifests::{actor, pod, pod_with_containers, single_actor_pod};

#[test]
fn bundle_is_rolled_back_unless_pods_become_ready() {
    let mut board = Board::with_pods(&single_actor_pod("first", "wait"));
    board.bundle("good", &single_actor_pod("good", "wait"), "").expect("a bundle");
    assert_eq!(board.query("board apply good"), "bundle good is running\n");
    board.wait_for_output("get events", "BundleAccepted");
    let assert_rolled_back = |board: &Board| {
        board.wait_for_output("get events", "RolledBack");
        assert_eq!(board.query("get pods -o name"), "pod/good\n");
    };

    let error = board.try_query("board apply first").expect_err("it was signed earlier");
    assert!(error.contains("--allow-downgrade"), "{error}");

    let bad = board.bundle("bad", &single_actor_pod("bad", "sleep=300 exit=1"), "").expect("a bundle");
    let error = board.try_query("board apply bad --ready-within 1s").expect_err("it crashes");
    assert!(error.contains("rolled back"), "{error}");
    assert_rolled_back(&board);

    board.link().upload(&bad, &mut |_| {}).expect("uploaded");
    board.link().send(Request::Apply { ready_within: 3600 }).expect("applied");
    board.wait_for_output("get pods", "bad");
    assert!(board.try_query("board apply good").expect_err("that slot holds the rollback").contains("still switching"));
    board.cut_power();
    board.switch_on(Sleep::Real);
    assert_rolled_back(&board);
}

#[test]
fn board_rejects_invalid_bundles_and_keeps_pods() {
    let board = Board::with_pods(&single_actor_pod("first", "wait"));
    let pods = pod_with_containers("new", "Never", &[crate::mcu::manifests::trap("code", "")]);
    let file = board.bundle("new", &pods, "").expect("a bundle");
    let good = husk_mcu_host::flashed_part(&file);
    let flipped = |at: usize| Vec::from_iter(good.iter().enumerate().map(|(index, byte)| byte ^ u8::from(index == at)));
    let bundle_after =
        |text: &str| board.husk(text).map(|_| fs::read(board.path("new")).expect("a bundle")).expect(text);
    let other = BOARDS.iter().find(|other| *other != board_type()).expect("another board").name;
    board.husk("bundle keygen stranger").expect("keys");
    let bad = [
        (b"nonsense".to_vec(), "not a microcontroller bundle"),
        (flipped(7), "version 0"),
        (flipped(9), "by the trusted key"),
        (flipped(good.len() - 99), "digest"),
        (good[..500].to_vec(), "digest"),
        (bundle_after("bundle sign --key stranger.pem new"), "by the trusted key"),
        (bundle_after(&format!("bundle build pods.yaml -i traps=traps.wat -t mcu:{other} -o new")), "is not signed:"),
        (bundle_after("bundle sign --key key.pem new"), "another kind of board"),
        (vec![0; board_type().slot(Slot::B).len() + 1], "too big for the board"),
    ];
    for (bytes, text) in bad {
        let mut link = board.link();
        let error = link.upload(&bytes, &mut |_| {}).and_then(|()| link.apply(0)).expect_err(text);
        assert!(error.to_string().contains(text), "{text}: {error}");
    }
    assert_eq!(board.wait_for_container("first", "app", |status| status["ready"] == true)["restartCount"], 0);
}

#[test]
fn corrupt_bundle_in_flash_is_not_run() {
    let mut board = Board::with_pods(&single_actor_pod("first", "wait"));
    board.bundle("second", &single_actor_pod("second", "wait"), "").expect("a bundle");
    board.query("board apply second --ready-within 0");
    for (slot, remaining_pods) in [(Slot::B, "pod/first\n"), (Slot::A, "")] {
        board.tamper(|flash| flash[board_type().slot(slot).start + 3000] ^= 1);
        board.wait_for_output("get events", &format!("Slot {slot:?}: it does not match its digest"));
        assert_eq!(board.query("get pods -o name"), remaining_pods);
    }
    board.query("board apply second");
    board.wait_for_output("get pod second", "Running");
}

#[test]
fn unsupported_features_are_rejected_at_build_time() {
    let board = Board::new();
    let with = |more: &str| pod_with_containers("pod", "Always", &[actor("app", "wait", more)]);
    let image = |name: &str| pod("pod", &format!("containers: [{{name: app, image: {name}}}]"));
    let wrong = [
        (
            with("livenessProbe: {httpGet: {port: 80}}"),
            "containers[0].livenessProbe.httpGet: a guest on a board cannot accept connections",
        ),
        (
            with("readinessProbe: {tcpSocket: {port: 80}}"),
            "readinessProbe.tcpSocket: a guest on a board cannot accept connections",
        ),
        (with("startupProbe: {grpc: {port: 80}}"), "startupProbe.grpc: a guest on a board cannot accept connections"),
        (with("resources: {limits: {gpio.husk.dev/relay: 1}}"), "has one each of gpio.husk.dev/led"),
        (with("resources: {limits: {memory: 100}}"), "limits.memory: the module's initial memory is"),
        (with("livenessProbe: {exec: {command: [well]}, timeoutSeconds: 11}"), "10 or less"),
        (with("envFrom: [{configMapRef: {name: settings}}]"), "settings"),
        (
            with("").replace("restartPolicy", "volumes: [{name: data}], restartPolicy"),
            "spec.volumes: a board has no files",
        ),
        (with("") + &with(""), "metadata.name"),
        (image("nowhere"), "--image nowhere=PATH"),
        (image("traps"), "exports no function `_start`"),
        (image("./component.wat"), "it is a component"),
        (image("./files.wat"), "imports wasi_snapshot_preview1::path_open"),
    ];
    fs::write(board.path("component.wat"), "(component)").expect("written");
    fs::write(board.path("files.wat"), r#"(module (import "wasi_snapshot_preview1" "path_open" (func)))"#)
        .expect("written");
    for (pods, text) in wrong {
        let stderr = board.bundle("pods", &pods, "").expect_err(text);
        assert!(
            stderr.contains(text) && stderr.contains("pods.yaml:") && !board.path("pods").exists(),
            "{text}: {stderr}"
        );
    }
    fs::write(board.path("pods.yaml"), with("")).expect("written");
    let build = format!("bundle build pods.yaml -t mcu:{} -o pods", board_type().name);
    let [first, second] =
        [(); 2].map(|()| board.husk(&build).map(|_| fs::read(board.path("pods")).ok()).expect("built"));
    assert!(first == second, "the build is reproducible");

    board.husk("bundle sign --key key.pem pods").expect("signed");
    assert!(board.husk("bundle inspect pods").expect("whole").contains("pod pod (app)"));
    board.husk("bundle verify pods --key key.pub.pem").expect("signed");
    board.husk("bundle keygen stranger").expect("keys");
    board.husk("bundle verify pods --key stranger.pub.pem").expect_err("wrong key");
}
