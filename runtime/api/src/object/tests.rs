use serde_json::json;

use super::*;

fn pod() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "annotations": {"a": "{\"name\":\"x\"},\\\n\u{1}é"},
            "deletionTimestamp": "2026-01-01T00:00:00Z",
            "labels": {"app": "web", "name": "other"},
            "managedFields": [{"fieldsV1": {"k:{\"name\":\"a\"}": {}, "k:{\"name\":\"a-b\"}": {}}}],
            "name": "a\"b",
            "namespace": "default",
            "ownerReferences": [{"name": "owner", "uid": "2"}],
            "resourceVersion": "7",
            "uid": "1",
        },
        "spec": {"nodeName": "n", "numbers": [0, -1, 1.5, 10, true, false, null, []]},
        "status": {"phase": "Running"},
        "type": "last",
    })
}

#[test]
fn header_has_the_indexed_fields() {
    let object = Object::from_stored(encode(&pod()).into(), 9).expect("canonical");

    assert_eq!([object.kind(), object.namespace(), object.name()], ["Pod", "default", "a\"b"]);
    assert_eq!((object.uid(), object.phase(), object.revision()), ("1", "Running", 9));
    assert_eq!((object.labels().get("app"), object.owners().first().uid()), (Some("web"), "2"));
    assert_eq!((object.pod_spec().node_name(), object.field("type").as_str()), ("n", Some("last")));
    assert!(object.is_terminating() && object.is_well_formed() && !object.is_placeholder());
}

#[test]
fn splicing_equals_encoding_for_every_subset_of_fields() {
    let optional = ["/kind", "/spec", "/status", "/type"].map(String::from).into_iter();
    let in_metadata = ["labels", "managedFields", "name", "resourceVersion", "uid"];
    let optional: Vec<_> = optional.chain(in_metadata.map(|field| format!("/metadata/{field}"))).collect();
    let full = pod();

    for subset in 0..(1_u32 << optional.len()) {
        let mut tree = json!({"metadata": {}});
        for (_, path) in optional.iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0) {
            let (parent, field) = path.rsplit_once('/').expect("a path");
            tree.pointer_mut(parent).expect("a map")[field] = full.pointer(path).expect("a field").clone();
        }
        let object = Object::from_value(&tree);
        assert_eq!(object.to_json(), encode(&tree));

        tree["metadata"]["resourceVersion"] = "12".into();
        tree["status"] = json!({"phase": "Failed"});
        let changed = object.with_revision(12).with_status(Some(encode(&tree["status"]).into()));
        assert_eq!(changed.to_json(), encode(&tree));
        assert_eq!(changed, Object::from_value(&tree));
        assert_eq!(changed.metadata_only().to_value()["metadata"], tree["metadata"]);

        let had_managers = tree["metadata"].as_object_mut().expect("a map").remove("managedFields").is_some();
        assert_eq!(changed.without_managed_fields(), tree);
        assert_eq!(object.same_body(&Object::from_value(&tree)), !had_managers);
    }
}

#[test]
fn damaged_bytes_are_rejected_or_parse() {
    let intact = encode(&pod());
    for at in 0..intact.len() {
        assert!(Object::from_stored(intact[..at].into(), 7).is_none());

        for byte in *b"\"\\{}[],:0e \0\xff" {
            let mut damaged = intact.clone();
            damaged[at] = byte;
            Object::from_canonical(damaged[..].into(), 7).to_json();

            if let Some(object) = Object::from_stored(damaged[..].into(), 0) {
                assert_eq!(object.to_value(), serde_json::from_slice::<Value>(&damaged).expect("valid JSON"));
            }
        }
    }
}

#[test]
fn depth_limit_is_that_of_the_parser() {
    for (levels, is_readable) in [(MAX_READABLE_DEPTH, true), (MAX_READABLE_DEPTH + 1, false)] {
        let nested = (0..levels).fold(json!(0), |inner, _| json!([inner]));
        assert_eq!(encode_readable(&nested).is_ok(), is_readable);
        assert_eq!(Object::from_stored(encode(&nested).into(), 1).is_some(), is_readable);
    }
}

#[test]
fn status_in_another_form_is_encoded_again() {
    for text in [r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#, r#"{"a": 1, "b": 2}"#] {
        assert_eq!(canonical_status(text.into()).expect("JSON"), br#"{"a":1,"b":2}"#);
    }
    assert!(canonical_status("{".into()).is_err());
}
