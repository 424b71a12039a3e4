//! Expansion of `$(VAR)` in the command of an exec probe.

use std::collections::HashMap;

use husk_core::expansion::{ByteBudget, TooLong, expand};
use k8s_openapi::api::core::v1 as k8s;

/// Returns the command of an exec probe of `container` with `$(VAR)` references expanded.
///
/// As in the kubelet, only the literal `value` of the container's `env` entries is used. References within a value are
/// not expanded, an entry with `valueFrom` is empty, and variables from `envFrom` are unknown. Commands of hooks are
/// never expanded.
///
/// # Errors
/// Returns an error if the expanded command exceeds the size limit for the arguments of a process.
pub fn probe_command(container: &k8s::Container, command: &[String]) -> Result<Vec<String>, TooLong> {
    let entries = container.env.iter().flatten();
    let values: HashMap<_, _> =
        entries.map(|entry| (&*entry.name, entry.value.as_deref().unwrap_or_default())).collect();
    let mut budget = ByteBudget::default();
    command.iter().map(|word| expand(word, |name| values.get(name).copied(), &mut budget)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn expanded(env: Value, word: &str) -> Result<String, TooLong> {
        let container = serde_json::from_value(json!({"name": "app", "env": env})).expect("a container");
        probe_command(&container, &[word.into()]).map(|words| words.concat())
    }

    #[test]
    fn only_literal_values_are_expanded() {
        let env = json!([
            {"name": "PLAIN", "value": "first"},
            {"name": "PLAIN", "value": "last"},
            {"name": "NESTED", "value": "$(PLAIN)"},
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        ]);
        let result = expanded(env, "$(PLAIN) $(NESTED) [$(IP)] $(hostname) $$(PLAIN)");
        assert_eq!(result.as_deref(), Ok("last $(PLAIN) [] $(hostname) $(PLAIN)"));
    }

    #[test]
    fn oversized_command_is_rejected() {
        let env = json!([{"name": "BIG", "value": "x".repeat(1 << 20)}]);
        assert_eq!(expanded(env, "$(BIG)$(BIG)$(BIG)"), Err(TooLong));
    }
}
