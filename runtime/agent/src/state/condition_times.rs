//! The stored form of a Service's condition without a time.
//!
//! Clients see null, which earlier releases cannot decode. The store has Go's zero time instead, so that the Service
//! still works after a rollback.

use husk_api::json::ZERO_TIME;
use husk_api::object;
use husk_api::object::Object;
use husk_apiserver::SERVICES;
use serde_json::Value;

/// Converts an object to its stored form.
pub(super) fn encode(resource: &str, object: &mut Value) {
    if resource == SERVICES.plural
        && let Some(status) = object.get_mut("status")
    {
        replace(status, None, Some(ZERO_TIME));
    }
}

/// Reverses [`encode`].
pub(super) fn decode(resource: &str, stored: Object) -> Object {
    if resource != SERVICES.plural || !stored.status().get("conditions").is_set() {
        return stored;
    }

    let mut status = stored.status().to_value();
    replace(&mut status, Some(ZERO_TIME), None);
    stored.with_status(Some(object::encode(&status).into()))
}

fn replace(status: &mut Value, from: Option<&str>, to: Option<&str>) {
    let Some(Value::Array(conditions)) = status.get_mut("conditions") else { return };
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
        let mut service = json!({"metadata": {}, "status": {"conditions": conditions}});

        encode("services", &mut service);
        assert_eq!(service["status"]["conditions"], json!([{"lastTransitionTime": ZERO_TIME}, conditions[1]]));

        let service = decode("services", Object::from_value(&service)).to_value();
        assert_eq!(service["status"]["conditions"], conditions);
    }
}
