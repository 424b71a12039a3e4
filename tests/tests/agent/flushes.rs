//! Counts the flushes that a pod's start waits for, by letting them through one at a time.

use std::os::unix::net::UnixListener;

use husk_prerequisites::built::clock_library;
use husk_test_support::world::{World, restarts, shell};
use serde_json::json;

#[test]
fn pod_is_running_after_three_flushes() {
    let mut world = World::without_agent(&[]);
    world.environment.extend([("LD_PRELOAD", clock_library()), ("HUSK_TEST_FLUSH_GATE", world.path("gate"))]);
    world.start();
    world.seed_code_cache();

    world.create("first", &shell("sleep 1000"));
    world.wait_until_running("first");
    let barrier = json!({"metadata": {"name": "after-all-earlier-writes"}});
    world.send("POST", "/api/v1/namespaces/default/configmaps", &barrier).ok();

    let gate = UnixListener::bind(world.path("gate")).expect("a socket");
    gate.set_nonblocking(true).expect("set");
    let next_flush = |world: &mut World| world.until("the next flush", |_| gate.accept().ok());
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": shell("sleep 1000")});
    std::fs::write(world.path("web.json"), pod.to_string()).expect("written");
    let mut client = world.husk(&["apply", "-f"]).arg(world.path("web.json")).spawn().expect("husk starts");

    let object = next_flush(&mut world);
    assert_eq!(world.pod("web"), None);
    drop(object);

    let copy_of_object = next_flush(&mut world);
    world.until("the container starts during the flush", |world| {
        world.get("/metrics")?.body.contains("kubelet_running_containers{container_state=\"running\"} 2").then_some(())
    });
    assert!(client.try_wait().expect("a child").is_none(), "a response needs both copies");
    drop(copy_of_object);

    let record = next_flush(&mut world);
    assert_eq!(world.pod("web").expect("a pod")["status"]["phase"], "Pending");
    drop(record);

    let _copy_of_record = next_flush(&mut world);
    let running = world.wait_until_running("web");
    assert!(client.wait().expect("a child").success());

    // The first copy alone has everything that the status has shown.
    world.kill();
    std::fs::remove_file(world.path("gate")).expect("removed");
    std::fs::remove_file(world.data.join("state.journal-1")).expect("removed");
    world.start();
    let restored = world.pod_until("web", |pod| restarts(pod) == 1);
    assert_eq!(restored["status"]["podIP"], running["status"]["podIP"]);
}
