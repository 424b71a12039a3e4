//! Adapts field sets that were recorded for another API version or by an earlier release.

use std::collections::BTreeMap;

use serde_json::Value;

use super::entries::Owners;
use super::set::{FieldSet, Reach};
use super::walk::{fields_of, group};
use crate::resource::Resource;
use crate::types::{Container, Shape, Type};

/// The fields whose paths differ between the two versions of a kind. Each pair names the same data.
const RENAMED: [(&str, &str, &str); 2] = [
    ("HorizontalPodAutoscaler", "spec.targetCPUUtilizationPercentage", "spec.metrics"),
    ("HorizontalPodAutoscaler", "status.currentCPUUtilizationPercentage", "status.currentMetrics"),
];

/// The lists with keys that earlier releases recorded as one value.
const FORMERLY_ATOMIC: [&str; 4] = ["f:claims", "f:evictionResponders", "f:ports", "f:resourceClaims"];

/// Translates the entries of other API versions to the paths of this resource, or back again.
pub(super) fn swap_versions(owners: &mut Owners, resource: &Resource) {
    let api_version = resource.api_version();
    for entry in owners.0.values_mut().filter(|entry| entry.api_version != api_version) {
        for (_, a, b) in RENAMED.iter().filter(|(kind, ..)| *kind == resource.kind) {
            let moved = [(a, b), (b, a)].map(|(from, to)| (entry.set.get(from).cloned(), to));
            entry.set.remove_paths(&[a, b], Reach::Subtree);
            for (subtree, to) in moved {
                subtree.into_iter().for_each(|subtree| entry.set.descend(to).add(subtree));
            }
        }
    }
}

/// Drops the entries of other API groups. Upstream cannot convert them, not even between the two groups of events.
pub(super) fn drop_other_groups(owners: &mut Owners, resource: &Resource) {
    owners.0.retain(|_, entry| entry.api_version.split_once('/').map_or("", |(group, _)| group) == resource.group);
}

/// Rewrites the paths that do not fit the type. Earlier releases knew neither atomic maps nor lists with several keys.
pub(super) fn reconcile(owners: &mut Owners, resource: &Resource, live: &Value) {
    let all = owners.all_fields();
    let api_version = resource.api_version();
    for entry in owners.0.values_mut().filter(|entry| entry.api_version == api_version) {
        reconcile_node(&mut entry.set, &all, Type::from_resource(resource), live);
    }
}

/// `all` has the paths of all managers at this node.
fn reconcile_node(set: &mut FieldSet, all: &FieldSet, value_type: Type, live: &Value) {
    if set.children.is_empty() {
        return;
    }
    match value_type.shape(live) {
        Shape::Leaf => *set = FieldSet::LEAF,
        Shape::Fields => {
            for (step, child) in &mut set.children {
                let Some((name, all)) = step.strip_prefix("f:").zip(all.children.get(step)) else { continue };
                let Some(field_type) = value_type.field(name) else { continue };
                let is_keyed = matches!(field_type.container(), Container::Keyed(_));
                if is_keyed && all.children.is_empty() && FORMERLY_ATOMIC.contains(&step.as_str()) {
                    own_items(child, field_type, &live[name]);
                } else {
                    reconcile_node(child, all, field_type, &live[name]);
                }
            }
        }
        Shape::Items => {
            let items = group(value_type, Some(live));
            for (step, child) in &mut set.children {
                if let Some((same, all)) = items.get(step).zip(all.children.get(step)) {
                    reconcile_node(child, all, value_type.element(), same[0]);
                }
            }
            complete_keys(set, value_type, &items);
        }
    }
}

/// Replaces the ownership of a whole list with that of its items.
fn own_items(set: &mut FieldSet, list_type: Type, list: &Value) {
    let mut items = fields_of(list_type, list);
    // An owned node port would be pruned by the next apply, and a renamed port would then get another one.
    items.children.values_mut().for_each(|item| drop(item.children.remove("f:nodePort")));
    if !items.is_empty() {
        *set = items;
    }
}

/// Replaces each step that has only the first of two keys with the steps of the items that it matches.
fn complete_keys(set: &mut FieldSet, list_type: Type, items: &BTreeMap<String, Vec<&Value>>) {
    let [(first, _), _] = list_type.keys().collect::<Vec<_>>()[..] else { return };
    let mut partial = BTreeMap::new();
    for (step, same) in items {
        let short = format!("k:{{\"{first}\":{}}}", same[0][first]);
        let owned = partial.entry(short).or_insert_with_key(|short| set.children.remove(short));
        // These items have fewer fields than the limit, which keeps a client from multiplying a large set.
        let fields = owned.iter().flat_map(|owned| &owned.children).take(16);
        let fields =
            fields.filter(|(field, _)| field.strip_prefix("f:").is_some_and(|name| same[0].get(name).is_some()));
        let children = fields.map(|(field, _)| (field.clone(), FieldSet::LEAF)).collect();
        set.insert(step.clone(), FieldSet { is_member: owned.as_ref().is_some_and(|owned| owned.is_member), children });
    }
}
