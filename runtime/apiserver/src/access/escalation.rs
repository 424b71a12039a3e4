//! Prevents privilege escalation: users can grant only the permissions that they hold.

use husk_api::view;
use husk_api::view::{ClusterRole, PolicyRule};
use serde_json::{Value, json};

use crate::access::attributes::Attributes;
use crate::access::rbac::{Grants, decide, referenced_role};
use crate::access::user::User;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::RBAC_GROUP;
use crate::status::{ApiError, api_error};

/// Maximum number of combinations of verb, group, resource and name that are checked for one role.
const MAX_PERMISSIONS: usize = 20_000;
/// Length of the list of missing permissions, in bytes, after which no more are added.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// Checks that a user may write a role or a binding. Objects of other kinds pass.
pub(crate) async fn check(
    objects: &Objects,
    user: &User,
    resource: &'static Resource,
    object: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    if resource.group != RBAC_GROUP {
        return Ok(());
    }
    let namespace = view::meta(object).namespace();
    let name = view::meta(object).name();
    let is_binding = resource.kind.ends_with("Binding");
    let (verb, (roles, role_name)) = if is_binding {
        ("bind", referenced_role(view::RoleBinding::new(object).role_ref()))
    } else {
        ("escalate", (resource, name))
    };
    let exemption =
        Attributes { verb, path: None, group: RBAC_GROUP, resource: roles.plural, namespace, name: role_name };
    if decide(objects, user, &exemption).await?.is_allowed {
        return Ok(());
    }
    let grants = Grants::load(objects, user, namespace).await?;
    let forbidden = |why: String| ApiError::forbidden(resource, name, &why);
    if is_binding {
        let role = objects.read(&roles.key(namespace, role_name)).await;
        let role = role.map_err(|error| api_error(error, roles, role_name))?;
        let role = role.ok_or_else(|| ApiError::not_found(roles, role_name))?;
        return confirm_held(&grants, user, ClusterRole::new(&role.to_value())).map_err(forbidden);
    }
    confirm_held(&grants, user, ClusterRole::new(object)).map_err(forbidden)?;
    // A selector can collect any rule, including those of roles that are created later.
    if old.into_iter().chain([object]).any(|role| ClusterRole::new(role).aggregation_rule().is_set()) {
        let everything = json!({"rules": [
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
            {"verbs": ["*"], "nonResourceURLs": ["*"]},
        ]});
        confirm_held(&grants, user, ClusterRole::new(&everything))
            .map_err(|_| forbidden("must have cluster-admin privileges to use the aggregationRule".into()))?;
    }
    Ok(())
}

/// Checks that the grants cover all rules of a role. The error is upstream's message, which lists the missing permissions.
fn confirm_held(grants: &Grants, user: &User, role: ClusterRole<'_>) -> Result<(), String> {
    if role.rules().map(permission_count).fold(0, usize::saturating_add) > MAX_PERMISSIONS {
        return Err(format!(
            "the role has more than {MAX_PERMISSIONS} permissions to check; split it, or ask for the verb \
             \"escalate\" or \"bind\""
        ));
    }

    // Each held rule is read once per permission, which is faster in a tree than in bytes.
    let held: Vec<Value> = grants.rules().map(PolicyRule::to_value).collect();
    let is_held = |action: Attributes<'_>| held.iter().any(|rule| action.is_allowed_by(PolicyRule::new(rule)));

    let mut missing = Vec::new();
    let mut bytes = 0;
    for rule in role.rules() {
        let verbs: Vec<&str> = rule.verbs().collect();
        if verbs.is_empty() {
            continue;
        }
        let mut check = |target: Attributes<'_>| {
            if bytes > MAX_MESSAGE_BYTES {
                return;
            }
            let is_missing = |verb: &&str| !is_held(Attributes { verb, ..target });
            let lacking: Vec<&str> = verbs.iter().copied().filter(is_missing).collect();
            if !lacking.is_empty() {
                let line = describe(&target, &lacking);
                bytes += line.len();
                missing.push(line);
            }
        };
        let names = if rule.resource_names().is_empty() { vec![""] } else { rule.resource_names().collect() };
        for group in rule.api_groups() {
            for resource in rule.resources() {
                names.iter().for_each(|name| check(Attributes { group, resource, name, ..Attributes::default() }));
            }
        }
        for url in rule.non_resource_urls() {
            check(Attributes { path: Some(url), ..Attributes::default() });
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    missing.sort();
    missing.dedup();
    let groups: Vec<&str> = user.groups.iter().map(String::as_str).collect();
    Err(format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        go_list(&groups),
        missing.join("\n")
    ))
}

fn permission_count(rule: PolicyRule<'_>) -> usize {
    let resources = rule.api_groups().len().saturating_mul(rule.resources().len());
    let objects = resources.saturating_mul(rule.resource_names().len().max(1));
    objects.saturating_add(rule.non_resource_urls().len()).saturating_mul(rule.verbs().len())
}

fn describe(target: &Attributes<'_>, verbs: &[&str]) -> String {
    let Attributes { path, group, resource, name, .. } = *target;
    let target = match path {
        Some(path) => format!("NonResourceURLs:[{path:?}]"),
        None if name.is_empty() => format!("APIGroups:[{group:?}], Resources:[{resource:?}]"),
        None => format!("APIGroups:[{group:?}], Resources:[{resource:?}], ResourceNames:[{name:?}]"),
    };
    format!("{{{target}, Verbs:{}}}", go_list(verbs))
}

/// Formats strings as Go's `%q` does.
fn go_list(items: &[&str]) -> String {
    format!("[{}]", items.iter().map(|item| format!("{item:?}")).collect::<Vec<_>>().join(" "))
}
