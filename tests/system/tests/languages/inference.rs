//! The guest that runs an ONNX model.

use std::fs;

use crate::languages::example::{Example, assert_exit};

const MODULE: &str = "inference/target/wasm32-wasip2/release/anomaly.wasm";
const MEMORY: &str = "8Mi";

#[test]
fn manifest_reports_the_unusual_reading() {
    let Some(inference) = Example::find(MODULE) else { return };
    let ended = inference.run_manifest();
    let verdicts: Vec<_> = ended.log("anomaly").iter().filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(verdicts, ["normal", "normal", "anomaly"]);
}

#[test]
fn scores_match_onnx_runtime() {
    let Some(inference) = Example::find(MODULE) else { return };
    let read = |name| fs::read_to_string(inference.directory.join(name)).expect("model.py wrote it");
    inference.write("in.csv", &read("readings.csv"));
    let ended = inference.run(&["in.csv"], MEMORY);
    assert_exit(&ended, 0, "Completed");

    let log = ended.log("app");
    let reference = read("reference.txt");
    assert_eq!((log.len(), reference.lines().count()), (100, 100));

    let number = |text: &str| text.parse::<f64>().expect("a number");
    for (index, (line, expected)) in log.iter().zip(reference.lines()).enumerate() {
        let (score, verdict) = line.split_once(' ').expect("two words");
        assert!((number(score) - number(expected)).abs() < 1e-5, "reading {index}: {score}, not {expected}");
        assert_eq!(verdict == "anomaly", index % 10 == 9, "reading {index}: {line}");
    }
}

#[test]
fn invalid_reading_is_reported_with_its_line() {
    let Some(inference) = Example::find(MODULE) else { return };
    inference.write("in.csv", "60,3,6,47.5\n60,3,6\n");
    let ended = inference.run(&["in.csv"], MEMORY);
    assert_exit(&ended, 1, "Error");
    assert!(ended.log("app").contains(&"anomaly: in.csv:2: expected 4 numbers with commas"));
}
