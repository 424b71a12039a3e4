//! Definition of the `poddisruptionbudgets` resource for the generic request handlers.

use husk_api::internal::json::items;
use husk_api::{ErrorKind, FieldError};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::typed::{self, CREATED, age, text};
use crate::resource::{Column, Endpoint, NodeInfo, Resource, Strategy, Subresource};

/// PodDisruptionBudgets.
pub static BUDGETS: Resource = Resource {
    short_names: &["pdb"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        prepare_create: |budget| {
            budget["metadata"]["generation"] = 1.into();
            // Allow no evictions until the controller has computed the status.
            budget["status"] =
                json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0});
        },
        prepare_update: typed::keep_status,
        validate_update,
        ..typed::plain::<PodDisruptionBudget>()
    },
    columns: &[
        Column::text("Name", "Name of the budget"),
        Column::text("Min Available", "Minimum number of pods that must be available"),
        Column::text("Max Unavailable", "Maximum number of pods that may be unavailable"),
        Column::number("Allowed Disruptions", "How many pods may be evicted now"),
        Column::text("Age", "Time since creation"),
    ],
    row,
    ..typed::resource::<PodDisruptionBudget>("poddisruptionbudget")
};

/// Validates an update. As upstream, a budget's conditions need a time, unlike those of a Service.
fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let mut errors = typed::validate_update::<PodDisruptionBudget>(old, new, endpoint, node);
    for (index, condition) in items(&new["status"]["conditions"]).iter().enumerate() {
        if endpoint == Endpoint::Status && condition["lastTransitionTime"].is_null() {
            let field = format!("status.conditions[{index}].lastTransitionTime");
            errors.push(FieldError { field, kind: ErrorKind::Required, detail: String::new() });
        }
    }
    errors
}

fn row(budget: &Value, now: Timestamp) -> Vec<Value> {
    let share = |field: &str| match &budget["spec"][field] {
        Value::Null => "N/A".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    vec![
        json!(text(budget, "/metadata/name", "")),
        json!(share("minAvailable")),
        json!(share("maxUnavailable")),
        json!(budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0)),
        json!(age(budget, CREATED, now)),
    ]
}
