//! The versions of bundles, in a bundle and in the image index, keep their protection against replay.

use husk_test_support::fixtures;
use husk_test_support::world::World;

#[test]
fn stored_version_rejects_an_older_bundle() {
    let world = World::without_agent(&[]);
    fixtures::unpack("../v2/bundle-versions", &world.path(""));
    let mut import = world.husk(&["bundle", "import"]);
    let output = import.arg(world.path("1.9.0.tar")).env("HUSK_DATA_DIR", world.path("data")).output().expect("husk");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("this node has imported version 1.10.0"), "{output:?}");
}
