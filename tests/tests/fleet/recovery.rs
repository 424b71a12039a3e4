//! The manual's recoveries of a locked-out node, which change only the control plane.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

use husk_control_plane::{Authority, ControlPlane, Options, wait_for};
use husk_test_support::hosts::CLUSTER;
use husk_test_support::husk::root;
use husk_test_support::ports;
use husk_test_support::world::{World, is_ready};
use serde_json::Value;

use crate::fleet::harness::Fleet;

const NODE: &str = "edge-7";

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
}

/// Joins a node and turns it off. Returns it with its token, which the cluster no longer has.
fn join_and_turn_off(fleet: &Fleet) -> (World, String) {
    let plane = &fleet.plane;
    let token = plane.create_token();
    let mut world = World::without_agent(&["--port", &ports::reserve().to_string(), "--node-ip", CLUSTER]);
    world.start();

    let join = ["join", &plane.server(), "--token", &token, "--discovery-token-ca-cert-hash", &plane.ca_hash()];
    run(world.husk(&join).arg("--data-dir").arg(&world.data));
    wait_for("the Node", || fleet.node(NODE).filter(is_ready));
    world.kill();

    run(plane.tool("kubeadm").args(["token", "delete", &token]));
    (world, token)
}

fn wait_for_log(world: &World, text: &str) {
    wait_for(text, || world.log().contains(text).then_some(()));
}

/// Creates the token again, and waits until the node renews its lease.
fn readmit(plane: &ControlPlane, token: &str) {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{NODE}");
    let renewal = || plane.request("GET", &path, None).1["spec"]["renewTime"].clone();
    let before = renewal();

    run(plane.tool("kubeadm").args(["token", "create", token]));
    wait_for("the lease", || Some(renewal()).filter(|time| time.is_string() && *time != before));
}

#[test]
fn same_token_replaces_an_expired_certificate() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let (mut world, token) = join_and_turn_off(&fleet);
    let plane = &fleet.plane;

    // A cluster signs for ten minutes at least, so the test ages the stored certificate.
    let hours_ago = |hours: u64| SystemTime::now() - Duration::from_secs(hours * 3600);
    let expired = plane.authority().issue("system:node:edge-7", &["system:nodes"], Some(hours_ago(2)..hours_ago(1)));
    let kubeconfig = plane.authority().kubeconfig(&plane.server(), &expired);
    fs::write(world.data.join("cluster/kubeconfig"), kubeconfig).expect("written");

    // The API server caches a token's authentication.
    plane.restart();
    world.start();
    wait_for_log(&world, "rejects the bootstrap token");
    readmit(plane, &token);
}

#[test]
fn cross_signed_ca_recovers_a_node_that_missed_the_rotation() {
    let Some(mut fleet) = Fleet::start(Options::default()) else { return };
    let (mut world, token) = join_and_turn_off(&fleet);

    let old = fleet.plane.authority().own();
    fleet.plane.restart_with_authorities(Some(Authority::generate()), "");
    let plane = &fleet.plane;
    world.start();
    wait_for_log(&world, "not signed by the cluster's CA");

    fs::write(plane.dir().join("old-ca.crt"), old.certificate).expect("written");
    fs::write(plane.dir().join("old-ca.key"), old.key).expect("written");
    let page = fs::read_to_string(root().join("docs/guide/recovery.md")).expect("the page exists");
    let recipe = page.split("```").find_map(|block| block.strip_prefix("sh\n").filter(|it| it.contains("old-ca.key")));
    run(Command::new("sh").current_dir(plane.dir()).args(["-ec", recipe.expect("a recipe")]));

    plane.restart();
    readmit(plane, &token);

    wait_for("the new CA", || {
        let node = fleet.node(NODE)?;
        let report: Value = serde_json::from_str(node["metadata"]["annotations"]["husk.dev/device"].as_str()?).ok()?;
        plane.ca_hash().contains(report["issuer"].as_str()?).then_some(())
    });
}
