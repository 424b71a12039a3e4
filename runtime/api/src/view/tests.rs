use serde_json::json;

use super::*;

fn pod() -> Value {
    json!({
        "metadata": {
            "name": "web", "deletionGracePeriodSeconds": 0, "deletionTimestamp": null,
            "annotations": {"": "", "a\"}": "x\\", "b": "[é\n\u{1}, :"},
            "ownerReferences": [{"name": "a"}, {"name": "b", "controller": true}],
        },
        "spec": {
            "initContainers": [{"name": "init", "args": [], "resources": {"limits": {"cpu": 0.5, "memory": "1Ki"}}}],
            "containers": [{"name": "app", "args": ["a", "]"]}], "ephemeralContainers": [{"name": "debug"}],
            "hostPID": false, "priority": -7, "runtimeClassName": "", "nodeName": 5, "volumes": {"a": [[], {}, null]},
        },
        "status": {"phase": "Failed", "podIPs": [{"ip": "10.0.0.1"}]},
    })
}

/// Copies a value through every accessor of [`Json`].
fn transcript(json: Json<'_>) -> Value {
    let items: Vec<Value> = json.items().map(transcript).collect();
    let entries = json.entries().iter().map(|(key, value)| json!([key, transcript(value), json.get(key) == value]));
    json!([
        json.is_set(),
        json.as_str(),
        json.as_i64(),
        json.as_bool(),
        json.to_value(),
        items,
        Vec::from_iter(entries)
    ])
}

#[test]
fn accessors_read_trees_and_bytes() {
    let tree = pod();
    let text = tree.to_string();
    let encoded = Encoded::new(text.as_bytes());

    for pod in [Pod::new(&tree), encoded.view()] {
        assert_eq!(pod.meta().deletion_grace_period_seconds(), Some(0));
        assert_eq!(pod.meta().controller().map(OwnerReference::name), Some("b"));
        assert_eq!(pod.meta().annotations().get("a\"}"), Some("x\\"));
        assert_eq!(pod.status().pod_ips().first().ip(), "10.0.0.1");
        assert!(pod.has_finished() && !pod.meta().is_terminating());

        let spec = pod.spec();
        assert_eq!(Vec::from_iter(spec.all_containers().map(Container::name)), ["init", "app", "debug"]);
        assert_eq!((spec.host_pid(), spec.host_ipc()), (Some(false), None));
        assert_eq!((spec.runtime_class_name_opt(), spec.preemption_policy_opt()), (Some(""), None));
        assert_eq!((spec.node_name(), spec.volumes().len()), ("", 0), "a wrong type reads as unset");
        assert!(spec.init_containers().first().resources().limits().iter().all(|(_, it)| it.quantity().is_some()));
    }
}

#[test]
fn bytes_read_like_their_tree() {
    let tree = pod();
    for text in [format!("{tree}"), format!(" {tree:#}\n")] {
        assert_eq!(transcript(Encoded::new(text.as_bytes()).json()), transcript(Json::new(&tree)));
    }

    assert_eq!(transcript(Encoded::new(b"").json()), transcript(Json::default()));
    assert_eq!(Encoded::new(br#"{"a":1,"b":2}"#).json(), Encoded::new(br#"{"b":2,"a":1}"#).json());
}

#[test]
fn plain_strings_are_borrowed() {
    let text = pod().to_string();
    let encoded = Encoded::new(text.as_bytes());

    let name = encoded.view::<Pod<'_>>().meta().name();
    assert!(text.as_bytes().as_ptr_range().contains(&name.as_ptr()));
    assert!(encoded.unescaped.0.get().is_none());
    assert_eq!(size_of::<Pod<'_>>(), 2 * size_of::<usize>());
}

#[test]
fn damaged_bytes_cause_no_panic() {
    let bytes = br#"{"a":[1,{"b\n":"\\"},[]],"c":{"d":true}}"#;
    for offset in 0..bytes.len() {
        transcript(Encoded::new(&bytes[..offset]).json());

        for byte in *b"\"\\{}[],: \xff" {
            let mut damaged = *bytes;
            damaged[offset] = byte;
            transcript(Encoded::new(&damaged).json());
        }
    }
}

#[test]
fn deep_values_keep_their_outer_levels() {
    let [a, b] = [1, 2].map(|first| format!("[{first},{}{}]", "[".repeat(200), "]".repeat(200)));
    assert_ne!(Encoded::new(a.as_bytes()).json(), Encoded::new(b.as_bytes()).json());
}
