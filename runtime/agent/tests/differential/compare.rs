//! Compares the responses of the two servers.
//!
//! Only values that each server chooses freely are replaced: uids, resource versions, the current time, and allocated
//! addresses and ports. The last get numbers in the order of their appearance, so a value that moves is still noticed.

use serde_json::{Value, json};

use crate::differential::sequence::Step;
use crate::differential::servers::Reply;

/// The fields in which a server writes the current time.
const TIMES: [&str; 5] =
    ["creationTimestamp", "deletionTimestamp", "lastPhaseTransitionTime", "lastTransitionTime", "time"];

/// The values that one server has chosen in one sequence, each with its number.
#[derive(Default)]
pub(crate) struct Chosen {
    /// Those of the stored object. A value that was released and is chosen again gets a new number.
    stored: Vec<(Value, usize)>,
    /// Those of the latest response.
    latest: Vec<(Value, usize)>,
    count: usize,
}

impl Chosen {
    /// Returns the part of a response that must be equal.
    pub(crate) fn comparable(&mut self, (code, mut body): Reply, step: &Step) -> Value {
        if code == 404 {
            self.stored.clear();
        }
        if code >= 400 {
            // The wording of other errors is not compared.
            let causes = body["details"]["causes"].as_array().into_iter().flatten();
            let mut conflicts: Vec<_> =
                causes.filter(|cause| cause["reason"] == "FieldManagerConflict").map(Value::to_string).collect();
            conflicts.sort();
            return json!({"code": code, "reason": body["reason"].as_str().unwrap_or_default(), "conflicts": conflicts});
        }

        // The order of the entries follows their times, so they are compared by their identities.
        if let Some(Value::Array(entries)) = body.pointer_mut("/metadata/managedFields").map(Value::take) {
            let identity = |entry: &Value| {
                ["manager", "operation", "subresource", "apiVersion"]
                    .map(|field| entry[field].as_str().unwrap_or_default())
                    .join(",")
            };
            // Only Husk records the author of a binding.
            for entry in entries.into_iter().filter(|entry| entry["subresource"] != "binding") {
                let name = identity(&entry);
                let all = &mut body["metadata"]["managedFields"];
                let key = if all.get(&name).is_some() { format!("{name} again") } else { name };
                all[key] = entry;
            }
        }
        // Upstream's deletion of a namespace leaves them in the random order of a Go map.
        if body["kind"] == "Namespace"
            && body["metadata"]["deletionTimestamp"].is_string()
            && let Some(Value::Array(finalizers)) = body.pointer_mut("/metadata/finalizers")
        {
            finalizers.sort_by_key(Value::to_string);
        }

        self.latest.clear();
        self.replace("", &mut body);
        if !step.query.contains("dryRun") && body["kind"] != "Scale" && body["kind"] != "Status" {
            self.stored = std::mem::take(&mut self.latest);
        }

        let mut comparable = json!({"code": code});
        comparable["object"] = body;
        comparable
    }

    fn replace(&mut self, field: &str, value: &mut Value) {
        match value {
            Value::Object(_) if field == "fieldsV1" => {}
            Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| self.replace(name, value)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.replace(field, item)),
            // The generator's own times lie in 2024.
            Value::String(time) if TIMES.contains(&field) && !time.starts_with("2024") => *time = "now".into(),
            _ if field == "resourceVersion" => *value = "version".into(),
            _ if is_chosen(field, value) => {
                let known = self.stored.iter().chain(&self.latest).find(|(other, _)| other == value);
                self.count += usize::from(known.is_none());
                let number = known.map_or(self.count, |(_, number)| *number);
                self.latest.push((std::mem::replace(value, format!("chosen {number}").into()), number));
            }
            _ => {}
        }
    }
}

fn is_chosen(field: &str, value: &Value) -> bool {
    match field {
        "clusterIP" | "clusterIPs" => value != "None",
        "nodePort" | "healthCheckNodePort" => value.as_u64() > Some(30_002),
        _ => field.ends_with("uid") && value.as_str().is_some_and(|uid| uid.len() == 36),
    }
}

/// A place in which Husk's response differs from upstream's.
#[derive(Clone, Debug)]
pub(crate) struct Difference {
    pub(crate) path: String,
    pub(crate) husk: Option<Value>,
    pub(crate) upstream: Option<Value>,
}

/// Returns all differences below a path.
pub(crate) fn differences(path: &str, husk: Option<&Value>, upstream: Option<&Value>) -> Vec<Difference> {
    match (husk, upstream) {
        _ if husk == upstream => Vec::new(),
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            let names = a.keys().chain(b.keys().filter(|name| !a.contains_key(*name)));
            names.flat_map(|name| differences(&format!("{path}/{name}"), a.get(name), b.get(name))).collect()
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) if a.len() == b.len() => {
            let pairs = a.iter().zip(b).enumerate();
            pairs.flat_map(|(index, (a, b))| differences(&format!("{path}/{index}"), Some(a), Some(b))).collect()
        }
        _ => vec![Difference { path: path.into(), husk: husk.cloned(), upstream: upstream.cloned() }],
    }
}
