//! Taints, tolerations and node affinity (META-10, DISR-05).

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::selector::{Labels, Operator, Requirement, Selector, SelectorError};

/// A taint of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taint {
    /// `key`.
    pub key: String,
    /// `value`.
    pub value: String,
    /// `effect`, such as `NoSchedule`.
    pub effect: String,
}

/// A toleration of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Toleration {
    /// `key`; empty matches any key.
    pub key: String,
    /// `operator`.
    pub operator: TolerationOperator,
    /// `value`.
    pub value: String,
    /// `effect`; empty matches any effect.
    pub effect: String,
    /// `tolerationSeconds`: how long a `NoExecute` taint is tolerated. `None` means indefinitely, and 0 or less means
    /// not at all.
    pub seconds: Option<i64>,
}

/// How a toleration compares values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TolerationOperator {
    /// The same value.
    #[default]
    Equal,
    /// Any value.
    Exists,
    /// An operator that this version does not support, such as one behind a disabled feature gate. It tolerates
    /// nothing.
    Unknown,
}

impl Toleration {
    /// Returns true if this toleration matches the taint.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        let is_empty_or_equal = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
        is_empty_or_equal(&self.effect, &taint.effect)
            && is_empty_or_equal(&self.key, &taint.key)
            && match self.operator {
                TolerationOperator::Equal => self.value == taint.value,
                TolerationOperator::Exists => true,
                TolerationOperator::Unknown => false,
            }
    }
}

/// Returns the first untolerated taint that prevents scheduling. `PreferNoSchedule` never does.
pub fn first_untolerated<'a>(taints: &'a [Taint], tolerations: &[Toleration]) -> Option<&'a Taint> {
    let forbids = |taint: &&Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    taints.iter().filter(forbids).find(|taint| !tolerations.iter().any(|toleration| toleration.tolerates(taint)))
}

/// Returns how many seconds a pod may stay on a node with these `NoExecute` taints, or `None` for indefinitely.
///
/// The result is 0 if any such taint is not tolerated. Otherwise the shortest matching toleration applies.
pub fn tolerated_seconds(taints: &[Taint], tolerations: &[Toleration]) -> Option<i64> {
    let mut shortest = None;
    for taint in taints.iter().filter(|taint| taint.effect == "NoExecute") {
        let mut used = tolerations.iter().filter(|toleration| toleration.tolerates(taint)).peekable();
        if used.peek().is_none() {
            return Some(0);
        }
        let min_seconds = used.filter_map(|toleration| toleration.seconds).min();
        shortest = shortest.into_iter().chain(min_seconds).min();
    }
    shortest.map(|seconds| seconds.max(0))
}

/// A pod's node selector and required node affinity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDemand {
    /// `nodeSelector`.
    pub node_selector: Labels,
    /// Terms of the required node affinity, of which one must match, or `None` if there is no such affinity.
    pub required_terms: Option<Vec<NodeSelectorTerm>>,
}

/// One of `nodeSelectorTerms`. Without any expression it matches nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSelectorTerm {
    /// `matchExpressions`.
    pub expressions: Vec<NodeSelectorRequirement>,
    /// `matchFields`; the node's name is the only field.
    pub fields: Vec<NodeSelectorRequirement>,
}

/// A requirement as written, before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSelectorRequirement {
    /// `key`.
    pub key: String,
    /// `operator`, such as `In` or `Gt`.
    pub operator: String,
    /// `values`.
    pub values: Vec<String>,
}

impl NodeDemand {
    /// Returns true if the node matches.
    ///
    /// # Errors
    /// Fails if no term matches and one of them is malformed.
    pub fn matches(&self, node_name: &str, labels: &Labels) -> Result<bool, SelectorError> {
        if !Selector::of_labels(&self.node_selector).matches(labels) {
            return Ok(false);
        }
        let Some(terms) = &self.required_terms else { return Ok(true) };
        let mut malformed = None;
        for term in terms {
            match term.matches(node_name, labels) {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => malformed = malformed.or(Some(error)),
            }
        }
        malformed.map_or(Ok(false), Err)
    }
}

