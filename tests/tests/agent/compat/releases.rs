//! A node that has reverted one release and staged another. See `make_releases.sh`.

use husk_test_support::fixtures;
use husk_test_support::world::World;

use super::NO_RECLAIM;
use crate::agent::releases::{husk, wait_for_release};

#[test]
fn records_of_version_1_keep_their_releases() {
    let mut world = World::without_agent(&[]);
    fixtures::unpack("../releases-1", &world.path(""));
    world.seed_code_cache();
    world.configure(NO_RECLAIM);
    world.start();

    wait_for_release(&mut world, "pump", "two");
    wait_for_release(&mut world, "valve", "one");

    husk(&world, "bundle switch valve --wait").ok();
    wait_for_release(&mut world, "valve", "two");
    assert!(husk(&world, "bundle ls").err.contains("bundles/pump.yaml is reverted"));
}
