//! Programs that parse and format text. They allocate often and call many small functions.

use std::collections::BTreeMap;

use regex_lite::Regex;
use serde_json::{Value, json};

use crate::data::{Rng, mix};

/// Serializes and parses a JSON document.
pub(crate) fn json() -> u64 {
    let mut rng = Rng::new();
    let item = |index: u32| {
        json!({
            "metadata": { "name": format!("{}-{index}", rng.word()), "labels": { "app": rng.word() } },
            "ports": [rng.next() % 65536, rng.next() % 65536],
            "load": f64::from(rng.next() % 1000) / 8.0,
            "message": rng.log(1),
            "ready": rng.next().is_multiple_of(2),
        })
    };
    let (mut document, mut checksum) = ((0..200).map(item).collect::<Value>(), 0);
    for _ in 0..10 {
        let text = document.to_string();
        document = serde_json::from_str(&text).expect("the text was just serialized");
        checksum = mix(checksum, text.len() as u64);
    }
    checksum
}

/// Searches a log with a regular expression.
pub(crate) fn regex() -> u64 {
    let pattern = Regex::new(r"(started|failed) from (\d+\.){3}\d+:(\d+)").expect("the pattern is valid");
    let log = Rng::new().log(1200);
    pattern.captures_iter(&log).map(|found| found[3].len() as u64).fold(0, mix)
}

/// Formats records, parses them again and sums them in a B-tree.
pub(crate) fn btree() -> u64 {
    let (mut rng, mut totals) = (Rng::new(), BTreeMap::<String, u64>::new());
    for _ in 0..10_000 {
        let record = format!("{}-{:03}={}", rng.word(), rng.next() % 200, rng.next());
        let (key, value) = record.split_once('=').expect("the record has a separator");
        *totals.entry(key.to_owned()).or_default() += value.parse::<u64>().expect("the value is a number");
    }
    totals.into_values().fold(0, mix)
}
