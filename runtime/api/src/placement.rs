//! Conversion of selectors, taints, tolerations and affinity to the types of `husk_core`.

use husk_core::placement::{Placement, PodTerm, SpreadConstraint};
use husk_core::scheduling::{
    NodeDemand, NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration, TolerationOperator,
};
use husk_core::selector::{Operator, Requirement, Selector, SelectorError};
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// Converts a label selector. An absent selector matches nothing, and an empty one matches everything.
///
/// # Errors
/// Returns an error if a key, operator or value is invalid.
pub fn label_selector(written: Option<&LabelSelector>) -> Result<Selector, SelectorError> {
    let Some(written) = written else { return Ok(Selector::nothing()) };
    let exactly = written.match_labels.iter().flatten();
    let exactly = exactly.map(|(key, value)| Requirement::new(key, Operator::Equals, vec![value.clone()]));
    let expressions = written.match_expressions.iter().flatten().map(|expression| {
        let operator = match expression.operator.as_str() {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            other => return Err(SelectorError::new(format!("{other:?} is not a label selector operator"))),
        };
        Requirement::new(&expression.key, operator, expression.values.clone().unwrap_or_default())
    });
    exactly.chain(expressions).collect::<Result<_, _>>().map(Selector::new)
}

/// Like [`label_selector`], for a view. A selector with a value of the wrong type matches nothing.
pub fn selector(written: crate::view::LabelSelector<'_>) -> Result<Selector, SelectorError> {
    label_selector(crate::from_json(&written.json().tree()).ok().as_ref())
}

/// Converts a taint.
pub fn taint(written: &k8s::Taint) -> Taint {
    Taint { key: written.key.clone(), value: written.value.clone().unwrap_or_default(), effect: written.effect.clone() }
}

/// Converts a toleration.
pub fn toleration(written: &k8s::Toleration) -> Toleration {
    Toleration {
        key: written.key.clone().unwrap_or_default(),
        operator: match written.operator.as_deref() {
            None | Some("" | "Equal") => TolerationOperator::Equal,
            Some("Exists") => TolerationOperator::Exists,
            Some(_) => TolerationOperator::Unknown,
        },
        value: written.value.clone().unwrap_or_default(),
        effect: written.effect.clone().unwrap_or_default(),
        seconds: written.toleration_seconds,
    }
}

/// Returns all scheduling constraints of a pod. An invalid selector matches nothing.
pub(crate) fn placement(spec: &k8s::PodSpec) -> Placement {
    let affinity = spec.affinity.as_ref();
    let pod_affinity = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
    let pod_affinity =
        pod_affinity.and_then(|pod_affinity| pod_affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let anti_affinity = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
    let anti_affinity = anti_affinity
        .and_then(|anti_affinity| anti_affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let is_hard = |constraint: &&k8s::TopologySpreadConstraint| constraint.when_unsatisfiable == "DoNotSchedule";
    Placement {
        demand: node_demand(spec),
        tolerations: spec.tolerations.iter().flatten().map(toleration).collect(),
        affinity: pod_affinity.into_iter().flatten().map(pod_term).collect(),
        anti_affinity: anti_affinity.into_iter().flatten().map(pod_term).collect(),
        spread: spec.topology_spread_constraints.iter().flatten().filter(is_hard).map(spread).collect(),
        gates: spec.scheduling_gates.iter().flatten().map(|gate| gate.name.clone()).collect(),
        group: spec.scheduling_group.as_ref().and_then(|group| group.pod_group_name.clone()),
        never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
    }
}

fn pod_term(written: &k8s::PodAffinityTerm) -> PodTerm {
    let or_nothing = |selector| label_selector(selector).unwrap_or_else(|_| Selector::nothing());
    PodTerm {
        topology_key: written.topology_key.clone(),
        selector: or_nothing(written.label_selector.as_ref()),
        namespaces: written.namespaces.clone().unwrap_or_default(),
        namespace_selector: written.namespace_selector.as_ref().map(|selector| or_nothing(Some(selector))),
    }
}

fn spread(written: &k8s::TopologySpreadConstraint) -> SpreadConstraint {
    let number = |number: i32| u32::try_from(number).unwrap_or(0);
    SpreadConstraint {
        topology_key: written.topology_key.clone(),
        selector: label_selector(written.label_selector.as_ref()).unwrap_or_else(|_| Selector::nothing()),
        max_skew: number(written.max_skew),
        min_domains: written.min_domains.map_or(1, number),
    }
}

/// Returns the node constraints of a pod: `nodeSelector` and the required node affinity.
pub fn node_demand(spec: &k8s::PodSpec) -> NodeDemand {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
    NodeDemand {
        node_selector: spec.node_selector.clone().unwrap_or_default(),
        required_terms: required.map(|required| required.node_selector_terms.iter().map(term).collect()),
    }
}

fn term(written: &k8s::NodeSelectorTerm) -> NodeSelectorTerm {
    let requirements =
        |list: &Option<Vec<k8s::NodeSelectorRequirement>>| list.iter().flatten().map(requirement).collect::<Vec<_>>();
    NodeSelectorTerm {
        expressions: requirements(&written.match_expressions),
        fields: requirements(&written.match_fields),
    }
}

fn requirement(written: &k8s::NodeSelectorRequirement) -> NodeSelectorRequirement {
    NodeSelectorRequirement {
        key: written.key.clone(),
        operator: written.operator.clone(),
        values: written.values.clone().unwrap_or_default(),
    }
}
