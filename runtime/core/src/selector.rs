//! Label selectors (POD-12): `app=web,tier in (front,back),!canary`.

mod parse;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::names::{is_label_value, is_qualified_name};

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// A label selector: a list of requirements that must all be met. An empty selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// Sorted by key.
    requirements: Vec<Requirement>,
    /// Whether the selector matches nothing, regardless of its requirements.
    nothing: bool,
}

/// One requirement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requirement {
    key: String,
    operator: Operator,
    values: BTreeSet<String>,
}

/// How the value of a label is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    /// The value is one of the listed values.
    In,
    /// The value is none of the listed values, or the label is absent.
    NotIn,
    /// `=`
    Equals,
    /// `==`: equivalent to `=`, but printed as written.
    DoubleEquals,
    /// `!=`: the value differs, or the label is absent.
    NotEquals,
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The value is a larger integer.
    GreaterThan,
    /// The value is a smaller integer.
    LessThan,
}

/// The error for an invalid selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectorError(String);

impl SelectorError {
    /// Creates an error with the given message.
    pub const fn new(message: String) -> Self {
        Self(message)
    }
}

impl Selector {
    /// Returns a selector that matches nothing, as an absent label selector does.
    pub fn nothing() -> Self {
        Self { nothing: true, ..Self::default() }
    }

    /// Creates a selector from requirements in any order.
    pub fn new(mut requirements: Vec<Requirement>) -> Self {
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Self { requirements, nothing: false }
    }

    /// Parses the query-string form.
    ///
    /// # Errors
    /// Fails if the text is malformed or contains an invalid key or value.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        parse::requirements(text).map(Self::new)
    }

    /// Creates a selector that requires these labels, without validation, as for `nodeSelector` and `matchLabels` of
    /// stored objects.
    pub fn of_labels(labels: &Labels) -> Self {
        let exactly = |(key, value): (&String, &String)| Requirement {
            key: key.clone(),
            operator: Operator::Equals,
            values: BTreeSet::from([value.clone()]),
        };
        Self::new(labels.iter().map(exactly).collect())
    }

    /// Returns true if the labels meet all requirements.
    pub fn matches(&self, labels: &Labels) -> bool {
        !self.nothing && self.requirements.iter().all(|requirement| requirement.matches(labels))
    }
}

impl Requirement {
    /// Creates a validated requirement.
    ///
    /// # Errors
    /// Fails if the key or a value is invalid, or the number of values does not suit the operator.
    pub fn new(key: &str, operator: Operator, values: Vec<String>) -> Result<Self, SelectorError> {
        let invalid = |what: &str| Err(SelectorError::new(alloc::format!("key {key:?}: {what}")));
        if !is_qualified_name(key) {
            return invalid("not a label key");
        }
        match operator {
            Operator::In | Operator::NotIn if values.is_empty() => return invalid("needs at least one value"),
            Operator::Exists | Operator::DoesNotExist if !values.is_empty() => return invalid("takes no values"),
            Operator::Equals | Operator::DoubleEquals | Operator::NotEquals if values.len() != 1 => {
                return invalid("needs one value");
            }
            Operator::GreaterThan | Operator::LessThan
                if values.len() != 1 || values.iter().any(|value| value.parse::<i64>().is_err()) =>
            {
                return invalid("needs one whole number");
            }
            _ => {}
        }
        if let Some(bad) = values.iter().find(|value| !is_label_value(value)) {
            return Err(SelectorError::new(alloc::format!("key {key:?}: {bad:?} is not a label value")));
        }
        Ok(Self { key: key.into(), operator, values: values.into_iter().collect() })
    }

    /// Returns true if the labels meet this requirement.
    pub fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        let listed = value.is_some_and(|value| self.values.contains(value));
        match self.operator {
            Operator::In | Operator::Equals | Operator::DoubleEquals => listed,
            Operator::NotIn | Operator::NotEquals => !listed,
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan => self.numbers(value).is_some_and(|(value, bound)| value > bound),
            Operator::LessThan => self.numbers(value).is_some_and(|(value, bound)| value < bound),
        }
    }

    fn numbers(&self, value: Option<&String>) -> Option<(i64, i64)> {
        Some((value?.parse().ok()?, self.values.first()?.parse().ok()?))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, requirement) in self.requirements.iter().enumerate() {
            if n > 0 {
                f.write_str(",")?;
            }
            requirement.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.iter().map(String::as_str).collect::<Vec<_>>().join(","));
        match self.operator {
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Equals => write!(f, "{key}={values}"),
            Operator::DoubleEquals => write!(f, "{key}=={values}"),
            Operator::NotEquals => write!(f, "{key}!={values}"),
            Operator::Exists => write!(f, "{key}"),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan => write!(f, "{key}>{values}"),
            Operator::LessThan => write!(f, "{key}<{values}"),
        }
    }
}

impl fmt::Display for SelectorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for SelectorError {}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }

    #[test]
    fn all_requirements_must_be_met() {
        let selector = Selector::parse("app=web, tier in (front,back), !canary").unwrap();
        assert!(selector.matches(&labels(&[("app", "web"), ("tier", "front")])));
        assert!(!selector.matches(&labels(&[("app", "web"), ("tier", "front"), ("canary", "")])));
        assert!(!selector.matches(&labels(&[("app", "web")])));
    }

    #[test]
    fn empty_selector_differs_from_nothing() {
        assert!(Selector::parse("").unwrap().matches(&Labels::new()));
        assert!(!Selector::nothing().matches(&Labels::new()));
    }

    #[test]
    fn prints_sorted_by_key_and_value() {
        assert_eq!(Selector::parse("x notin (b, a),!n,a>5").unwrap().to_string(), "a>5,!n,x notin (a,b)");
        assert_eq!(Selector::parse("a in (b,,c)").unwrap().to_string(), "a in (,b,c)");
    }

    #[test]
    fn malformed_selectors_are_rejected() {
        for bad in ["a,,b", "a,", "=b", "a in b", "a in (b", "a>x", "bad key", "a=b c", "!a=b", "a in (b,,)"] {
            assert!(Selector::parse(bad).is_err(), "{bad}");
        }
    }
}
