//! Draws manifests from the templates in `manifests.yaml`.
//!
//! | Notation | Result |
//! |---|---|
//! | `key?`, `key??` | the field in one of two manifests, or in one of five |
//! | `$with…: X` | the fields of X, added to the surrounding object |
//! | `$one: [..]` | one of the values |
//! | `$some`, `$many`, `$shuffle: [..]` | any, at least one, or all of the items, in any order |
//! | `$maybe: X` | an item that one of two lists has |
//! | `$fixed: X` | X, which seldom changes between revisions because it is immutable |

use serde_json::{Map, Value};

use crate::differential::random::Rng;

/// One revision of a manifest. Each revision repeats most choices of the previous one.
#[derive(Clone, Copy)]
pub(crate) struct Draw {
    /// Identifies the sequence and the position in the template.
    pub(crate) position: Rng,
    pub(crate) revision: usize,
    /// A revision changes one in this many choices.
    pub(crate) stability: usize,
}

impl Draw {
    pub(crate) fn value(self, template: &Value) -> Value {
        match template {
            Value::Array(items) => self.items(items).into(),
            Value::Object(fields) => match fields.iter().next().filter(|_| fields.len() == 1) {
                Some((operator, argument)) if operator.starts_with('$') && !operator.starts_with("$with") => {
                    self.operator(operator, argument)
                }
                _ => self.fields(fields).into(),
            },
            scalar => scalar.clone(),
        }
    }

    fn operator(self, operator: &str, argument: &Value) -> Value {
        let mut choice = self.choice();
        match (operator, argument) {
            ("$fixed", _) => Self { stability: 30 * self.stability, ..self.child(0) }.value(argument),
            ("$maybe", _) if choice.one_in(2) => self.child(0).value(argument),
            ("$maybe", _) => Value::Null,
            ("$one", Value::Array(options)) => {
                let index = choice.below(options.len());
                self.child(index).value(&options[index])
            }
            ("$some" | "$many" | "$shuffle", Value::Array(options)) => {
                let mut items = self.items(options);
                choice.shuffle(&mut items);
                let count = choice.below(items.len() + 2).max(usize::from(operator == "$many"));
                items.truncate(if operator == "$shuffle" { usize::MAX } else { count });
                items.into()
            }
            _ => panic!("manifests.yaml: invalid use of {operator}"),
        }
    }

    fn items(self, templates: &[Value]) -> Vec<Value> {
        let items = templates.iter().enumerate().map(|(index, item)| self.child(index).value(item));
        items.filter(|item| !item.is_null()).collect()
    }

    fn fields(self, templates: &Map<String, Value>) -> Map<String, Value> {
        let mut fields = Map::new();
        let mut included = Map::new();
        for (index, (key, template)) in templates.iter().enumerate() {
            let draw = self.child(index);
            let name = key.trim_end_matches('?');
            if !draw.choice().one_in([1, 2, 5][key.len() - name.len()]) {
                continue;
            }
            match draw.child(0).value(template) {
                Value::Object(more) if name.starts_with("$with") => included.extend(more),
                value => drop(fields.insert(name.into(), value)),
            }
        }
        fields.extend(included);
        fields
    }

    fn child(self, index: usize) -> Self {
        Self { position: self.position.fork(index), ..self }
    }

    /// Returns the generator of the latest revision that has changed the choice at this position.
    fn choice(self) -> Rng {
        let at = |revision| self.position.fork(usize::MAX - revision);
        let changed = (1..=self.revision).rev().find(|revision| at(*revision).fork(0).one_in(self.stability));
        at(changed.unwrap_or(0))
    }
}
