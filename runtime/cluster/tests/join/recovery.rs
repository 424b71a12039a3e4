//! Rotation, expiry and rebuilt clusters.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use husk_cluster::{Bootstrap, JoinCommand, WatchEvent, Watcher};
use husk_control_plane::{ControlPlane, Link, wait_for};

use crate::join::node::{Node, command, control_plane, forget_requests, requests};

const DAY: Duration = Duration::from_secs(86_400);

/// Returns a kubeconfig whose certificate for the node `edge` was valid for 100 days, starting `age` days ago.
fn aged_kubeconfig(plane: &ControlPlane, age: u32) -> PathBuf {
    let start = SystemTime::now() - age * DAY;
    let user = plane.authority().issue("system:node:edge", &["system:nodes"], Some(start..start + 100 * DAY));
    plane.kubeconfig(&plane.server(), &user)
}

#[test]
fn certificates_are_rotated_and_recovered() {
    let Some(plane) = control_plane() else { return };
    certificate_is_rotated_when_due(&plane);
    forget_requests(&plane);
    expired_certificate_is_replaced_with_a_token(&plane);
    token_in_kubeconfig_obtains_a_certificate(&plane);
}

fn token_in_kubeconfig_obtains_a_certificate(plane: &ControlPlane) {
    let (mut node, path) = (Node::new("edge"), plane.bootstrap_kubeconfig());
    let text = fs::read(&path).expect("readable");
    node.config.kubeconfig = Some(path.clone());
    node.start();
    node.wait_until_accepted();
    assert_eq!(fs::read(path).expect("readable"), text);
}

fn certificate_is_rotated_when_due(plane: &ControlPlane) {
    let (mut young, mut fixed, mut node) = (Node::new("edge"), Node::new("edge"), Node::new("edge"));
    (young.config.kubeconfig, fixed.config.kubeconfig) =
        (Some(aged_kubeconfig(plane, 69)), Some(aged_kubeconfig(plane, 91)));
    fixed.config.rotate = false;
    let path = aged_kubeconfig(plane, 91);
    node.config.kubeconfig = Some(path.clone());
    let (old, text) = (node.config.credentials().and_then(|it| it.identity), fs::read(&path).expect("readable"));
    [&mut young, &mut fixed, &mut node].into_iter().for_each(Node::start);
    let new = wait_for("a new certificate", || node.identity().filter(|identity| Some(identity) != old.as_ref()));
    [&young, &fixed, &node].into_iter().for_each(Node::wait_until_accepted);
    node.start();
    assert_eq!((node.identity(), fs::read(&path).expect("readable")), (Some(new), text));
    let all = requests(plane);
    assert!(all.len() == 1 && all[0]["spec"]["username"] == "system:node:edge", "{all:?}");
}

fn expired_certificate_is_replaced_with_a_token(plane: &ControlPlane) {
    let mut node = Node::new("edge");
    node.config.kubeconfig = Some(aged_kubeconfig(plane, 101));
    node.start();
    wait_for("the remedy", || node.user().expect_err("expired").to_string().contains("have expired").then_some(()));
    node.config.request_join(&command(plane, &plane.server())).expect("stored");
    node.wait_until_accepted();

    // The token of the last join is still valid, so the next expiry needs no help, and a bad request is no obstacle.
    let wrong = JoinCommand::new(&plane.server(), "zzzzzz.0000000000000000", &[plane.ca_hash()], false);
    node.config.request_join(&Bootstrap::Command(wrong.expect("well-formed"))).expect("stored");
    node.config.kubeconfig = Some(aged_kubeconfig(plane, 101));
    node.start();
    node.wait_until_accepted();

    let mut node = Node::new("edge");
    node.config.kubeconfig = Some(aged_kubeconfig(plane, 101));
    node.config.bootstrap_kubeconfig = Some(plane.bootstrap_kubeconfig());
    node.start();
    node.wait_until_accepted();
    assert_eq!(requests(plane).len(), 3);
}

#[test]
fn rebuilt_cluster_is_joined_with_its_new_ca() {
    let Some(old) = control_plane() else { return };
    let link = Link::to(old.port());
    let (mut commanded, mut configured) = (Node::new("a"), Node::new("b"));
    let bootstrap = configured.dir.path().join("bootstrap.conf");
    fs::copy(old.bootstrap_kubeconfig_via(&link.server()), &bootstrap).expect("copied");
    configured.config.bootstrap_kubeconfig = Some(bootstrap.clone());
    let unpinned = JoinCommand::new(&link.server(), &old.create_token(), &[], true).expect("valid");
    commanded.config.request_join(&Bootstrap::Command(unpinned)).expect("stored");
    [&mut commanded, &mut configured].into_iter().for_each(Node::start);
    [&commanded, &configured].into_iter().for_each(Node::wait_until_accepted);
    let (runtime, client) = commanded.running();
    let mut watcher = Watcher::new(client.clone(), "/api/v1/services", "");
    let mut next_list = || {
        wait_for("a list", || {
            match runtime.block_on(async { tokio::time::timeout(Duration::from_secs(1), watcher.next()).await }) {
                Ok(WatchEvent::Listed(services)) => services.first().map(|service| service["metadata"]["uid"].clone()),
                _ => None,
            }
        })
    };
    let (old_uid, old_credentials) = (next_list(), commanded.config.credentials().expect("joined"));
    // Even without a hash, the token that is kept for recovery is tied to the CA.
    let recovery = Bootstrap::read(&commanded.config.dir.join("recovery")).expect("kept");
    assert!(recovery.trusts(&old_credentials));

    drop(old);
    let Some(new) = control_plane() else { return };
    link.redirect(new.port());
    wait_for("the remedy", || commanded.user().expect_err("another CA").to_string().contains("rebuilt").then_some(()));
    commanded.config.request_join(&command(&new, &link.server())).expect("stored");
    fs::copy(new.bootstrap_kubeconfig_via(&link.server()), &bootstrap).expect("copied");
    for node in [&commanded, &configured] {
        node.wait_until_accepted();
        assert!(!node.config.credentials().expect("joined").is_same_cluster(&old_credentials));
    }
    assert_ne!(next_list(), old_uid);
}
