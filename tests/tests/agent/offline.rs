//! A node without a network: pods with local images start and are restored.

use husk_test_support::husk::command;
use husk_test_support::world::{LOOPBACK_ONLY, World, restarts, sleeper};
use serde_json::Value;

use crate::agent::static_pods::write_manifest;

/// Wrapper that runs a command in a network namespace whose loopback interface is down.
const NO_LOOPBACK: &[&str] = &["unshare", "--map-root-user", "--net"];

const WEB: &str = "apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: server
    image: nginx
    args: [--port, '8080']
    readinessProbe: {periodSeconds: 1, timeoutSeconds: 60, httpGet: {path: /healthz, port: 8080}}
  - name: own
    image: registry.example/sensor:1
    imagePullPolicy: Always
";
const QUIET: &str = "apiVersion: v1
kind: Pod
metadata: {name: quiet}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: own, image: 'registry.example/sensor:1'}
";

/// Prepares a node with an imported image. Returns `None` if network namespaces are unavailable.
fn offline_node(wrapper: &'static [&'static str]) -> Option<World> {
    let world = World::isolated(wrapper)?;
    std::fs::write(world.path("sensor.wat"), sleeper("sensor")).expect("written");
    let mut import = command();
    import.args(["image", "import", "--name", "registry.example/sensor:1", "--data-dir"]).arg(&world.data);
    let imported = import.arg(world.path("sensor.wat")).output().expect("husk starts");
    assert!(imported.status.success(), "{imported:?}");
    Some(world)
}

/// Returns the network interfaces in the agent's network namespace.
fn interfaces(world: &World) -> String {
    std::fs::read_to_string(format!("/proc/{}/net/dev", world.pid())).expect("it runs")
}

// spec: NODE-05
#[test]
fn offline_node_starts_and_restores_pods() {
    let Some(mut world) = offline_node(LOOPBACK_ONLY) else { return };
    write_manifest(&world, "web.yaml", WEB);
    world.start();
    let others: Vec<String> = interfaces(&world).lines().skip(2).map(str::to_owned).collect();
    assert!(others.len() == 1 && others[0].trim().starts_with("lo:"), "{others:?}");
    let before = world.wait_until_running("web-edge-7");
    world.kill();
    world.start();
    let after = world.wait_until_running("web-edge-7");
    assert_eq!(before["metadata"]["uid"], after["metadata"]["uid"]);
    assert_eq!(before["status"]["podIP"], after["status"]["podIP"]);
    assert_eq!(restarts(&after), restarts(&before) + 1);
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

// spec: NODE-05
#[test]
fn node_without_loopback_runs_pods_without_sockets() {
    let Some(mut world) = offline_node(NO_LOOPBACK) else { return };
    write_manifest(&world, "quiet.yaml", QUIET);
    world.start();
    let before = world.wait_until_running("quiet-edge-7");
    world.kill();
    world.start();
    let after = world.wait_until_running("quiet-edge-7");
    let identity = |pod: &Value| [pod["metadata"]["uid"].clone(), pod["status"]["podIP"].clone()];
    assert_eq!(identity(&before), identity(&after));
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}
