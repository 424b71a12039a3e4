//! Rolls out a change of one line in a guest, from a real registry.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use husk_control_plane::{Process, wait_for};
use serde_json::{Value, json};

use crate::cluster::{Cluster, PODS, is_ready, run};

const REGISTRY: &str = "192.0.2.1:5000";
const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";
const GUEST: &str = include_str!("../../../tests/fleet/meter.rs.txt");

/// Starts a registry with the signed versions 1 and 2 of the guest, and makes the agents trust it.
pub(crate) fn publish(cluster: &Cluster, husk: &Path) -> Process {
    let dir = cluster.plane.dir();
    let storage = json!({"filesystem": {"rootdirectory": dir.join("registry")}});
    let config = json!({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}});
    fs::write(dir.join("registry.yaml"), config.to_string()).expect("the directory is writable");

    let program = husk_prerequisites::find_program("docker-registry");
    let mut registry = Command::new(program.expect("docker-registry is missing; run `cargo xtask setup`"));
    registry.arg("serve").arg(dir.join("registry.yaml"));
    let registry = Process::spawn(registry, &dir.join("registry.log"));
    wait_for("the registry", || TcpStream::connect(REGISTRY).ok());

    let execute = |program: &Path, line: &str| {
        run(Command::new(program).current_dir(dir).env("DOCKER_CONFIG", dir).args(line.split(' ')));
    };
    execute(husk, "bundle keygen release");
    for version in [1, 2] {
        let source = GUEST.replace("VERSION", &format!("{version} * std::env::args().count()"));
        fs::write(dir.join("meter.rs"), source).expect("the directory is writable");
        execute(
            Path::new("rustc"),
            "--edition=2021 --target=wasm32-wasip2 -Copt-level=z -Clto -Cstrip=symbols meter.rs",
        );

        let name = image(version);
        let target = env::consts::ARCH;
        execute(husk, &format!("bundle build --add {name} --image {name}=meter.wasm --target {target} -o meter.tar"));
        execute(husk, "bundle sign --key release.pem meter.tar");
        execute(husk, "bundle push --insecure meter.tar");
    }

    let registries = json!([{"host": REGISTRY, "insecure": true}]);
    cluster.configure(json!({"trustedKeys": [dir.join("release.pub.pem")], "registries": registries}));
    registry
}

/// Runs a version on one node, in a DaemonSet that is named after the node, and waits until it is ready.
///
/// The end of the node's name gives the pod a service account `token` or a `trial`.
pub(crate) fn deploy(cluster: &Cluster, node: &str, version: u32) {
    let labels = json!({"app": node});
    let annotation = if node.ends_with("trial") { "husk.dev/trial" } else { "husk.dev/hand-over" };
    let template = json!({
        "metadata": {"labels": labels, "annotations": {annotation: "true"}},
        "spec": {
            "runtimeClassName": "husk",
            "automountServiceAccountToken": node.ends_with("token"),
            "nodeSelector": {"kubernetes.io/hostname": node},
            "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists"}],
            "containers": [{"name": "meter", "image": image(version)}],
        },
    });
    let set = json!({"metadata": {"name": node}, "spec": {"selector": {"matchLabels": labels}, "template": template}});
    match version {
        1 => cluster.plane.create(DAEMON_SETS, &set),
        _ => cluster.plane.patch(&format!("{DAEMON_SETS}/{node}"), &set),
    };

    let is_current = |pod: &Value| is_ready(pod) && pod["spec"]["containers"][0]["image"] == image(version);
    wait_for(&format!("version {version} on {node}"), || {
        is_current(&cluster.plane.get(&format!("{PODS}?labelSelector=app={node}"))["items"][0]).then_some(())
    });
}

fn image(version: u32) -> String {
    format!("{REGISTRY}/meter:{version}")
}
