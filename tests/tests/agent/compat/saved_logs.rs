//! The current agent reads the first version of saved logs and timelines.

use std::fs;

use husk_test_support::fixtures;
use husk_test_support::world::{World, is_ready};
use serde_json::Value;

use super::NO_RECLAIM;

const IMPORTED: &str = "/api/v1/namespaces/factory/pods/imported";

#[test]
fn saved_logs_and_timelines_open() {
    let mut world = World::without_agent(&[]);
    for name in ["data-killed", "../v2/pod-logs"] {
        fixtures::unpack(name, &world.path(""));
    }
    world.configure(NO_RECLAIM);
    world.seed_code_cache();
    world.start();
    world.until("the pod is ready", |world| Some(world.get(IMPORTED)?.ok()).filter(is_ready));
    let get = |path: &str| world.get(path).expect("a response");

    let log = get(&format!("{IMPORTED}/log?previous=true")).body;
    assert!(log.starts_with("hello from C, imported\nsignal 15: good bye after 0 steps\nhusk: "), "{log}");
    assert!(log.ends_with("exited at 2026-12-27T04:39:08Z with code 0 (Completed)\n"), "{log}");
    let timeline = get(&format!("{IMPORTED}/timeline")).ok();
    let exits = timeline["containers"][0]["exits"].as_array().expect("exits");
    assert!(exits.iter().any(|exit| exit["reason"] == "Completed"), "{timeline}");

    let expected = fs::read(fixtures::path("../v2/flaky-timeline.json")).expect("the fixture exists");
    let expected: Value = serde_json::from_slice(&expected).expect("JSON");
    let timeline = world.husk_stdout(&["timeline", "flaky", "-o", "json"]);
    let timeline: Value = serde_json::from_str(&timeline).expect("JSON");
    for (field, value) in expected.as_object().expect("an object") {
        assert_eq!(timeline[field], *value, "{field}");
    }
}
