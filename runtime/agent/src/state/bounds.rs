//! The limits of the agent's store.

use husk_api::placeholder::is_placeholder;
use husk_apiserver::LAST_APPLIED;
use husk_node::host::machine;
use husk_store::Bounds;
use serde_json::Value;

use super::unreadable::is_well_formed;

/// The store may need one quarter of the node's memory at a start.
const MEMORY_DIVISOR: u64 = 4;
/// Maximum limit in bytes. A backup of a much larger store could not be restored.
const MAX_BYTES: u64 = 768 << 20;

/// Returns the limits for the memory of the machine, or of the agent's cgroup.
pub(super) fn for_this_node() -> Bounds {
    let max_bytes = machine::memory().map_or(MAX_BYTES, |memory| MAX_BYTES.min(memory.capacity / MEMORY_DIVISOR));
    Bounds { max_bytes: Some(max_bytes), summarize: Some(without_data) }
}

/// Returns a Secret or a ConfigMap without its data. A malformed one stays whole, so that it is reported.
fn without_data(body: &[u8]) -> Option<Vec<u8>> {
    let mut object: Value = serde_json::from_slice(body).ok()?;
    let fields = object.as_object_mut()?;
    fields.remove("data");
    fields.remove("binaryData");

    // This annotation repeats the data. Its key remains, to show that the metadata is incomplete.
    if let Some(Value::String(copy)) =
        object.pointer_mut("/metadata/annotations").and_then(|all| all.get_mut(LAST_APPLIED))
    {
        copy.clear();
    }

    serde_json::to_vec(&object).ok().filter(|_| is_well_formed(&object) && !is_placeholder(&object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lacks_only_the_data() {
        let body = br#"{"binaryData":{"a":"b"},"data":{"c":"d"},"immutable":true,"metadata":{"name":"n"}}"#;
        assert_eq!(without_data(body).expect("a summary"), br#"{"immutable":true,"metadata":{"name":"n"}}"#);
        assert_eq!(without_data(br#"{"metadata":7}"#), None);
        assert_eq!(without_data(b"{"), None);
    }
}
