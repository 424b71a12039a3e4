//! Warnings about node selectors, affinities and spread constraints.

use super::{Field, Warnings};
use crate::json::text;
use crate::validate::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// The deprecated labels of nodes, and the advice for each.
const DEPRECATED_LABELS: [(&str, &str); 6] = [
    ("beta.kubernetes.io/arch", r#"deprecated since v1.14; use "kubernetes.io/arch" instead"#),
    ("beta.kubernetes.io/instance-type", r#"deprecated since v1.17; use "node.kubernetes.io/instance-type" instead"#),
    ("beta.kubernetes.io/os", r#"deprecated since v1.14; use "kubernetes.io/os" instead"#),
    (
        "failure-domain.beta.kubernetes.io/region",
        r#"deprecated since v1.17; use "topology.kubernetes.io/region" instead"#,
    ),
    ("failure-domain.beta.kubernetes.io/zone", r#"deprecated since v1.17; use "topology.kubernetes.io/zone" instead"#),
    ("node-role.kubernetes.io/master", r#"use "node-role.kubernetes.io/control-plane" instead"#),
];

pub(super) fn check(spec: &Field<'_>, warnings: &mut Warnings) {
    for (label, advice) in DEPRECATED_LABELS {
        warnings.deprecated(&spec.get("nodeSelector").entry(label), advice);
    }
    node_affinity(&spec.get("affinity.nodeAffinity"), warnings);

    for constraint in &spec.list("topologySpreadConstraints") {
        deprecated_label(&constraint.get("topologyKey"), warnings);
        missing_selector(constraint, warnings);
    }

    for path in ["affinity.podAffinity", "affinity.podAntiAffinity"] {
        let affinity = spec.get(path);
        for term in &affinity.list(REQUIRED) {
            missing_selector(term, warnings);
        }
        for weighted in &affinity.list(PREFERRED) {
            missing_selector(&weighted.get("podAffinityTerm"), warnings);
        }
    }
}

fn node_affinity(affinity: &Field<'_>, warnings: &mut Warnings) {
    for term in &affinity.get(REQUIRED).list("nodeSelectorTerms") {
        for expression in &term.list("matchExpressions") {
            deprecated_label(&expression.get("key"), warnings);
        }
    }

    for weighted in &affinity.list(PREFERRED) {
        for expression in &weighted.list("preference.matchExpressions") {
            deprecated_label(&expression.get("key"), warnings);
            invalid_values(expression, warnings);
        }
    }
}

/// Checks the values of a preference, which validation accepts even if no label can have them.
fn invalid_values(expression: &Field<'_>, warnings: &mut Warnings) {
    for field in &expression.list("values") {
        let value = text(field.value);
        for violation in &names::label_value(value) {
            warnings.add(field, format_args!("{value} is invalid, {violation}"));
        }
    }
}

fn deprecated_label(key: &Field<'_>, warnings: &mut Warnings) {
    if let Some((label, advice)) = DEPRECATED_LABELS.iter().find(|(label, _)| *label == text(key.value)) {
        warnings.add(key, format_args!("{label} is {advice}"));
    }
}

fn missing_selector(term: &Field<'_>, warnings: &mut Warnings) {
    if !term.has("labelSelector") {
        warnings.add(&term.get("labelSelector"), format_args!("a null labelSelector results in matching no pod"));
    }
}
