//! Turns the statuses of a pod, from the kubelet or from Husk, into the entries of a trace.

use std::collections::BTreeMap;

use serde_json::Value;

use super::recording::{Entry, Millis};

/// The treatment of a field whose value cannot be compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Excuse {
    /// Only its presence is compared.
    Value,
    /// The agent adds it, and `tests/tests/agent/recorded_pods.rs` compares it.
    AddedByAgent,
}

/// The fields that are not compared here, with the reasons. All others are, including those that Husk does not know.
pub(super) const EXCUSED: &[(&[&str], Excuse, &str)] = &[
    (&["startTime", "startedAt", "finishedAt", "lastTransitionTime"], Excuse::Value, "the steps have the times"),
    (&["containerID", "imageID"], Excuse::Value, "the runtime chooses them"),
    (&["podIP", "podIPs"], Excuse::Value, "the network chooses them"),
    (&["hostIP", "hostIPs", "volumeMounts"], Excuse::AddedByAgent, "the core knows neither addresses nor volumes"),
];

/// The values of a status, by subject and topic.
type Fields = BTreeMap<(String, String), String>;

/// The last status of a pod.
#[derive(Default)]
pub(super) struct Status(Fields);

impl Status {
    /// Replaces the status, and adds an entry for each field that has changed. One that has disappeared becomes empty.
    pub(super) fn update(&mut self, at: Millis, status: Value, trace: &mut Vec<Entry>) {
        let mut new: Fields = self.0.keys().map(|key| (key.clone(), String::new())).collect();
        add_pod(status, &mut new);

        for ((subject, topic), value) in &new {
            if self.0.get(&(subject.clone(), topic.clone())).map_or("", String::as_str) != value {
                trace.push(Entry { at, subject: subject.clone(), topic: topic.clone(), value: value.clone() });
            }
        }
        self.0 = new;
    }
}

/// Returns the topic that a field qualifies, such as `Ready` for `Ready.observedGeneration`.
pub(super) fn parent(topic: &str) -> Option<&str> {
    match topic {
        "containerID" | "image" | "imageID" => Some("state"),
        _ => Some(topic.split_once('.')?.0),
    }
}

fn add_pod(mut status: Value, fields: &mut Fields) {
    fields.insert(("pod".into(), "phase".into()), take_words(&mut status, &["phase", "reason"]));
    for mut condition in take_list(&mut status, "conditions") {
        let kind = take_words(&mut condition, &["type"]);
        fields.insert(("pod".into(), kind.clone()), take_words(&mut condition, &["status", "reason", "message"]));
        add_members("pod", &format!("{kind}."), condition, fields);
    }

    for list in ["initContainerStatuses", "containerStatuses"] {
        let names: Vec<_> = take_list(&mut status, list).into_iter().map(|one| add_container(one, fields)).collect();
        fields.insert(("pod".into(), list.into()), names.join(" "));
    }
    add_members("pod", "", status, fields);
}

/// Adds the fields of a container, and returns its name.
fn add_container(mut status: Value, fields: &mut Fields) -> String {
    let name = take_words(&mut status, &["name"]);
    for topic in ["state", "lastState"] {
        let states = status[topic].take();
        let states = states.as_object().unwrap_or_else(|| panic!("{name} has no {topic}"));

        for (kind, details) in states {
            let mut details = details.clone();
            let summary = take_words(&mut details, &["reason", if kind == "waiting" { "message" } else { "exitCode" }]);
            fields.insert((name.clone(), topic.into()), format!("{kind} {summary}").trim_end().into());
            add_members(&name, &format!("{topic}."), details, fields);
        }
    }

    add_members(&name, "", status, fields);
    name
}

/// Adds each member of an object as one field.
fn add_members(subject: &str, prefix: &str, object: Value, fields: &mut Fields) {
    let Value::Object(members) = object else { panic!("{object} is not an object") };
    for (name, mut value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
        value.sort_all_objects();
        let text = match EXCUSED.iter().find(|(names, ..)| names.contains(&name.as_str())) {
            Some((_, Excuse::AddedByAgent, _)) => continue,
            Some((_, Excuse::Value, _)) if !text(&value).is_empty() => "set".into(),
            _ => text(&value),
        };
        fields.insert((subject.into(), format!("{prefix}{name}")), text);
    }
}

fn take_list(object: &mut Value, name: &str) -> Vec<Value> {
    serde_json::from_value(object[name].take()).unwrap_or_default()
}

fn take_words(object: &mut Value, names: &[&str]) -> String {
    let words = names.iter().map(|name| text(&object[name].take()));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
