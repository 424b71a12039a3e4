//! Lets only its recipients read the Secret of a settings document, which may hold their passwords.
//!
//! Each Secret has a Role and a RoleBinding of the same name, whose subjects are the recipients.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use husk_api::json::{items, text};
use husk_api::replica::SETTINGS_NAMESPACE;
use husk_cluster::{Client, Error, Patch};
use serde_json::{Value, json};

use super::node::Node;
use crate::cluster_admin::find;

const RBAC: &str = "rbac.authorization.k8s.io";
/// The Role with which the manifests of release 0.6.0 let every node read every document.
const SHARED_ROLE: &str = "husk-settings";

/// The nodes that may read one document.
pub(super) struct Readers {
    /// Name of the Secret.
    secret: String,
    /// The users that are known to be subjects of the RoleBinding.
    users: RefCell<BTreeSet<String>>,
}

impl Readers {
    /// Creates the Role and its binding, unless they exist. Fails if every node could read the Secret.
    pub(super) async fn create(client: &Client, secret: &str) -> Result<Self> {
        let shared = find(client, &format!("{}/{SHARED_ROLE}", collection("roles"))).await;
        ensure!(
            items(&shared.context("cannot read the roles of the nodes")?["rules"]).is_empty(),
            "the Role {SETTINGS_NAMESPACE}/{SHARED_ROLE} lets every node read every document; \
             run `husk manifests | kubectl apply -f -` first"
        );

        let metadata = json!({"name": secret});
        let rule = json!({"apiGroups": [""], "resources": ["secrets"], "resourceNames": [secret], "verbs": ["get"]});
        let role = json!({"apiGroup": RBAC, "kind": "Role", "name": secret});
        for (plural, object) in [
            ("roles", json!({"metadata": metadata, "rules": [rule]})),
            ("rolebindings", json!({"metadata": metadata, "roleRef": role})),
        ] {
            match client.create(&collection(plural), &object).await {
                Err(error) if error.is_not_found() => return Err(error).context("apply `husk manifests` first"),
                Err(error) if !error.is_conflict() => return Err(error).context("cannot let nodes read the document"),
                _ => {}
            }
        }
        Ok(Self { secret: secret.to_owned(), users: RefCell::default() })
    }

    /// Lets these nodes read the Secret, besides those of earlier rollouts.
    pub(super) async fn add(&self, client: &Client, nodes: &[&Node]) -> Result<(), Error> {
        let mut users = BTreeSet::from_iter(nodes.iter().map(|node| format!("system:node:{}", node.name())));
        if users.is_subset(&self.users.borrow()) {
            return Ok(());
        }

        let path = format!("{}/{}", collection("rolebindings"), self.secret);
        loop {
            let binding = client.get(&path).await?;
            let known = items(&binding["subjects"]).iter().filter(|subject| subject["kind"] == "User");
            users.extend(known.map(|subject| text(&subject["name"]).to_owned()));

            // The version makes the patch fail if a concurrent rollout has added its nodes.
            let metadata = json!({"resourceVersion": binding["metadata"]["resourceVersion"]});
            let subjects = users.iter().map(|user| json!({"apiGroup": RBAC, "kind": "User", "name": user}));
            let patch = json!({"metadata": metadata, "subjects": Value::from_iter(subjects)});
            match client.patch(&path, Patch::Merge, &patch).await {
                Err(error) if error.is_conflict() => {}
                patched => return patched.map(|_| *self.users.borrow_mut() = users),
            }
        }
    }
}

fn collection(plural: &str) -> String {
    format!("/apis/{RBAC}/v1/namespaces/{SETTINGS_NAMESPACE}/{plural}")
}
