//! Merges an applied configuration into an object, and prunes the fields that it no longer has.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::set::{FieldSet, item_step};
use super::walk::{fields_of, is_hollow, remove};
use crate::resources::items;
use crate::types::{Shape, Type};

/// Merges `applied` into `live`, which is null if the field is absent.
pub(super) fn merge(value_type: Type, live: &mut Value, applied: &Value) {
    // An empty or null collection specifies nothing, so it does not replace one with content.
    let is_empty = is_hollow(Some(live)) && is_hollow(Some(applied));
    match (value_type.shape(applied), applied) {
        (Shape::Fields | Shape::Items, Value::Null) if !is_empty => {}
        (Shape::Fields, Value::Object(fields)) if !is_empty => {
            if !live.is_object() {
                *live = Map::new().into();
            }
            for (name, value) in fields {
                merge(value_type.field(name).unwrap_or(Type::RAW), &mut live[name], value);
            }
        }
        (Shape::Items, Value::Array(applied)) if !is_empty => {
            *live = merge_items(value_type, items(live), applied).into()
        }
        _ => live.clone_from(applied),
    }
}

/// Merges two lists. The applied items get the applied order, and each other item stays after the one that it followed.
fn merge_items(list_type: Type, live: &[Value], applied: &[Value]) -> Vec<Value> {
    let [live_steps, applied_steps] =
        [live, applied].map(|list| list.iter().map(|item| item_step(list_type, item)).collect::<Vec<_>>());
    let live_index = index(&live_steps);
    let applied_index = index(&applied_steps);
    let merge_item = |at: usize| {
        let step = applied_steps[at].as_str();
        let unique = live_index.get(step).copied().flatten().filter(|_| applied_index[step].is_some());
        let mut item = unique.map_or(Value::Null, |at| live[at].clone());
        merge(list_type.element(), &mut item, &applied[at]);
        item
    };

    let mut shared = applied_steps.iter().filter(|step| live_index.contains_key(step.as_str())).peekable();
    let mut done = HashSet::new();
    let mut merged = Vec::new();
    let mut live_at = 0;
    let mut applied_at = 0;
    while live_at < live.len() || applied_at < applied.len() {
        let next_applied = applied_steps.get(applied_at);
        if let Some(step) = live_steps.get(live_at) {
            if !applied_index.contains_key(step.as_str()) {
                merged.push(live[live_at].clone());
                live_at += 1;
                continue;
            }
            // The configuration has moved this item, so it is merged at its new position.
            if next_applied != Some(step) && shared.peek().is_some_and(|next| *next != step) {
                live_at += 1;
                continue;
            }
            if next_applied == Some(step) || done.contains(step) {
                live_at += 1;
            }
        }
        if let Some(step) = next_applied {
            merged.push(merge_item(applied_at));
            done.insert(step);
            shared.next_if_eq(&step);
            applied_at += 1;
        }
    }
    merged
}

/// Returns the position of each step, or `None` for one that occurs several times.
fn index(steps: &[String]) -> HashMap<&str, Option<usize>> {
    let mut positions = HashMap::new();
    for (at, step) in steps.iter().enumerate() {
        positions.entry(step.as_str()).and_modify(|position| *position = None).or_insert(Some(at));
    }
    positions
}

/// Removes the fields that a manager applied `before` and that are no longer `owned` by any manager. A struct goes with
/// its last owned field, so that its defaults do not keep it alive.
pub(super) fn prune(root: Type, merged: &mut Value, before: FieldSet, owned: FieldSet) {
    let named_fields = |value: &Value| fields_of(root, value).with_named_fields(root);
    let before = before.with_named_fields(root);
    let all = named_fields(merged);
    let lost_without = |set: &FieldSet| {
        let mut rest = merged.clone();
        remove(root, &mut rest, set);
        let mut lost = all.clone();
        lost.extract(&named_fields(&rest));
        lost
    };

    let mut unowned = lost_without(&before);
    unowned.extract(&owned.with_named_fields(root));
    if !unowned.is_empty() {
        let pruned = lost_without(&unowned).extract(&before);
        remove(root, merged, &pruned);
    }
}
