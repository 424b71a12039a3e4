//! The change of one DaemonSet, with the versions of its ConfigMaps and Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use husk_api::json::{name, uid};
use husk_api::view;
use husk_cluster::{Client, Patch, encode};
use serde_json::{Value, json};

use super::object::{Object, QUERY};
use super::prepare::{self, VERSION_LABEL};
use super::restore::{self, PREVIOUS};
use super::{diff, print_changes};
use crate::cluster_admin::{find, list};
use crate::fleet::daemon_set::template::{Template, pod_template};
use crate::fleet::daemon_set::{Address, Replacement, RollOut};
use crate::fleet::node::Node;
use crate::fleet::pod::revisions;
use crate::fleet::rollout::{Outcome, Rollout, State, Target as _};
use crate::out::{err, out};
use crate::references::references;

/// The key of the register map for all nodes that have no map of their own.
const DEFAULT_MAP: &str = "map.yaml";

/// The end of one DaemonSet's rollout.
pub(super) enum Ending {
    Succeeded,
    /// Nothing has failed that stops the rollout, but it has to be run again.
    Unfinished,
    Stopped,
}

pub(super) struct Update {
    pub(super) set: Object,
    /// The paths of the ConfigMaps and Secrets that `versions` replace.
    pub(super) originals: Vec<String>,
    versions: Vec<Object>,
    /// The changed keys of those objects, without their extensions. A node of such a name is the best canary.
    changed_keys: BTreeSet<String>,
    /// The nodes that have a map of their own, if the default map changes.
    exempt: BTreeSet<String>,
    /// The new value of [`PREVIOUS`].
    previous: Option<String>,
}

impl Update {
    /// Prepares and validates a DaemonSet, and prints its changes. `others` are the other objects of the manifests.
    pub(super) async fn plan(client: &Client, mut set: Object, others: &[Object]) -> Result<Self> {
        let class_name = prepare::class_name(&set.json);
        let class = find(client, &format!("/apis/node.k8s.io/v1/runtimeclasses/{}", encode(class_name))).await?;
        let own_class = others.iter().find(|it| it.kind() == "RuntimeClass" && it.name() == class_name);
        let class =
            Some(&class).filter(|class| !class.is_null()).or(own_class.map(|it| &it.json)).with_context(|| {
                format!(
                    "{set}: the cluster has no RuntimeClass {class_name}; run `husk manifests | kubectl apply -f -`"
                )
            })?;
        prepare::protect(&mut set.json, &set.live, class);

        let mut update = Self {
            set,
            originals: Vec::new(),
            versions: Vec::new(),
            changed_keys: BTreeSet::new(),
            exempt: BTreeSet::new(),
            previous: None,
        };
        for object in others {
            update.add_version(client, object, others).await?;
        }

        let set = &update.set;
        if set.live.is_null() {
            set.try_apply(client, others).await?;
            out(format_args!("{set}: new in namespace {}, so it starts on all its nodes at once", set.namespace()));
            return Ok(update);
        }

        let result = update.patch(client, "&dryRun=All").await.with_context(|| format!("the cluster rejects {set}"))?;
        let [old, new] = [&set.live, &result].map(|set| view::Object::new(set).spec().tree());
        let changes = diff::values(&old, &new, set.kind());
        print_changes(&format!("{set}: {}", if changes.is_empty() { "unchanged" } else { "changes" }), &changes);

        if pod_template(&result) != pod_template(&set.live) {
            update.previous = Some(restore::fallback(client, &update.address(), &set.live).await?.to_string());
        }
        Ok(update)
    }

    /// Replaces an object with a version, if it is a ConfigMap or a Secret that the template uses.
    async fn add_version(&mut self, client: &Client, object: &Object, others: &[Object]) -> Result<()> {
        let is_used = references(pod_template(&self.set.json), object.kind()).contains(object.name());
        // The cluster itself writes the content of a token.
        let is_token = view::Secret::new(&object.json).type_() == "kubernetes.io/service-account-token";
        if !is_used || is_token || object.namespace() != self.set.namespace() {
            return Ok(());
        }

        let version = Object { json: prepare::version(&object.json, self.set.name()), ..object.clone() };
        prepare::rename(&mut self.set.json, object.name(), &version.json);
        let stored = version.try_apply(client, others).await?;
        let new = data(&stored);

        // A resumed rollout must choose its canaries by the same changes.
        let mut in_use = references(pod_template(&self.set.live), object.kind());
        if let Some(previous) = restore::previous(&self.set.live).filter(|_| in_use.contains(version.name())) {
            in_use = references(view::PodTemplateSpec::new(&previous), object.kind());
        }

        if let Some(name) = prepare::predecessor(object.name(), &in_use) {
            let earlier = find(client, &format!("{}/{}", object.collection, encode(name))).await?;
            let old = data(&earlier);
            let changed = old.keys().chain(new.keys()).copied().filter(|key| old.get(key) != new.get(key));
            self.changed_keys.extend(changed.map(|key| key.rsplit_once('.').map_or(key, |(stem, _)| stem).to_owned()));
            if old.get(DEFAULT_MAP) != new.get(DEFAULT_MAP) {
                self.exempt.extend(new.keys().filter_map(|key| key.strip_suffix(".yaml")).map(String::from));
            }

            if old != new {
                print_changes(&format!("{object}: changes"), &diff::values(&json!(old), &json!(new), object.kind()));
            }
        } else {
            out(format_args!("{object}: new, as {}", version.name()));
        }

        self.originals.push(object.path());
        self.versions.push(version);
        Ok(())
    }

