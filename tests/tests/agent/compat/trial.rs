//! A node that was killed during the trial of a release which renames the key of a Secret, and cannot run.

use husk_test_support::fixtures;
use husk_test_support::world::{World, is_ready};

use super::NO_RECLAIM;

#[test]
fn trial_of_version_1_is_reverted() {
    assert_reverts("../trial-1");
}

#[test]
fn trial_with_levels_is_reverted() {
    assert_reverts("../trial-1-levels");
}

fn assert_reverts(fixture: &str) {
    let mut world = World::without_agent(&[]);
    fixtures::unpack(fixture, &world.path(""));
    world.configure(NO_RECLAIM);
    world.start();

    let pod = world.pod_until("app-0", |pod| is_ready(pod) && pod["metadata"]["labels"]["husk.dev/restored"] == "true");
    assert_eq!(pod["spec"]["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"]["key"], "pass");
}
