//! The identity on whose behalf a request is made.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::access::token_file::{ListedToken, TokenUse};

/// The group whose members may do everything, regardless of RBAC objects.
pub(crate) const MASTERS: &str = "system:masters";
/// The group of all users except the anonymous one.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";
/// The group of the anonymous user.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
/// User name of local clients, and of tokens that name no owner.
pub(crate) const ADMIN: &str = "admin";

/// Prefix of the groups that have the ClusterRole of the same name without a binding.
pub(crate) const ROLE_GROUP_PREFIX: &str = "husk:role:";

const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// An authenticated or impersonated user.
#[derive(Debug, Default)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) groups: Vec<String>,
    pub(crate) extra: BTreeMap<String, Vec<String>>,
    /// The entry of the token file that authenticated the user, if one did.
    pub(crate) token: Option<TokenUse>,
}

impl User {
    /// Returns a member of `system:masters`.
    pub(crate) fn administrator(name: &str) -> Self {
        Self { name: name.into(), groups: vec![MASTERS.into(), AUTHENTICATED.into()], ..Self::default() }
    }

    /// Returns the user of a token in a token file.
    pub(crate) fn from_listed(token: &ListedToken) -> Self {
        let group = token.role.as_ref().map_or_else(|| MASTERS.to_owned(), |role| format!("{ROLE_GROUP_PREFIX}{role}"));
        Self { name: token.user.clone(), groups: vec![group, AUTHENTICATED.into()], ..Self::default() }
    }

    /// Returns the user of a ServiceAccount.
    pub(crate) fn service_account(namespace: &str, name: &str) -> Self {
        let groups =
            vec!["system:serviceaccounts".into(), format!("system:serviceaccounts:{namespace}"), AUTHENTICATED.into()];
        Self { name: service_account_user(namespace, name), groups, ..Self::default() }
    }

    pub(crate) fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    /// Returns the user as a `UserInfo` of `authentication.k8s.io`.
    pub(crate) fn info(&self) -> Value {
        let mut info = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            info["uid"] = self.uid.as_str().into();
        }
        for (key, values) in &self.extra {
            info["extra"][key] = json!(values);
        }
        info
    }
}

/// Returns the user name of a ServiceAccount.
pub(crate) fn service_account_user(namespace: &str, name: &str) -> String {
    format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}")
}

/// Returns the namespace and name of the ServiceAccount that a user name refers to.
pub(crate) fn split_service_account(user: &str) -> Option<(&str, &str)> {
    let parts = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':');
    parts.filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty() && !name.contains(':'))
}

/// The HTTP request that causes a write.
pub(crate) struct Requester {
    pub(crate) user: User,
    /// Whether the verb is `patch` or `update`, which can also create an object.
    pub(crate) is_update: bool,
    /// Whether the server issues service account tokens.
    pub(crate) has_authority: bool,
}

tokio::task_local! {
    /// The request that the current task handles. A write without one comes from the agent itself and is trusted, so a
    /// handler must call the registry from its own task.
    pub(crate) static REQUESTER: Arc<Requester>;
}

impl Requester {
    /// Returns the request that the current task handles, if any.
    pub(crate) fn current() -> Option<Arc<Self>> {
        REQUESTER.try_with(Arc::clone).ok()
    }
}
