//! The stored form of a Service's condition without a time.
//!
//! Clients see null, which earlier releases cannot decode. The store has Go's zero time instead, so that the Service
//! still works after a rollback.

use husk_api::internal::json::ZERO_TIME;
use husk_apiserver::SERVICES;
use serde_json::Value;

/// Converts an object to its stored form.
pub(super) fn encode(resource: &str, object: &mut Value) {
    replace(resource, object, None, Some(ZERO_TIME));
}

/// Reverses [`encode`].
pub(super) fn decode(resource: &str, object: &mut Value) {
    replace(resource, object, Some(ZERO_TIME), None);
}

fn replace(resource: &str, object: &mut Value, from: Option<&str>, to: Option<&str>) {
    if resource != SERVICES.plural {
        return;
    }

    let Some(Value::Array(conditions)) = object.pointer_mut("/status/conditions") else { return };
    for condition in conditions {
        if let Some(time) = condition.get_mut("lastTransitionTime").filter(|time| time.as_str() == from) {
            *time = to.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_condition_always_has_a_time() {
        let conditions = json!([{"lastTransitionTime": null}, {"lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        let mut service = json!({"status": {"conditions": conditions}});

        encode("services", &mut service);
        assert_eq!(service["status"]["conditions"], json!([{"lastTransitionTime": ZERO_TIME}, conditions[1]]));

        decode("services", &mut service);
        assert_eq!(service["status"]["conditions"], conditions);
    }
}
