//! Power cuts after every write, and the loss of stored objects.

use serde_json::json;

use crate::volumes::bound;
use crate::volumes::world::{World, claim, volume};

#[test]
fn provisioning_survives_every_cut() {
    let mut world = World::new();
    world.create(claim("a", json!({})));
    world.create(claim("b", json!({})));
    let cuts = world.cuts();
    assert!(cuts.len() > 8);
    for mut cut in cuts {
        cut.assert_no_leak();
        let mut deleted = cut.clone();
        cut.settle();
        assert_eq!((cut.volume_of("a"), cut.volume_of("b")), ("pvc-u1".into(), "pvc-u2".into()));
        assert_eq!((cut.state.volumes.len(), cut.state.directories.len()), (2, 2));
        deleted.delete("a");
        deleted.delete("b");
        deleted.settle();
        assert!(deleted.state.volumes.is_empty() && deleted.state.directories.is_empty());
    }
}

#[test]
fn contested_volume_is_bound_once_after_every_cut() {
    let mut world = World::new();
    world.create(volume("disk", "1Mi", json!({})));
    world.create(claim("a", json!({"storageClassName": "manual"})));
    world.create(claim("b", json!({"storageClassName": "manual"})));
    for mut cut in world.cuts() {
        cut.settle();
        assert_eq!((cut.phase("a"), cut.phase("b")), ("Bound".into(), "Pending".into()));
    }
}

#[test]
fn deletion_survives_every_cut() {
    for (policy, kept) in [("Delete", 0), ("Retain", 1)] {
        let mut world = bound();
        world.edit("pvc-u1", |volume| volume["spec"]["persistentVolumeReclaimPolicy"] = policy.into());
        world.delete("data");
        for mut cut in world.cuts() {
            cut.assert_no_leak();
            cut.settle();
            assert_eq!((cut.state.claims.len(), cut.state.volumes.len(), cut.state.directories.len()), (0, kept, kept));
        }
    }
}

#[test]
fn lost_objects_never_cost_data() {
    let losses: [fn(&mut World); 3] =
        [World::lose_store, |world| world.state.claims.clear(), |world| world.state.volumes.clear()];
    for lose in losses {
        let mut world = bound();
        lose(&mut world);
        world.settle();
        if world.get("data").is_none() {
            world.create(claim("data", json!({})));
        }
        for mut cut in world.cuts() {
            cut.settle();
            assert_eq!((cut.volume_of("data"), cut.phase("data")), ("pvc-u1".into(), "Bound".into()));
            assert_eq!(Vec::from_iter(cut.state.directories.keys()), ["pvc-u1"]);
        }
    }
}

#[test]
fn recovered_data_is_retained_and_private() {
    let mut world = bound();
    world.lose_store();
    world.create(claim("other", json!({})));
    world.create(claim("data", json!({})));
    world.settle();
    assert_ne!(world.volume_of("other"), "pvc-u1");
    world.delete("data");
    world.settle();
    assert_eq!(world.phase("pvc-u1"), "Released");
}

#[test]
fn lost_directory_is_not_replaced() {
    let mut world = bound();
    world.state.directories.clear();
    assert_eq!(world.plan().steps, []);
    world.state.volumes.clear();
    assert!(world.settle()[0].starts_with("ClaimLost"));
    assert_eq!(world.phase("data"), "Lost");
}
