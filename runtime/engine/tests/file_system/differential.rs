//! Compares a container's file system with that of Linux, on seeded sequences of operations.
//!
//! The reference is a mount namespace with overlayfs and bind mounts, as runc creates it. `HUSK_SEEDS=0..5000` selects
//! other seeds than the default ones.

mod linux;
#[path = "../../../../tests/guests/fs-player/src/player.rs"]
mod player;
mod scenario;

use std::collections::BTreeMap;
use std::fs;

use husk_engine::{ContainerConfig, Image, Mount};

use self::scenario::{MOUNTS, Scenario};
use crate::file_system::support::{guest_path, output};

#[tokio::test]
async fn file_system_matches_linux() {
    if !husk_prerequisites::MOUNTS.check(linux::is_available()) {
        return;
    }

    let seeds = std::env::var("HUSK_SEEDS").unwrap_or_else(|_| "0..20".into());
    let seeds = seeds.split_once("..").and_then(|(first, end)| Some(first.parse::<u64>().ok()?..end.parse().ok()?));

    let mut totals = BTreeMap::new();
    let mut failures = Vec::new();
    for seed in seeds.filter(|seeds| !seeds.is_empty()).expect("HUSK_SEEDS must be a range such as 0..100") {
        let scenario = Scenario::new(seed);
        let mut steps = Vec::new();
        for (operation, result) in scenario.operations.iter().zip(linux::play(&scenario)) {
            let kind = match &result {
                Ok(result) => {
                    if result.starts_with('E') {
                        "failed".into()
                    } else {
                        "succeeded".into()
                    }
                }
                Err(difference) => format!("{difference:?}"),
            };
            *totals.entry(kind).or_insert(0) += 1;
            steps.extend(result.map(|result| (operation.as_str(), result)));
        }

        for guest in ["fs-player", "fs-player.p1"] {
            let results = play(guest, &scenario, &steps).await;
            assert_eq!(results.len(), steps.len(), "seed {seed}, {guest}");
            let difference = steps.iter().zip(results).find(|((_, expected), result)| expected != result);
            failures.extend(difference.map(|((operation, expected), result)| {
                format!("seed {seed}, {guest}: `{operation}` gives {result}, and on Linux {expected}")
            }));
        }
    }

    println!("operations: {totals:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

async fn play(guest: &str, scenario: &Scenario, steps: &[(&str, String)]) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a directory");
    scenario.create_files(dir.path());
    fs::copy(guest_path(guest), dir.path().join("image/app.wasm")).expect("copied");

    let mut config = ContainerConfig::new(Image::open(dir.path().join("image")).expect("an image"));
    config.mounts = MOUNTS.map(|(source, path, read_only)| Mount::new(dir.path().join(source), path, read_only)).into();
    config.read_only_root = scenario.has_read_only_root;
    output(&config, &steps.iter().map(|(operation, _)| *operation).collect::<Vec<_>>()).await
}