    /// Prints the nodes that gain or lose the pod, and rejects a loss that the flags do not allow.
    pub(super) fn check_nodes(&self, all: &[Node], chosen: &[Node], flags: &RollOut) -> Result<()> {
        let set = &self.set;
        let [old, new] = [&set.live, &set.json].map(|set| Template { set: set.clone(), revision: String::new() });
        ensure!(
            chosen.iter().any(|node| new.admits(node)),
            "{set} would run on none of the {} selected nodes; check -l, and its nodeSelector, affinity and tolerations",
            chosen.len()
        );

        // A mistyped name would silently give a site the default map.
        let contents = self.versions.iter().map(|it| view::ConfigMap::new(&it.json).data());
        for maps in contents.filter(|data| data.contains_key(DEFAULT_MAP)) {
            let sites = maps.keys().filter(|key| *key != DEFAULT_MAP).filter_map(|key| key.strip_suffix(".yaml"));
            for site in sites.filter(|site| all.iter().all(|node| node.name() != *site)) {
                err(format_args!("warning: the cluster has no node {site}; if {site}.yaml is a site's map, rename it"));
            }
        }
        if set.live.is_null() {
            return Ok(());
        }

        let names = |is_listed: &dyn Fn(&Node) -> bool| {
            Vec::from_iter(all.iter().filter(|node| is_listed(node)).map(Node::name)).join(", ")
        };
        let gained = names(&|node| new.admits(node) && !old.admits(node));
        let lost = names(&|node| (old.selects(node) && !new.selects(node)) || (old.admits(node) && !new.admits(node)));
        ensure!(
            lost.is_empty() || flags.remove_nodes,
            "{set} would lose the nodes {lost}; correct its nodeSelector, affinity or tolerations, or pass --remove-nodes"
        );

        for (verb, names) in [("gains", gained), ("loses", lost)].iter().filter(|(_, names)| !names.is_empty()) {
            out(format_args!("{set}: {verb} these nodes at once: {names}"));
        }
        Ok(())
    }

