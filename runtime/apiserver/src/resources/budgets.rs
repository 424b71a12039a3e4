//! Definition of the `poddisruptionbudgets` resource for the generic request handlers.

use husk_api::{ErrorKind, FieldError, view};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::network::plain_text;
use super::typed::{self, age};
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
    for (index, condition) in view::PodDisruptionBudget::new(new).status().conditions().enumerate() {
        if endpoint == Endpoint::Status && condition.last_transition_time().is_none() {
            let field = format!("status.conditions[{index}].lastTransitionTime");
            errors.push(FieldError { field, kind: ErrorKind::Required, detail: String::new() });
        }
    }
    errors
}

fn row(object: &Value, now: Timestamp) -> Vec<Value> {
    let budget = view::PodDisruptionBudget::new(object);
    let share = |share: view::Json<'_>| if share.is_set() { plain_text(&share.tree()) } else { "N/A".into() };
    vec![
        budget.meta().name().into(),
        share(budget.spec().min_available()).into(),
        share(budget.spec().max_unavailable()).into(),
        budget.status().disruptions_allowed().unwrap_or(0).into(),
        age(object, now).into(),
    ]
}
