//! Both slots read `state.json`, so every later version must keep all fields of its first format.

use std::fs;

use serde_json::{Value, json};

use crate::Directory;
use crate::record::Record;

/// Returns whether `actual` has every field of `expected`, at any depth.
fn contains(actual: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields.iter().all(|(name, value)| contains(&actual[name], value)),
        _ => actual == expected,
    }
}

#[test]
fn state_of_format_1_is_kept() {
    let checks = json!({"agentReady": true, "uplink": true, "gateway": true, "cluster": true});
    let baseline = json!({"ready": {"default/web": 2}, "ofCluster": ["default/web"], "checks": checks});
    let trial = json!({"trial": {"baseline": baseline, "failure": "no uplink"}});
    for state in [json!("staged"), trial, json!("committed"), json!({"rolledBack": {"reason": "no uplink"}})] {
        let mut expected: Value = serde_json::from_str(include_str!("state-1.json")).expect("JSON");
        expected["attempt"]["state"] = state;
        let dir = tempfile::tempdir().expect("a directory");
        let (files, path) = (Directory(dir.path().into()), dir.path().join("state.json"));
        fs::write(&path, expected.to_string()).expect("written");
        Record::load(&files).expect("a record").save(&files).expect("saved");
        let saved: Value = serde_json::from_slice(&fs::read(path).expect("read")).expect("JSON");
        assert!(contains(&saved, &expected), "{saved}");
    }
}

#[test]
fn copy_of_format_1_replaces_a_lost_state() {
    let mut expected: Value = serde_json::from_str(include_str!("state-1.json")).expect("JSON");
    expected["attempt"]["state"] = json!("staged");
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("state.json.copy"), expected.to_string()).expect("written");

    let record = Record::load(&Directory(dir.path().into())).expect("a record");
    let loaded = serde_json::to_value(record).expect("JSON");
    assert!(contains(&loaded, &expected), "{loaded}");
}