    /// Writes the objects, and replaces the pods.
    pub(super) async fn roll_out<'a>(
        &self,
        client: &'a Client,
        rollout: &Rollout,
    ) -> Result<(Ending, Replacement<'a>)> {
        let written = self.write(client).await?;
        let mut target = Replacement::open(client, self.address()).await?;
        ensure!(
            target.tracker.template.pod_template() == pod_template(&written),
            "another client has changed {}; run this again when its rollout has ended",
            self.set
        );

        target.affected.clone_from(&self.changed_keys);
        target.exempt.clone_from(&self.exempt);
        target.include_edits(rollout).await?;

        let nodes = rollout.nodes(client).await?;
        target.expect_pods(&nodes).await?;
        let code = rollout.drive(client, &mut target).await?;

        if target.outcome == Some(Outcome::Stopped) {
            return Ok((Ending::Stopped, target));
        }
        if code == ExitCode::SUCCESS && !target.tracker.has_proven_pod() {
            out("no node has tried the release; run this again later");
            return Ok((Ending::Unfinished, target));
        }

        let states = Vec::from_iter(nodes.iter().filter_map(|node| Some((node.name(), target.state(node).ok()?))));
        let untried = untried(&states, &self.changed_keys, &self.exempt).join(", ");
        if !untried.is_empty() {
            out(format_args!("the configuration for {untried} has not been tried; run this again later"));
            return Ok((Ending::Unfinished, target));
        }

        Ok((if code == ExitCode::SUCCESS { Ending::Succeeded } else { Ending::Unfinished }, target))
    }

    /// Forgets the previous template, once the whole release has succeeded and no pod has another template.
    pub(super) async fn finish(&self, target: &mut Replacement<'_>) -> Result<()> {
        // The last step of the rollout has replaced the pods of the offline nodes.
        target.refresh(&[]).await?;

        if target.tracker.is_uniform() {
            target.annotate(&self.set.path(), PREVIOUS, None).await?;
            if let Err(error) = self.prune(target.client, &target.tracker.template.set).await {
                err(format_args!("warning: cannot remove the unused ConfigMaps and Secrets of {}: {error}", self.set));
            }
        }
        Ok(())
    }

    fn address(&self) -> Address {
        Address { namespace: self.set.namespace().into(), name: self.set.name().into() }
    }

    /// Writes the versions and the DaemonSet, and returns the latter.
    async fn write(&self, client: &Client) -> Result<Value> {
        for version in &self.versions {
            version.apply(client).await?;
        }

        let set = match self.set.live {
            Value::Null => self.set.apply(client).await?,
            _ => self.patch(client, "").await.with_context(|| format!("cannot write {}; run this again", self.set))?,
        };

        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": name(&set), "uid": uid(&set)});
        for mut version in self.versions.iter().cloned() {
            version.json["metadata"]["ownerReferences"] = json!([owner]);
            version.apply(client).await?;
        }
        Ok(set)
    }

    /// Replaces the whole spec, because an apply would keep the fields that kubectl or Helm have set before.
    async fn patch(&self, client: &Client, query: &str) -> Result<Value> {
        let old = view::meta(&self.set.live);
        let new = self.set.view().meta();
        let labels = BTreeMap::from_iter(old.labels().iter().chain(new.labels().iter()));
        let mut annotations = BTreeMap::from_iter(old.annotations().iter().chain(new.annotations().iter()));
        annotations.extend(self.previous.as_deref().map(|previous| (PREVIOUS, previous)));

        let patch = json!([
            {"op": "test", "path": "/metadata/generation", "value": old.generation()},
            {"op": "add", "path": "/metadata/labels", "value": labels},
            {"op": "add", "path": "/metadata/annotations", "value": annotations},
            {"op": "add", "path": "/spec", "value": self.set.view().spec().to_value()},
        ]);
        Ok(client.patch(&format!("{}?{QUERY}{query}", self.set.path()), Patch::Json, &patch).await?)
    }

    /// Deletes the versions that no revision uses. The controller keeps the revisions of all pods, and some for an undo.
    async fn prune(&self, client: &Client, set: &Value) -> Result<()> {
        let history = self.address().history(client).await?;
        // The data of a revision is a patch of the DaemonSet, with the whole template.
        let earlier = revisions(&history, uid(set)).map(|it| it.data().view::<view::DaemonSet<'_>>().spec().template());
        let templates = Vec::from_iter(earlier.chain([pod_template(set)]));
        let is_owned = |object: &Value| view::meta(object).owner_references().any(|owner| owner.uid() == uid(set));

        for (kind, resource) in [("ConfigMap", "configmaps"), ("Secret", "secrets")] {
            let used = BTreeSet::from_iter(templates.iter().flat_map(|template| references(*template, kind)));
            let path = format!("/api/v1/namespaces/{}/{resource}", encode(self.set.namespace()));

            for version in list(client, &path, VERSION_LABEL, |object| Some(object).filter(is_owned)).await? {
                if !used.contains(name(&version)) {
                    client.delete(&format!("{path}/{}", encode(name(&version))), &Value::Null).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the entries of a stored ConfigMap or Secret.
fn data(object: &Value) -> BTreeMap<&str, &str> {
    let object = view::ConfigMap::new(object);
    object.data().iter().chain(object.binary_data().iter()).collect()
}

/// Returns the unfinished nodes whose new configuration no node has tried: their own, or a new default map.
fn untried<'a>(states: &[(&'a str, State)], changed: &BTreeSet<String>, exempt: &BTreeSet<String>) -> Vec<&'a str> {
    let has_new_default = |node: &str| !exempt.is_empty() && !exempt.contains(node);
    let is_default_tried = states.iter().any(|(node, state)| has_new_default(node) && *state == State::Done);
    let is_untried = |node: &&str| changed.contains(*node) || (has_new_default(node) && !is_default_tried);

    let unfinished = states.iter().filter(|(_, state)| matches!(state, State::Pending | State::Requested(_)));
    unfinished.map(|(node, _)| *node).filter(is_untried).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_is_tried_only_by_a_node_that_uses_it() {
        let states = [("mill", State::Done), ("pump", State::Requested("waiting".into()))];
        let set = |names: &str| names.split_whitespace().map(String::from).collect();

        for (changed, exempt, expected) in
            [("", "", ""), ("pump", "", "pump"), ("map", "map mill", "pump"), ("map", "map", "")]
        {
            assert_eq!(untried(&states, &set(changed), &set(exempt)).concat(), expected, "{changed}; {exempt}");
        }
    }
}
