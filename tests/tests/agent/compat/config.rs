//! A configuration with every released field is accepted and applied.

use std::fs;

use husk_test_support::fixtures;
use husk_test_support::world::World;
use serde_json::json;

use super::wait_for_log;

#[test]
fn every_released_field_is_accepted() {
    let mut world = World::without_agent(&[]);
    let template = fs::read_to_string(fixtures::path("config.yaml")).expect("the fixture exists");
    fs::write(world.path("config.yaml"), template.replace("@DIR@/", &world.path("").to_string_lossy()))
        .expect("the configuration is written");
    fixtures::unpack("guests", &world.path(""));
    fixtures::unpack("bundles", &world.path(""));
    fs::create_dir(world.path("inbox")).expect("the directory is created");
    fs::rename(world.path("epochs.tar"), world.path("inbox/edge.tar")).expect("the bundle is moved");
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "static"},
        "spec": {"containers": [{"name": "app", "image": "greeter"}]},
    });

    // No flags, because they would override the file.
    let mut agent = husk_test_support::husk::command();
    agent.arg("agent").arg("--config").arg(world.path("config.yaml"));
    world.launch_as(agent);
    world.wait_until_serving();

    world.wait_until_running("bundled-gateway-1");
    wait_for_log(&mut world, "bundled-gateway-1", "module", "hello from C, bundled\n");
    // The bundle's two modules were compiled for `metering: Epochs`, and so do not count their own fuel.
    let cached = fs::read_dir(world.path("cache")).expect("the code cache exists").flatten();
    let code = cached.map(|file| String::from_utf8_lossy(&fs::read(file.path()).expect("code")).into_owned());
    assert_eq!(code.map(|code| code.contains("+husk-fuel")).collect::<Vec<_>>(), [false, false]);
    fs::write(world.path("manifests/static.json"), pod.to_string()).expect("the manifest is written");
    wait_for_log(&mut world, "static-gateway-1", "app", "hello from C, world\n");
    world.event("gateway-1", "BundleTaken", "signed by key");
    let node = world.get("/api/v1/nodes/gateway-1").expect("the agent responds").ok();
    assert_eq!(node["status"]["allocatable"]["pods"], "42");
    let capacity = node["status"]["capacity"].as_object().expect("the node has a capacity");
    assert_eq!(capacity.keys().filter(|name| name.contains(".husk.dev/")).count(), 7, "{capacity:?}");
    assert!(world.path("state/state.redb").is_file());
}
