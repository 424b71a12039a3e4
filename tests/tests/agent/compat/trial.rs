//! Nodes that were killed during a trial, during a revert, or with an open verdict. See `make_trial.sh`.

use husk_test_support::fixtures;
use husk_test_support::world::{World, is_ready};
use serde_json::Value;

use super::{NO_RECLAIM, wait_for_log};

const POD: &str = "app-0";

#[test]
fn trial_of_version_1_is_reverted() {
    assert_key_returns("../trial-1");
}

#[test]
fn trial_with_levels_is_reverted() {
    assert_key_returns("../trial-1-levels");
}

#[test]
fn revert_of_release_4_is_completed() {
    assert_revert_completes("../trial-revert-4");
}

#[test]
fn revert_of_release_5_is_completed_with_its_log() {
    let world = assert_revert_completes("../trial-revert-5");

    let log = world.husk_stdout(&["logs", "-p", POD]);
    assert!(log.contains("cannot open the port"), "{log}");
}

#[test]
fn release_that_an_outage_has_reverted_returns() {
    assert_returns_after_outage("../trial-outage-5");
}

#[test]
fn comparison_is_completed() {
    assert_returns_after_outage("../trial-comparison");
}

fn assert_returns_after_outage(fixture: &str) {
    let mut world = start(fixture);
    wait_for_log(&mut world, POD, "app", "0/1 the meter is silent");

    // The node may replace the pod at any time.
    world.until("the end of the outage", |world| {
        let output = world.husk(&["exec", POD, "--", "rm", "-f", "/site/off"]).output().expect("husk starts");
        output.status.success().then_some(())
    });

    world.pod_until(POD, |pod| {
        is_ready(pod) && condition(pod)["status"] == "True" && pod["spec"]["containers"][0]["env"][0]["value"] == "new"
    });
}

#[test]
fn committed_edit_that_prevents_the_start_is_reverted() {
    let mut world = start("../trial-edit-5");
    wait_for_revert(&mut world);

    world.until("the earlier value", |world| {
        let output = world.husk(&["exec", POD, "--", "cat", "/secret/password"]).output().expect("husk starts");
        (output.stdout == b"right").then_some(())
    });
}

fn start(fixture: &str) -> World {
    let mut world = World::without_agent(&[]);
    fixtures::unpack(fixture, &world.path(""));
    world.seed_code_cache();
    world.configure(&format!("{NO_RECLAIM}crashLoopBackOff: {{maxContainerRestartPeriod: 2s}}\n"));
    world.start();
    world
}

fn condition(pod: &Value) -> &Value {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|it| it["type"] == "husk.dev/Committed").unwrap_or(&Value::Null)
}

fn is_restored(pod: &Value) -> bool {
    is_ready(pod) && pod["metadata"]["labels"]["husk.dev/restored"] == "true"
}

fn wait_for_revert(world: &mut World) -> Value {
    world.pod_until(POD, |pod| is_restored(pod) && condition(pod)["reason"] == "Reverted")
}

/// Checks a node whose release renames the key of a Secret, and cannot run.
fn assert_key_returns(fixture: &str) {
    let pod = start(fixture).pod_until(POD, is_restored);
    assert_eq!(pod["spec"]["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"]["key"], "pass");
}

fn assert_revert_completes(fixture: &str) -> World {
    let mut world = start(fixture);
    let pod = wait_for_revert(&mut world);
    assert_eq!(pod["spec"]["containers"][0]["image"], "pause");

    let table = world.husk_stdout(&["get", "pods"]);
    assert!(table.contains("Reverted"), "{table}");
    world
}
