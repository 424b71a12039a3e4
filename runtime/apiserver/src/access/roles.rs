//! Maintains ClusterRoles: installs the built-in ones, and fills in the rules of those with an `aggregationRule`.

use std::collections::HashSet;

use husk_api::json::name;
use husk_api::view;
use husk_api::view::{ClusterRole, RoleBinding};
use serde_json::Value;

use crate::access::builtin::{self, AUTOUPDATE};
use crate::access::list;
use crate::metadata::{labels, set_identity};
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES};
use crate::resources::put;
use crate::storage::{Object, StorageError};

/// Creates the built-in roles and bindings that are missing, and restores missing rules and subjects. Nothing is
/// written if they are complete.
pub(super) async fn install(objects: &Objects) -> Result<(), StorageError> {
    let roles = builtin::roles();
    let all: Vec<&Value> = roles.iter().collect();
    for role in &roles {
        let mut role = role.clone();
        // An aggregate is created with its rules, which saves a second write.
        if let Some(rules) = aggregated_rules(&role, &all) {
            role["rules"] = rules;
        }
        install_one(objects, &CLUSTER_ROLES, role, "rules").await?;
    }
    for binding in builtin::bindings() {
        install_one(objects, &CLUSTER_ROLE_BINDINGS, binding, "subjects").await?;
    }
    Ok(())
}

/// Creates an object, or adds the missing items of its list `field`.
async fn install_one(
    objects: &Objects,
    resource: &Resource,
    mut desired: Value,
    field: &str,
) -> Result<(), StorageError> {
    let key = resource.key("", name(&desired));
    let mut complete = |stored: &mut Value| {
        // Subjects must not be added to a binding that a user has created for another role.
        let is_exempt = view::meta(stored).annotations().get(AUTOUPDATE) == Some("false")
            || ClusterRole::new(stored).aggregation_rule().is_set()
            || RoleBinding::new(stored).role_ref() != RoleBinding::new(&desired).role_ref();
        let present = list(&stored[field]);
        let missing: Vec<Value> =
            list(&desired[field]).iter().filter(|item| !present.contains(item)).cloned().collect();
        let needs_update = !is_exempt && !missing.is_empty();
        if needs_update {
            stored[field] = [present, &missing].concat().into();
        }
        needs_update
    };
    if objects.modify(&key, &mut complete).await?.is_none() {
        set_identity(&mut desired);
        objects.insert(&key, desired).await?;
    }
    Ok(())
}

/// Updates the rules of all ClusterRoles that aggregate others.
pub(super) async fn aggregate(objects: &Objects) -> Result<(), StorageError> {
    let roles = objects.read_all(&CLUSTER_ROLES.scope(None)).await?;
    let roles: Vec<Value> = roles.iter().map(Object::without_managed_fields).collect();
    let all: Vec<&Value> = roles.iter().collect();
    for role in &all {
        let differs = |rules: &Value| list(&role["rules"]) != list(rules);
        let Some(rules) = aggregated_rules(role, &all).filter(differs) else { continue };
        let mut set_rules = |stored: &mut Value| {
            let is_current = ClusterRole::new(stored).aggregation_rule() == ClusterRole::new(role).aggregation_rule();
            put(stored, "rules", if list(&rules).is_empty() { Value::Null } else { rules.clone() });
            is_current
        };
        objects.modify(&CLUSTER_ROLES.key("", name(role)), &mut set_rules).await?;
    }
    Ok(())
}

/// Returns the rules that a role aggregates, or `None` if it has no `aggregationRule`.
///
/// Selectors are followed through other aggregates to the roles with rules of their own, so that a cycle cannot keep a
/// removed rule alive.
fn aggregated_rules(role: &Value, all: &[&Value]) -> Option<Value> {
    role.get("aggregationRule")?;
    let all_labels: Vec<_> = all.iter().map(|other| labels(other)).collect();
    let (mut reached, mut next) = (vec![role], 0);
    while let Some(&aggregate) = reached.get(next) {
        next += 1;
        for selector in ClusterRole::new(aggregate).aggregation_rule().cluster_role_selectors() {
            let Ok(selector) = husk_api::selector(selector) else { continue };
            for (other, _) in all.iter().zip(&all_labels).filter(|(_, labels)| selector.matches(labels)) {
                if !reached.iter().any(|known| name(known) == name(other)) {
                    reached.push(other);
                }
            }
        }
    }
    reached.retain(|role| !ClusterRole::new(role).aggregation_rule().is_set());
    reached.sort_unstable_by_key(|role| name(role));
    let mut seen = HashSet::new();
    let rules = reached.iter().flat_map(|role| list(&role["rules"]));
    Some(rules.filter(|rule| seen.insert(*rule)).cloned().collect())
}
