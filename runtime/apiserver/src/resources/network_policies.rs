//! Definition of the `networkpolicies` resource for the generic request handlers.

use husk_api::{default_network_policy, view};
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::Value;

use super::network::{self, label_pairs, or_none};
use super::typed::{self, age, text_row};
use crate::resource::{Column, Resource, Strategy};

/// NetworkPolicies.
pub static NETWORK_POLICIES: Resource = Resource {
    short_names: &["netpol"],
    strategy: Strategy {
        read: network::read::<NetworkPolicy>,
        default: |policy| network::modify(policy, default_network_policy),
        prepare_create: |policy| policy["metadata"]["generation"] = 1.into(),
        ..typed::plain::<NetworkPolicy>()
    },
    columns: &[
        Column::text("Name", "Name of the policy"),
        Column::text("Pod-Selector", "Labels of the pods to which the policy applies"),
        Column::text("Age", "Time since creation"),
    ],
    row,
    ..typed::resource::<NetworkPolicy>("networkpolicy")
};

fn row(policy: &Value, now: Timestamp) -> Vec<Value> {
    let selector = view::NetworkPolicy::new(policy).spec().pod_selector();
    let mut requirements = label_pairs(selector.match_labels());
    requirements.extend(selector.match_expressions().map(requirement));
    text_row(&[view::meta(policy).name(), &or_none(requirements), &age(policy, now)])
}

/// Formats an entry of `matchExpressions` in the syntax of `--selector`.
fn requirement(expression: view::LabelSelectorRequirement<'_>) -> String {
    let key = expression.key();
    let values: Vec<&str> = expression.values().collect();
    match expression.operator() {
        "Exists" => key.into(),
        "DoesNotExist" => format!("!{key}"),
        operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
    }
}
