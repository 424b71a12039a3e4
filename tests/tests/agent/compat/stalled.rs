//! A node whose bundles share the names of their images, and that was killed during a stalled rollout.

use std::fs;

use husk_kubectl::{CommandOutput, Kubectl};
use husk_test_support::fixtures;
use husk_test_support::world::World;

use super::NO_RECLAIM;
use crate::agent::placement::tcp_proxy;
use crate::agent::releases::{husk, wait_for_release};

/// Starts the node, and checks that its pods remain and run their own releases. `shared` is the release of that pod.
fn start(fixture: &str, shared: &str) -> World {
    let mut world = World::without_agent(&[]);
    fixtures::unpack(fixture, &world.path(""));
    world.configure(NO_RECLAIM);
    world.start();

    for (app, release) in
        [("card", "card-1"), ("web", "web-2"), ("valve", "valve-1"), ("pump", "pump-1"), ("shared", shared)]
    {
        wait_for_release(&mut world, app, release);
    }
    let uids = husk(&world, "get pods -o jsonpath={.items[*].metadata.uid}").ok();
    assert_eq!(uids.trim(), fs::read_to_string(world.path("uids")).expect("read").trim());
    assert_eq!(world.container_log("card-edge-7", "setup").as_deref(), Some("card-1\n"));
    world
}

#[test]
fn pods_and_revisions_of_release_5_get_their_own_images() {
    let Some(program) = husk_prerequisites::kubectl::newest() else { return };
    let mut world = start("../v5/stalled", "card-1");
    world.event("edge-7", "BundleStuck", "of the bundle web is stuck");
    husk(&world, "image gc --all").ok();

    let kubectl = Kubectl::new(&program, tcp_proxy(&world));
    let undo = kubectl.command(&["rollout", "undo", "deployment/web", "--to-revision=1"]).output();
    CommandOutput::from(undo.expect("kubectl starts")).ok();
    wait_for_release(&mut world, "web", "web-1");

    // The update that release 5 has ignored takes effect when it is repeated.
    let output = husk(&world, "bundle import valve-1.tar --wait").ok();
    assert!(output.contains("Pod default/shared replaced: it moves here from the bundle card"), "{output}");
    wait_for_release(&mut world, "shared", "valve-1");
}

#[test]
fn bindings_and_claims_of_version_1_open() {
    start("../bindings-1", "valve-1");
}
