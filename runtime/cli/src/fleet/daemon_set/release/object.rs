//! An object of a manifest, and its counterpart in the cluster.

use std::fmt;

use anyhow::{Context as _, Result, ensure};
use husk_api::json::is_terminating;
use husk_api::{DEFAULT_NAMESPACE, from_json, view};
use husk_cluster::{Client, apply, encode};
use serde::Deserialize;
use serde_json::Value;

use crate::cluster_admin::find;

/// The query of every write.
pub(super) const QUERY: &str = "fieldManager=husk&fieldValidation=Strict";

#[derive(Clone)]
pub(super) struct Object {
    pub(super) json: Value,
    /// The object of this name in the cluster, or null.
    pub(super) live: Value,
    /// The path of its collection.
    pub(super) collection: String,
}

/// The resources that a cluster serves in one API version.
#[derive(Default, Deserialize)]
struct Discovery {
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
struct Resource {
    name: String,
    kind: String,
    namespaced: bool,
}

impl Object {
    /// Looks an object up. `namespace` is the value of `--namespace`.
    pub(super) async fn resolve(client: &Client, json: Value, namespace: Option<&str>) -> Result<Self> {
        let version = view::Object::new(&json).api_version().to_owned();
        let mut object = Self { json, live: Value::Null, collection: String::new() };
        ensure!(!object.name().is_empty(), "a {} has no name; set metadata.name", object.kind());

        let mut root = format!("/{}/{version}", if version.contains('/') { "apis" } else { "api" });
        let served = find(client, &root).await.context("cannot read the cluster's API")?;
        let served: Discovery = from_json(&served).unwrap_or_default();
        let is_own = |resource: &&Resource| resource.kind == object.kind() && !resource.name.contains('/');
        let resource = served.resources.iter().find(is_own).with_context(|| {
            format!("{object}: the cluster has no such kind in {version}; correct it, or install its definition first")
        })?;

        if resource.namespaced {
            let own = Some(object.namespace()).filter(|own| !own.is_empty());
            let chosen = own.or(namespace).unwrap_or(DEFAULT_NAMESPACE).to_owned();
            ensure!(
                namespace.is_none_or(|flag| flag == chosen),
                "{object} is in namespace {chosen}, which differs from --namespace; omit one of them"
            );
            root += &format!("/namespaces/{}", encode(&chosen));
            object.json["metadata"]["namespace"] = chosen.into();
        }

        object.collection = format!("{root}/{}", resource.name);
        object.live = find(client, &object.path()).await.with_context(|| format!("cannot read {object}"))?;
        ensure!(!is_terminating(&object.live), "{object} is being deleted; run this again when it is gone");
        Ok(object)
    }

    pub(super) fn view(&self) -> view::Object<'_> {
        view::Object::new(&self.json)
    }

    pub(super) fn kind(&self) -> &str {
        self.view().kind()
    }

    pub(super) fn name(&self) -> &str {
        self.view().meta().name()
    }

    pub(super) fn namespace(&self) -> &str {
        self.view().meta().namespace()
    }

    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.collection, encode(self.name()))
    }

    pub(super) async fn apply(&self, client: &Client) -> Result<Value> {
        let path = format!("{}?{QUERY}&force=true", self.path());
        apply(client, &path, &self.json).await.with_context(|| format!("cannot write {self}"))
    }

    /// Writes the object as it was before the release.
    pub(super) async fn restore(&self, client: &Client) -> Result<()> {
        let failed = || format!("cannot restore {self}; apply its previous version with kubectl");
        let current = client.get(&self.path()).await.with_context(failed)?;

        let mut previous = self.live.clone();
        previous["metadata"]["resourceVersion"] = view::meta(&current).resource_version().into();
        client.replace(&self.path(), &previous).await.map(drop).with_context(failed)
    }

    /// Returns the object as the cluster would store it. `release` has the objects that are written with it.
    pub(super) async fn try_apply(&self, client: &Client, release: &[Self]) -> Result<Value> {
        // The server cannot validate an object whose namespace or role has yet to be created.
        let role = view::RoleBinding::new(&self.json).role_ref();
        let needs = |other: &Self| match other.kind() {
            "Namespace" => other.name() == self.namespace(),
            kind => role.kind() == kind && role.name() == other.name(),
        };
        if self.live.is_null() && release.iter().any(|other| other.live.is_null() && needs(other)) {
            return Ok(self.json.clone());
        }

        let path = format!("{}?{QUERY}&force=true&dryRun=All", self.path());
        apply(client, &path, &self.json).await.with_context(|| format!("the cluster rejects {self}"))
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind().to_lowercase(), self.name())
    }
}
