//! The annotations and labels in which the node records its own decisions about a pod.

use serde_json::Value;

use crate::replica::{ANNOTATION, HELD, LOCAL_IP, RESTART_IF_EVICTED};
use crate::trial::{KEPT, RESTORED};

/// The annotation of a microcontroller's pod with the name of its bundle.
pub const BOARD_BUNDLE: &str = "husk.dev/board-bundle";

/// The keys of the marks, by field of the metadata.
const MARKS: [(&str, &[&str]); 2] = [
    ("annotations", &[ANNOTATION, BOARD_BUNDLE, HELD, KEPT, LOCAL_IP, RESTART_IF_EVICTED, RESTORED]),
    ("labels", &[RESTORED]),
];

/// Gives a pod from a client, a template or a cluster the marks of `stored`, which is null for a new pod. Returns the
/// paths of the fields that this has changed.
///
/// Marks are not rejected, because a manifest may have been saved from a pod that had them.
pub fn reset(pod: &mut Value, stored: &Value) -> Vec<String> {
    let mut changed = Vec::new();
    for (field, keys) in MARKS {
        for &key in keys {
            let own = &stored["metadata"][field][key];
            if pod["metadata"][field][key] == *own {
                continue;
            }

            changed.push(format!("metadata.{field}[{key}]"));
            if own.is_null() {
                remove(&mut pod["metadata"], field, key);
            } else {
                pod["metadata"][field][key] = own.clone();
            }
        }
    }
    changed
}

/// Removes a key, and the map if it becomes empty.
fn remove(metadata: &mut Value, field: &str, key: &str) {
    let Some(metadata) = metadata.as_object_mut() else { return };
    let Some(Value::Object(map)) = metadata.get_mut(field) else { return };

    map.remove(key);
    if map.is_empty() {
        metadata.remove(field);
    }
}
