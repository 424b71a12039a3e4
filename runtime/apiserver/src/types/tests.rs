use serde_json::json;

use super::*;
use crate::resources::{CONFIG_MAPS, PODS, RESOURCES};

#[test]
fn every_writable_kind_has_a_schema() {
    for resource in RESOURCES.iter().filter(|resource| resource.verbs.contains(&"patch")) {
        assert!(Type::from_resource(resource).is_struct(), "add {} to api/schema/kinds.txt", resource.kind);
    }
}

#[test]
fn custom_kind_merges_the_lists_that_it_declares() {
    let lists = &[("spec.parts", ListMerge::ByKey("id")), ("spec.parts.*.tags", ListMerge::Set)];
    let strategy = crate::Strategy { ..CONFIG_MAPS.strategy };
    let widget = Type::from_resource(&Resource { kind: "Widget", lists, strategy, ..CONFIG_MAPS });
    let field = |parent: Type, name| parent.field(name).expect("any field is allowed");

    let parts = field(field(widget, "spec"), "parts");
    assert_eq!(parts.patch_strategy(), PatchStrategy::MergeBy("id"));
    assert_eq!(field(parts.element(), "tags").container(), Container::Set);
    assert_eq!(field(field(widget, "status"), "parts").shape(&json!([])), Shape::Leaf);
    assert_eq!(field(field(widget, "metadata"), "finalizers").container(), Container::Set);
}

#[test]
fn unchanged_parts_keep_their_stored_spelling() {
    let stored = json!({"metadata": {"labels": {}}, "spec": {"containers": [{"name": "c", "tty": false}]}});
    let mut live = stored.clone();
    canonicalize(Type::from_resource(&PODS), &mut live, Stage::Stored);
    assert_eq!(live, json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": {}}]}, "status": {}}));

    let mut updated = live.clone();
    updated["metadata"]["labels"]["a"] = "b".into();
    restore_spelling(&mut updated, &live, &stored);
    assert_eq!((&updated["spec"], &updated["metadata"]), (&stored["spec"], &json!({"labels": {"a": "b"}})));

    let mut extended = json!({"spec": {"containers": [{"name": "new"}, live["spec"]["containers"][0]]}});
    restore_spelling(&mut extended, &live, &stored);
    assert_eq!(extended["spec"]["containers"][1], stored["spec"]["containers"][0]);
}
