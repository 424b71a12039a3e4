use std::io::Read as _;

use serde_json::json;

use super::*;

fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn field(number: usize, content: &[u8]) -> Vec<u8> {
    [&varint(number << 3 | 2), &varint(content.len()), content].concat()
}

fn zero(number: usize) -> Vec<u8> {
    [varint(number << 3), vec![0]].concat()
}

fn body(version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
    [MAGIC, &field(1, &type_meta), &field(2, raw)].concat()
}

/// Returns upstream's fixtures, in which every field is set, as protobuf and as JSON.
fn examples() -> Vec<(Vec<u8>, Value)> {
    let mut text = String::new();
    let compressed: &[u8] = include_bytes!("../../../schema/examples.txt.gz");
    flate2::bufread::GzDecoder::new(compressed).read_to_string(&mut text).expect("gzip");
    let example = |line: &str| {
        let (hex, json) = line.split_once(' ').expect("two columns");
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal"));
        (bytes.collect(), serde_json::from_str(json).expect("JSON"))
    };
    text.lines().map(example).collect()
}

#[test]
fn upstream_fixtures_decode_to_their_json() {
    let examples = examples();
    assert!(examples.len() >= 40, "{}", examples.len());
    for (bytes, expected) in examples {
        assert_eq!(object(&bytes), Ok(expected));
    }
}

#[test]
fn zero_is_kept_only_for_pointers() {
    // `replicas` is a pointer. `minReadySeconds`, `paused`, `generateName` and `creationTimestamp` are not.
    let metadata = [field(2, b""), field(8, b"")].concat();
    let raw = [field(1, &metadata), field(2, &[zero(1), zero(5), zero(7)].concat())].concat();
    let expected = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}, "spec": {"replicas": 0}});
    assert_eq!(object(&body("apps/v1", "Deployment", &raw)), Ok(expected));
}

#[test]
fn delete_options_exist_in_every_group() {
    let expected = json!({"apiVersion": "batch/v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0});
    assert_eq!(object(&body("batch/v1", "DeleteOptions", &zero(1))), Ok(expected));
}

#[test]
fn malformed_and_unknown_bodies_are_rejected() {
    assert_eq!(object(b""), Err(Error::Malformed));
    assert_eq!(object(&body("v1", "Gadget", b"")), Err(Error::UnknownKind("Gadget of v1".into())));
    for raw in [vec![0x0a, 0xff, 0xff], zero(1), field(1, &field(1, b"\xff")), vec![0x0b]] {
        assert_eq!(object(&body("v1", "ConfigMap", &raw)), Err(Error::Malformed), "{raw:?}");
    }
}

#[test]
fn depth_and_size_are_limited() {
    let nested = (0..MAX_DEPTH).fold(Vec::new(), |template, _| field(9, &template));
    let workload = body("scheduling.k8s.io/v1beta1", "Workload", &field(2, &field(3, &nested)));
    assert_eq!(object(&workload), Err(Error::TooLarge));
    let containers = field(2, b"").repeat(MAX_VALUES);
    assert_eq!(object(&body("v1", "Pod", &field(2, &containers))), Err(Error::TooLarge));
}
