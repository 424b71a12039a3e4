//! Silence and power cuts.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use husk_mcu_wire::node::State;
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{PODS, Rig, actor, app};
use crate::mcu::board::{Sleep, board_type, rng, until};

#[test]
fn silent_board_keeps_its_pods_and_restores_them_alone() {
    let Some(mut rig) = Rig::start() else { return };
    let before = rig.run("web", &actor("lines=1 wait"));

    rig.board.cut_power();
    let node = rig.wait_for_node(|node| !is_ready(node));
    assert!(node["status"]["conditions"].to_string().contains("board"), "{node}");
    assert_eq!(rig.pod("web")["metadata"]["uid"], before["metadata"]["uid"]);

    rig.gateway.kill();
    rig.board.switch_on(Sleep::Real);
    until(|| rig.board.residents(), |all| matches!(all[..], [only] if matches!(only.state, State::Admitted(_))));

    rig.start_gateway();
    let after = rig.wait_for_pod("web", |pod| is_ready(pod) && app(pod)["restartCount"] == 1);
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    rig.wait_for_node(is_ready);
}

#[test]
fn pod_that_is_deleted_while_the_board_is_silent_ends_on_its_return() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("graceful", &actor("wait"));
    rig.run("forced", &actor("wait"));

    rig.board.cut_power();
    rig.send("DELETE", &format!("{PODS}/graceful"), &json!({}));
    rig.send("DELETE", &format!("{PODS}/forced"), &json!({"gracePeriodSeconds": 0}));
    rig.board.switch_on(Sleep::Real);

    rig.wait_for_pod("graceful", Value::is_null);
    rig.gateway.kill();
    until(|| rig.board.residents(), Vec::is_empty);
}

#[test]
fn cut_in_any_write_of_a_replacement_leaves_the_old_set_or_the_new() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("neighbour", &actor("wait"));
    let first = rig.run("changing", &actor("wait"));
    let flash = |rig: &Rig| fs::read(rig.board.path("flash.bin")).expect("a flash");
    let before = flash(&rig);

    rig.import("mcu-actor", "actor:2", "key");
    let patch = json!({"spec": {"containers": [{"name": "app", "image": "actor:2", "args": ["wait"]}]}});
    rig.send("PATCH", &format!("{PODS}/changing"), &patch);
    rig.wait_for_pod("changing", |pod| is_ready(pod) && app(pod)["containerID"] != app(&first)["containerID"]);
    rig.gateway.kill();
    let after = flash(&rig);

    // The place is written first, and then the log. Each grows towards higher addresses.
    let log = board_type().state();
    let changed = |at: &usize| before[*at] != after[*at];
    let place: Vec<usize> = (log.end..after.len()).filter(changed).collect();
    let records: Vec<usize> = log.filter(changed).collect();
    let writes = [&place[..], &records].concat();
    let in_log = (0..records.len()).filter(|at| at % if *at < 128 { 4 } else { 200 } == 0).map(|at| place.len() + at);

    let mut outcomes = BTreeSet::new();
    for cut in [1, place.len() / 2].into_iter().chain(in_log).chain([writes.len()]) {
        rig.board.tamper(|flash| {
            flash.copy_from_slice(&before);
            writes[..cut].iter().for_each(|at| flash[*at] = after[*at]);
        });
        let is_settled =
            |all: &Vec<husk_mcu_wire::node::Resident>| all.iter().all(|it| matches!(it.state, State::Admitted(_)));
        let serials = BTreeSet::from_iter(until(|| rig.board.residents(), is_settled).iter().map(|it| it.serial));
        outcomes.insert(Vec::from_iter(serials));
    }
    assert_eq!(outcomes, BTreeSet::from([vec![1, 2], vec![1, 3]]));
}

#[test]
fn pods_converge_through_forty_cuts_during_changes() {
    let Some(mut rig) = Rig::start() else { return };
    let neighbour = rig.run("neighbour", &actor("wait"));

    let mut random = rng();
    for round in 0..40_usize {
        rig.create(&format!("web-{round}"), &actor("lines=1 wait"));
        if let Some(previous) = round.checked_sub(1) {
            rig.send("DELETE", &format!("{PODS}/web-{previous}"), &json!({}));
        }
        std::thread::sleep(Duration::from_millis(random(3000) as u64));
        rig.power_cycle();
    }

    rig.wait_for_line("web-39", "line 1");
    until(
        || rig.get(PODS)["items"].take(),
        |pods| pods.as_array().is_some_and(|all| all.len() == 2 && all.iter().all(is_ready)),
    );
    assert_eq!(rig.pod("neighbour")["metadata"]["uid"], neighbour["metadata"]["uid"]);

    rig.gateway.kill();
    assert_eq!(rig.board.residents().len(), 2);
}
