//! Definition of the `networkpolicies` resource for the generic request handlers.

use husk_api::default_network_policy;
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::network::{self, items, label_pairs, or_none, plain_text};
use super::typed::{self, CREATED, age, text};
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
    let selector = &policy["spec"]["podSelector"];
    let mut requirements = label_pairs(&selector["matchLabels"]);
    requirements.extend(items(&selector["matchExpressions"]).iter().map(requirement));
    vec![json!(text(policy, "/metadata/name", "")), json!(or_none(requirements)), json!(age(policy, CREATED, now))]
}

/// Formats an entry of `matchExpressions` in the syntax of `--selector`.
fn requirement(expression: &Value) -> String {
    let key = text(expression, "/key", "");
    let values: Vec<String> = items(&expression["values"]).iter().map(plain_text).collect();
    match text(expression, "/operator", "") {
        "Exists" => key.into(),
        "DoesNotExist" => format!("!{key}"),
        operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
    }
}
