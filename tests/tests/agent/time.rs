//! On a machine that is not a board, the agent reports the clock but leaves it to the operating system.

use husk_test_support::world::{LOOPBACK_ONLY, World};
use serde_json::json;

#[test]
fn host_clock_is_reported_but_not_set() {
    // In its user namespace, the agent could not set this machine's clock even if it tried.
    let Some(mut world) = World::isolated(LOOPBACK_ONLY) else { return };
    world.start();
    let clock: serde_json::Value = world.husk_stdout(&["time", "status", "-o", "json"]).parse().expect("JSON");
    assert!(clock["source"] == "Host" && clock["known"].is_boolean(), "{clock}");
    let nodes = world.get("/api/v1/nodes").expect("a response").ok();
    let conditions = nodes["items"][0]["status"]["conditions"].as_array().expect("conditions");
    assert!(conditions.iter().any(|condition| condition["type"] == "TimeUnknown"), "{nodes}");
    assert_eq!(conditions.last().expect("a condition")["type"], "Ready");
    for (now, message) in [(clock["now"].clone(), "not a board"), (json!("noon"), "UTC offset")] {
        let response = world.send("PUT", "/husk/time", &json!({"now": now}));
        assert!(response.code == 400 && response.body.contains(message), "{}", response.body);
    }
}
