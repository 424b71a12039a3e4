//! The RBAC authorizer. It reads the stored bindings for each request, so a change takes effect at once.

use husk_api::view::{List, PolicyRule, RoleRef, Subject};

use crate::access::attributes::Attributes;
use crate::access::user::{MASTERS, ROLE_GROUP_PREFIX, User, service_account_user};
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES};
use crate::status::{ApiError, api_error};
use crate::storage::Object;

/// The roles that are bound to a user, in one namespace and at the cluster scope.
#[derive(Default)]
pub(crate) struct Grants {
    /// Each role, and a description of the binding that grants it.
    roles: Vec<(Object, String)>,
    /// One message for each bound role that does not exist.
    errors: Vec<String>,
}

/// The result of an authorization.
pub(crate) struct Decision {
    pub(crate) is_allowed: bool,
    /// The binding that allows the action, or the bound roles that are missing. It may be empty.
    pub(crate) reason: String,
}

impl Grants {
    /// Collects the roles of a user. With an empty namespace, only ClusterRoleBindings apply.
    pub(crate) async fn load(objects: &Objects, user: &User, namespace: &str) -> Result<Self, ApiError> {
        let mut grants = Self::default();
        for (resource, namespace) in [(&CLUSTER_ROLE_BINDINGS, ""), (&ROLE_BINDINGS, namespace)] {
            if resource.namespaced && namespace.is_empty() {
                continue;
            }
            let bindings = objects.read_all(&resource.scope(Some(namespace))).await;
            for binding in bindings.map_err(|error| api_error(error, resource, ""))? {
                let mut subjects: List<'_, Subject<'_>> = binding.field("subjects").view();
                let Some(subject) = subjects.find_map(|subject| describe_match(subject, namespace, user)) else {
                    continue;
                };
                let (roles, name) = referenced_role(binding.field("roleRef").view());
                match objects.read(&roles.key(namespace, name)).await.map_err(|error| api_error(error, roles, name))? {
                    Some(role) => {
                        let binding = qualified(binding.name(), namespace);
                        let source = format!("{} {binding:?} of {} {name:?} to {subject}", resource.kind, roles.kind);
                        grants.roles.push((role, source));
                    }
                    None => grants.errors.push(format!("{}.{} {name:?} not found", roles.singular, roles.group)),
                }
            }
        }
        for group in &user.groups {
            let Some(name) = group.strip_prefix(ROLE_GROUP_PREFIX) else { continue };
            let roles = &CLUSTER_ROLES;
            match objects.read(&roles.key("", name)).await.map_err(|error| api_error(error, roles, name))? {
                Some(role) => grants.roles.push((role, format!("the token's {} {name:?}", roles.kind))),
                None => grants.errors.push(format!("{}.{} {name:?} not found", roles.singular, roles.group)),
            }
        }
        Ok(grants)
    }

    /// Returns all `PolicyRule`s of the roles.
    pub(crate) fn rules(&self) -> impl Iterator<Item = PolicyRule<'_>> {
        self.roles.iter().flat_map(|(role, _)| rules(role))
    }

    /// Returns the description of a binding that allows an action.
    fn allowing(&self, action: &Attributes<'_>) -> Option<&str> {
        let allows = |role: &Object| rules(role).any(|rule| action.is_allowed_by(rule));
        self.roles.iter().find(|(role, _)| allows(role)).map(|(_, source)| source.as_str())
    }

    /// Returns a message about the bound roles that do not exist.
    pub(crate) fn error(&self) -> Option<String> {
        match self.errors.as_slice() {
            [] => None,
            [only] => Some(only.clone()),
            all => Some(format!("[{}]", all.join(", "))),
        }
    }
}

/// Decides whether a user may perform an action.
pub(crate) async fn decide(objects: &Objects, user: &User, action: &Attributes<'_>) -> Result<Decision, ApiError> {
    if user.is_in(MASTERS) {
        return Ok(Decision { is_allowed: true, reason: String::new() });
    }
    let grants = Grants::load(objects, user, if action.path.is_some() { "" } else { action.namespace }).await?;
    let allowed = grants.allowing(action).map(|source| format!("allowed by {source}"));
    let is_allowed = allowed.is_some();
    let reason = allowed.or_else(|| grants.error()).map(|reason| format!("RBAC: {reason}")).unwrap_or_default();
    Ok(Decision { is_allowed, reason })
}

/// Returns a 403 error unless a user may perform an action.
pub(crate) async fn authorize(objects: &Objects, user: &User, action: &Attributes<'_>) -> Result<(), ApiError> {
    let Decision { is_allowed, reason } = decide(objects, user, action).await?;
    if is_allowed { Ok(()) } else { Err(action.forbidden(user, &reason)) }
}

/// Returns the resource and the name of the role that a binding refers to.
pub(crate) fn referenced_role(reference: RoleRef<'_>) -> (&'static Resource, &str) {
    (if reference.kind() == ROLES.kind { &ROLES } else { &CLUSTER_ROLES }, reference.name())
}

/// Describes a subject of a binding in `namespace`, if the subject includes the user.
fn describe_match(subject: Subject<'_>, namespace: &str, user: &User) -> Option<String> {
    let kind = subject.kind();
    let name = subject.name();
    let own_namespace = Some(subject.namespace()).filter(|own| !own.is_empty()).unwrap_or(namespace);
    let (is_match, namespace) = match kind {
        "User" => (user.name == name, ""),
        "Group" => (user.is_in(name), ""),
        "ServiceAccount" => (user.name == service_account_user(own_namespace, name), own_namespace),
        _ => return None,
    };
    is_match.then(|| format!("{kind} {:?}", qualified(name, namespace)))
}

fn rules(role: &Object) -> List<'_, PolicyRule<'_>> {
    role.field("rules").view()
}

fn qualified(name: &str, namespace: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{name}/{namespace}") }
}