impl NodeSelectorTerm {
    fn matches(&self, node_name: &str, labels: &Labels) -> Result<bool, SelectorError> {
        let expressions: Vec<Requirement> =
            self.expressions.iter().map(NodeSelectorRequirement::to_label_requirement).collect::<Result<_, _>>()?;
        let mut fields_match = true;
        for field in &self.fields {
            // As upstream, fields are ignored for a node without a name.
            fields_match &= field.matches_name(node_name)? || node_name.is_empty();
        }
        let is_empty = self.expressions.is_empty() && self.fields.is_empty();
        Ok(!is_empty && fields_match && Selector::new(expressions).matches(labels))
    }
}

impl NodeSelectorRequirement {
    fn to_label_requirement(&self) -> Result<Requirement, SelectorError> {
        let operator = match self.operator.as_str() {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            "Gt" => Operator::GreaterThan,
            "Lt" => Operator::LessThan,
            other => return Err(SelectorError::new(alloc::format!("{other:?} is not a node selector operator"))),
        };
        Requirement::new(&self.key, operator, self.values.clone())
    }

    fn matches_name(&self, node_name: &str) -> Result<bool, SelectorError> {
        let [value] = self.values.as_slice() else {
            return Err(SelectorError::new(alloc::format!("field {:?} needs one value", self.key)));
        };
        let actual = if self.key == "metadata.name" { node_name } else { "" };
        match self.operator.as_str() {
            "In" => Ok(value == actual),
            "NotIn" => Ok(value != actual),
            other => {
                Err(SelectorError::new(alloc::format!("{other:?} is not an operator for fields: use In or NotIn")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    fn taint(key: &str, effect: &str) -> Taint {
        Taint { key: key.into(), value: "v".into(), effect: effect.into() }
    }

    #[test]
    fn untolerated_taint_blocks_pod() {
        let taints = [taint("soft", "PreferNoSchedule"), taint("gpu", "NoSchedule"), taint("down", "NoExecute")];
        let exists =
            |key: &str| Toleration { key: key.into(), operator: TolerationOperator::Exists, ..Toleration::default() };
        assert_eq!(first_untolerated(&taints, &[]), Some(&taints[1]));
        assert_eq!(first_untolerated(&taints, &[exists("gpu")]), Some(&taints[2]));
        assert_eq!(first_untolerated(&taints, &[exists("")]), None);
    }

    #[test]
    fn any_term_may_match_but_not_an_empty_one() {
        let labels = Labels::from([("zone".to_string(), "a".to_string())]);
        let term = |value: &str| NodeSelectorTerm {
            expressions: vec![NodeSelectorRequirement {
                key: "zone".into(),
                operator: "In".into(),
                values: vec![value.into()],
            }],
            ..NodeSelectorTerm::default()
        };
        let demand = |terms| NodeDemand { required_terms: Some(terms), ..NodeDemand::default() };
        assert_eq!(demand(vec![term("b"), term("a")]).matches("n1", &labels), Ok(true));
        assert_eq!(demand(vec![NodeSelectorTerm::default()]).matches("n1", &labels), Ok(false));
        assert_eq!(demand(vec![]).matches("n1", &labels), Ok(false));
        assert_eq!(NodeDemand::default().matches("n1", &labels), Ok(true));
    }

    #[test]
    fn match_fields_checks_node_name_if_set() {
        let field =
            NodeSelectorRequirement { key: "metadata.name".into(), operator: "In".into(), values: vec!["n1".into()] };
        let term = NodeSelectorTerm { fields: vec![field], ..NodeSelectorTerm::default() };
        let demand = NodeDemand { required_terms: Some(vec![term]), ..NodeDemand::default() };
        let fits = |name| demand.matches(name, &Labels::new());
        assert_eq!((fits("n1"), fits("n2"), fits("")), (Ok(true), Ok(false), Ok(true)));
    }
}
