//! Reads the watch events about the object of one sequence, and makes them comparable.

use serde_json::{Value, json};

use crate::differential::compare::{Chosen, Difference, differences};
use crate::differential::sequence::{Step, Verb};
use crate::differential::servers::{Connection, Servers};

/// A watch of one object on each server.
pub(crate) struct Watches([Connection; 2]);

impl Watches {
    /// Starts to watch an object that does not exist yet.
    pub(crate) fn start(servers: &mut Servers, collection: &str, name: &str) -> Self {
        let path = format!("{collection}?fieldSelector=metadata.name%3D{name}");
        let lists = servers.request("GET", &path, "json", [""; 2]);

        let mut connections = servers.connect();
        for (connection, (_, list)) in connections.iter_mut().zip(lists) {
            let version = list["metadata"]["resourceVersion"].as_str().expect("a list");
            connection.send("GET", &format!("{path}&watch=1&resourceVersion={version}"), "json", "");
            assert_eq!(connection.receive_head().0, 200, "{path}");
        }
        Self(connections)
    }

    /// Compares the events up to the one that `is_last` accepts for each server.
    pub(crate) fn differences(mut self, is_last: impl Fn(usize, &Value) -> bool) -> Vec<Difference> {
        let events = [0, 1].map(|side| self.0[side].receive_events(|event| is_last(side, event)));
        let has_more_events = events[0].len() > events[1].len();
        let [husk_types, upstream_types] =
            events.each_ref().map(|events| events.iter().map(|event| event["type"].clone()).collect::<Value>());

        let [husk, upstream] = events.map(comparable);
        if has_more_events || husk.len() != upstream.len() {
            return vec![Difference { path: "/watch".into(), husk: Some(husk_types), upstream: Some(upstream_types) }];
        }
        differences("/watch", Some(&Value::Array(husk)), Some(&Value::Array(upstream)))
    }
}

fn comparable(events: Vec<Value>) -> Vec<Value> {
    let mut chosen = Chosen::default();
    let get = Step::new(Verb::Get, "", Value::Null);
    let mut kept: Vec<Value> = Vec::new();

    for mut event in events.into_iter().filter_map(without_final_mark) {
        let object = chosen.comparable((200, event["object"].take()), &get)["object"].take();
        // Upstream also writes if only the times in `managedFields` change.
        if event["type"] != "MODIFIED" || kept.last().is_none_or(|last| last["object"] != object) {
            kept.push(json!({"type": event["type"], "object": object}));
        }
        if event["type"] == "DELETED" {
            chosen = Chosen::default();
        }
    }
    kept
}

/// Upstream marks a pod as deleted just before it removes it. Husk saves that write.
fn without_final_mark(mut event: Value) -> Option<Value> {
    let metadata = &event["object"]["metadata"];
    if event["object"]["kind"] != "Pod" {
        return Some(event);
    }
    if event["type"] == "MODIFIED" && metadata["deletionGracePeriodSeconds"] == 0 && metadata["finalizers"].is_null() {
        return None;
    }

    if event["type"] == "DELETED" {
        for field in ["deletionGracePeriodSeconds", "deletionTimestamp", "generation"] {
            event["object"]["metadata"][field] = Value::Null;
        }
    }
    Some(event)
}
