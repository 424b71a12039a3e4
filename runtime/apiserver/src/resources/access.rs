//! Definitions of ServiceAccounts, the RBAC resources and the reviews for the generic request handlers.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use serde_json::{Value, json};

use super::typed::{self, age, text_row};
use crate::resource::{ALL_VERBS, Column, Endpoint, Resource, Strategy, Subresource};

/// The API group of roles and bindings.
pub(crate) const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The API group of token requests and of the reviews of identities.
pub(crate) const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";
/// The API group of the reviews of permissions.
pub(crate) const AUTHORIZATION_GROUP: &str = "authorization.k8s.io";

const NAME: Column = Column::text("Name", "Name of the object");
const AGE: Column = Column::text("Age", "Time since creation");

/// ServiceAccounts.
pub static SERVICE_ACCOUNTS: Resource = Resource {
    short_names: &["sa"],
    subresources: &[Subresource {
        name: "token",
        endpoint: Endpoint::Main,
        kind: Some((AUTHENTICATION_GROUP, "v1", "TokenRequest")),
        verbs: &["create"],
    }],
    strategy: Strategy {
        prepare_create: trim_secret_references,
        prepare_update: |_, new, _| {
            trim_secret_references(new);
            Vec::new()
        },
        ..typed::plain::<ServiceAccount>()
    },
    columns: &[NAME, AGE],
    row: |account, now| vec![json!(view::meta(account).name()), json!(age(account, now))],
    ..typed::resource::<ServiceAccount>("serviceaccount")
};

pub(crate) static ROLES: Resource =
    Resource { kind: "Role", plural: "roles", singular: "role", strategy: typed::plain::<Role>(), ..ROLE };

pub(crate) static CLUSTER_ROLES: Resource = Resource {
    kind: "ClusterRole",
    plural: "clusterroles",
    singular: "clusterrole",
    namespaced: false,
    strategy: typed::plain::<ClusterRole>(),
    ..ROLE
};

pub(crate) static ROLE_BINDINGS: Resource = Resource {
    kind: "RoleBinding",
    plural: "rolebindings",
    singular: "rolebinding",
    strategy: Strategy { default: default_binding, ..typed::plain::<RoleBinding>() },
    ..BINDING
};

pub(crate) static CLUSTER_ROLE_BINDINGS: Resource = Resource {
    kind: "ClusterRoleBinding",
    plural: "clusterrolebindings",
    singular: "clusterrolebinding",
    namespaced: false,
    strategy: Strategy { default: default_binding, ..typed::plain::<ClusterRoleBinding>() },
    ..BINDING
};

pub(crate) static SELF_SUBJECT_REVIEWS: Resource =
    review(AUTHENTICATION_GROUP, "SelfSubjectReview", "selfsubjectreviews");
pub(crate) static TOKEN_REVIEWS: Resource = review(AUTHENTICATION_GROUP, "TokenReview", "tokenreviews");
pub(crate) static LOCAL_ACCESS_REVIEWS: Resource = Resource {
    namespaced: true,
    ..review(AUTHORIZATION_GROUP, "LocalSubjectAccessReview", "localsubjectaccessreviews")
};
pub(crate) static SELF_ACCESS_REVIEWS: Resource =
    review(AUTHORIZATION_GROUP, "SelfSubjectAccessReview", "selfsubjectaccessreviews");
pub(crate) static SELF_RULES_REVIEWS: Resource =
    review(AUTHORIZATION_GROUP, "SelfSubjectRulesReview", "selfsubjectrulesreviews");
pub(crate) static ACCESS_REVIEWS: Resource = review(AUTHORIZATION_GROUP, "SubjectAccessReview", "subjectaccessreviews");

const ROLE: Resource = Resource {
    namespaced: true,
    verbs: ALL_VERBS,
    columns: &[NAME, Column { kind: "date", ..Column::text("Created At", "Time of creation") }],
    row: |role, _| {
        vec![json!(view::meta(role).name()), json!(view::meta(role).creation_timestamp().unwrap_or_default())]
    },
    ..review(RBAC_GROUP, "", "s")
};

const BINDING: Resource = Resource {
    columns: &[
        NAME,
        Column::text("Role", "The role that is granted"),
        AGE,
        Column::wide("Users", "Users in the binding"),
        Column::wide("Groups", "Groups in the binding"),
        Column::wide("ServiceAccounts", "ServiceAccounts in the binding"),
    ],
    row: binding_row,
    ..ROLE
};

/// Returns a resource whose objects are computed for each `create` request and never stored.
const fn review(group: &'static str, kind: &'static str, plural: &'static str) -> Resource {
    Resource {
        group,
        version: "v1",
        kind,
        plural,
        singular: plural.split_at(plural.len() - 1).0,
        short_names: &[],
        namespaced: false,
        categories: &[],
        verbs: &["create"],
        subresources: &[],
        strategy: Strategy { read: |_| Err("reviews are not stored".into()), ..typed::READ_ONLY },
        lists: &[],
        columns: &[],
        row: |_, _| Vec::new(),
        selectable: &[],
    }
}

/// Reduces the references to a ServiceAccount's Secrets to their names.
fn trim_secret_references(account: &mut Value) {
    let references = account.get_mut("secrets").and_then(Value::as_array_mut).into_iter().flatten();
    references.filter_map(Value::as_object_mut).for_each(|reference| reference.retain(|field, _| field == "name"));
}

/// Sets the API group of the role and of the subjects. That of a ServiceAccount is the core group.
fn default_binding(binding: &mut Value) {
    let default_group = |reference: &mut Value| {
        if reference["kind"] != SERVICE_ACCOUNTS.kind && view::RoleRef::new(reference).api_group().is_empty() {
            reference["apiGroup"] = RBAC_GROUP.into();
        }
    };
    default_group(&mut binding["roleRef"]);
    binding.get_mut("subjects").and_then(Value::as_array_mut).into_iter().flatten().for_each(default_group);
}

fn binding_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let binding = view::RoleBinding::new(object);
    let subjects = |kind: &str| {
        let names = binding.subjects().filter(|subject| subject.kind() == kind).map(|subject| match kind {
            "ServiceAccount" => format!("{}/{}", subject.namespace(), subject.name()),
            _ => subject.name().to_owned(),
        });
        names.collect::<Vec<_>>().join(", ")
    };

    let role = format!("{}/{}", binding.role_ref().kind(), binding.role_ref().name());
    let [users, groups, accounts] = ["User", "Group", "ServiceAccount"].map(subjects);
    text_row(&[binding.meta().name(), &role, &age(object, now), &users, &groups, &accounts])
}
