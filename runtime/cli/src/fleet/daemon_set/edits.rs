//! Finds the pods that have a DaemonSet's template, but not the current values of its ConfigMaps and Secrets.
//!
//! A container reads its variables only when it starts. Its node reports that they are outdated, unless the node is
//! offline or too old. For those nodes, the API server's times of the edit and of the pod's creation decide.

use husk_api::trial::Usage;
use husk_api::{trial, view};
use husk_cluster::{Client, Error, encode};
use serde_json::Value;

use super::template::Template;
use crate::cluster_admin::find;
use crate::fleet::node::Node;
use crate::fleet::pod::Pod;

/// The ConfigMaps and Secrets that a template uses.
pub(super) struct Edits(Vec<Source>);

struct Source {
    /// The resource and the name, such as `secrets/broker`.
    name: String,
    usage: Usage,
    history: History,
}

/// The last change of an object. The times are in RFC 3339 and UTC, so their order is that of their texts.
#[derive(Debug, PartialEq, Eq)]
enum History {
    /// The object is immutable. Holds the time of its creation.
    Created(String),
    /// Holds the time of the last write by a client that has set its data. That write may have changed only a label.
    Written(String),
    Missing,
    /// The user may not read the object.
    Forbidden,
}

impl Edits {
    pub(super) async fn read(client: &Client, template: &Template) -> Result<Self, Error> {
        let mut uses = Vec::new();
        trial::visit_configuration(template.pod_spec(), &mut |resource, name, usage| {
            let entry = (format!("{resource}/{}", encode(name)), usage);
            if !uses.contains(&entry) {
                uses.push(entry);
            }
        });

        let mut sources = Vec::new();
        for (name, usage) in uses {
            let path = format!("/api/v1/namespaces/{}/{name}", encode(template.namespace()));
            let history = match find(client, &path).await {
                Err(error) if error.is_forbidden() => History::Forbidden,
                other => History::new(&other?),
            };
            sources.push(Source { name, usage, history });
        }
        Ok(Self(sources))
    }

    /// Returns whether an object may have changed since a pod was created.
    pub(super) fn may_affect(&self, pod: &Pod) -> bool {
        // The removal of a key or of the object leaves no time.
        self.0.iter().any(|source| !matches!(source.history, History::Created(_)) || source.is_newer_than(pod))
    }

    /// Returns the running pods that must be replaced to get the current variables.
    pub(super) fn outdated<'a>(&self, pods: &[(&Node, &'a Pod)]) -> Vec<&'a Pod> {
        // One report proves that the values have changed. A node without one may be slow, or have just lost its link.
        let is_confirmed = pods.iter().any(|(_, pod)| pod.outdated_variables().is_some());

        let is_outdated = |node: &Node, pod: &Pod| {
            let is_older = self.0.iter().any(|it| it.usage == Usage::Environment && it.is_newer_than(pod));
            pod.outdated_variables().is_some() || (is_older && (is_confirmed || !node.reports_variables()))
        };
        pods.iter().filter(|(node, pod)| is_outdated(node, pod)).map(|(_, pod)| *pod).collect()
    }

    /// Returns the name of an object whose current values a pod may lack, although it is not known to be outdated.
    pub(super) fn unconfirmed(&self, node: &Node, pod: &Pod) -> Option<&str> {
        let is_unconfirmed = |source: &&Source| match source.usage {
            Usage::Environment => source.history == History::Forbidden && !node.reports_variables(),
            Usage::Volume => !node.is_online() && (source.history == History::Forbidden || source.is_newer_than(pod)),
        };
        self.0.iter().find(is_unconfirmed).map(|source| source.name.as_str())
    }
}

impl Source {
    fn is_newer_than(&self, pod: &Pod) -> bool {
        match &self.history {
            History::Created(time) | History::Written(time) => Some(time.as_str()) > pod.meta().creation_timestamp(),
            History::Missing | History::Forbidden => false,
        }
    }
}

impl History {
    /// Reads a ConfigMap or a Secret, which have the same fields for this purpose.
    fn new(object: &Value) -> Self {
        let object = view::ConfigMap::new(object);
        let Some(created) = object.meta().creation_timestamp() else { return Self::Missing };
        if object.immutable() == Some(true) {
            return Self::Created(created.into());
        }

        let has_data = |entry: &view::ManagedFieldsEntry<'_>| {
            entry.fields_v1().entries().keys().any(|field| matches!(field, "f:data" | "f:binaryData" | "f:stringData"))
        };
        let entries = object.meta().managed_fields().map(view::Json::view::<view::ManagedFieldsEntry<'_>>);
        Self::Written(entries.filter(has_data).filter_map(|entry| entry.time()).fold(created, Ord::max).into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn edits(usage: Usage, history: History) -> Edits {
        Edits(vec![Source { name: "secrets/login".into(), usage, history }])
    }

    fn created_in_2026(description: &str) -> Pod {
        Pod::sample(description).with(&json!({"metadata": {"creationTimestamp": "2026"}}))
    }

    #[test]
    fn only_writers_of_data_date_an_edit() {
        let entry = |field: &str, time: &str| json!({"fieldsV1": {field: {}}, "time": time});
        let entries = [entry("f:data", "2026"), entry("f:metadata", "2027")];
        let metadata = json!({"creationTimestamp": "2025", "managedFields": entries});

        assert_eq!(History::new(&json!({"metadata": metadata})), History::Written("2026".into()));
        assert_eq!(History::new(&json!({"metadata": metadata, "immutable": true})), History::Created("2025".into()));
        assert_eq!(History::new(&Value::Null), History::Missing);
    }

    #[test]
    fn times_decide_for_nodes_that_cannot_report() {
        let online = Node::sample("True");
        let offline = Node::sample("Unknown");
        let old =
            Node::sample("True").with(&json!({"status": {"nodeInfo": {"containerRuntimeVersion": "husk://0.5.0"}}}));
        let pod = created_in_2026("v2 ready");

        for (usage, time, expected) in [
            (Usage::Environment, "2027", [0, 1, 1]),
            (Usage::Environment, "2026", [0, 0, 0]),
            (Usage::Volume, "2027", [0, 0, 0]),
        ] {
            let edits = edits(usage, History::Written(time.into()));
            let counts = [&online, &offline, &old].map(|node| edits.outdated(&[(node, &pod)]).len());
            assert_eq!(counts, expected, "{usage:?} {time}");
        }
    }

    #[test]
    fn one_report_covers_all_older_pods() {
        let node = Node::sample("True");
        let pods = ["reporting ready stale", "silent ready"].map(created_in_2026);

        for (time, expected) in [("2027", &["reporting", "silent"][..]), ("2025", &["reporting"])] {
            let outdated = edits(Usage::Environment, History::Written(time.into()))
                .outdated(&pods.each_ref().map(|pod| (&node, pod)));
            assert_eq!(Vec::from_iter(outdated.into_iter().map(Pod::name)), expected);
        }
    }

    #[test]
    fn offline_node_confirms_no_file_and_no_unreadable_object() {
        let pod = created_in_2026("v2 ready");

        for edits in
            [edits(Usage::Volume, History::Written("2027".into())), edits(Usage::Environment, History::Forbidden)]
        {
            assert_eq!(edits.unconfirmed(&Node::sample("Unknown"), &pod), Some("secrets/login"));
            assert_eq!(edits.unconfirmed(&Node::sample("True"), &pod), None);
        }
    }
}
