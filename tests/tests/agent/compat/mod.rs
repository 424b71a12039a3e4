//! Compatibility with the releases, tested on `tests/fixtures`. See `docs/reference/compatibility.md`.

mod bundle_versions;
mod bundles;
mod card;
mod cluster;
mod config;
mod data;
mod flags;
mod frames;
mod guests;
mod journal;
pub(crate) mod otlp;
mod packed;
mod releases;
mod saved_logs;
mod stalled;
mod trial;
mod unsafe_defaults;

use husk_test_support::husk::container;
use husk_test_support::world::World;
use serde_json::Value;

/// Configuration that disables image garbage collection and eviction, which depend on the machine that runs the test.
const NO_RECLAIM: &str = "imageGCHighThresholdPercent: 100\nevictionHard: {memory.available: 0%}\n";

/// Waits until the log of a container contains `text`.
fn wait_for_log(world: &mut World, pod: &str, container: &str, text: &str) {
    world.until(&format!("{text:?} in the log of {pod}"), |world| {
        world.container_log(pod, container).filter(|log| log.contains(text))
    });
}

/// Returns the restart count of a container or init container.
fn restart_count(pod: &Value, name: &str) -> i64 {
    container(&pod["status"], name)["restartCount"].as_i64().expect("the container has a status")
}
