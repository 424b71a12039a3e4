//! Sends a sequence to both servers, and shrinks one on which they disagree.

use std::fmt;

use serde_json::{Value, json};

use crate::differential::compare::{Chosen, Difference, differences};
use crate::differential::sequence::{CURRENT, Kind, Step, Verb};
use crate::differential::servers::{Reply, Servers};
use crate::differential::watch::Watches;
use crate::differential::{patches, warnings};

/// Maximum number of sequences that are tried to shrink one.
const MAX_SHRINK_RUNS: usize = 80;

/// The first step on which the servers disagree.
#[derive(Clone, Debug)]
pub(crate) struct Disagreement {
    /// The steps up to and including that one.
    pub(crate) steps: Vec<Step>,
    pub(crate) differences: Vec<Difference>,
    /// The status codes of Husk and of upstream.
    pub(crate) codes: [u16; 2],
    /// Their error messages, or empty strings.
    pub(crate) messages: [String; 2],
}

impl Disagreement {
    /// Returns a summary that stays the same while the sequence shrinks.
    pub(crate) fn signature(&self) -> String {
        let field = self.messages.iter().find_map(|message| message.split_once("is invalid: ")?.1.split(':').next());
        let place = field.unwrap_or(&self.differences[0].path).rsplit(['/', '.']).next().unwrap_or_default();
        format!("{:?} {}", self.codes, place.replace(|c: char| !c.is_alphabetic(), ""))
    }
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step}"))?;
        if self.codes[0] != self.codes[1] {
            writeln!(f, "  => Husk {} {:.400}", self.codes[0], self.messages[0])?;
            return writeln!(f, "  => upstream {} {:.400}", self.codes[1], self.messages[1]);
        }
        let show = |value: &Option<Value>| value.as_ref().map_or("nothing".into(), Value::to_string);
        for Difference { path, husk, upstream } in self.differences.iter().take(3) {
            writeln!(f, "  => {path}: Husk {:.400}, upstream {:.400}", show(husk), show(upstream))?;
        }
        Ok(())
    }
}

/// Runs sequences, each on an object with a new name.
pub(crate) struct Runner {
    pub(crate) servers: Servers,
    objects: usize,
    /// Number of writes on which the servers have agreed, and the number of those that succeeded.
    pub(crate) writes: (usize, usize),
}

/// The object of one sequence.
struct Object<'a> {
    kind: &'a Kind,
    name: String,
    chosen: [Chosen; 2],
    /// The latest resource version on each server.
    versions: [Value; 2],
    /// The latest uid on each server.
    uids: [Value; 2],
}

impl Kind {
    /// Returns the path of the collection. Each resource has its own namespace, so that quotas do not affect pods.
    pub(crate) fn collection(&self, api_version: &str) -> String {
        let plural = self.resource.plural;
        let root = if api_version == "v1" { "api" } else { "apis" };
        let namespace = if self.resource.namespaced { format!("namespaces/{plural}/") } else { String::new() };
        format!("/{root}/{api_version}/{namespace}{plural}")
    }
}

impl Runner {
    pub(crate) fn new(mut servers: Servers, kinds: &[Kind]) -> Self {
        for kind in kinds.iter().filter(|kind| kind.resource.namespaced) {
            let namespace = json!({"metadata": {"name": kind.resource.plural}}).to_string();
            servers.request("POST", "/api/v1/namespaces", "json", [&namespace; 2]);
        }
        Self { servers, objects: 0, writes: (0, 0) }
    }

    pub(crate) fn run(&mut self, kind: &Kind, steps: &[Step]) -> Result<(), Disagreement> {
        self.objects += 1;
        let name = format!("o{}", self.objects);
        let watches = Watches::start(&mut self.servers, &kind.collection(&kind.api_version), &name);
        let mut object =
            Object { kind, name, chosen: Default::default(), versions: Default::default(), uids: Default::default() };
        let get = Step::new(Verb::Get, "", Value::Null);

        let result = steps.iter().enumerate().try_for_each(|(index, step)| {
            // These responses do not show the stored object.
            let needs_read = step.verb == Verb::Delete || step.subresource == "scale" || index + 1 == steps.len();
            let result = self.check(&mut object, step);
            let result = result.and_then(|()| if needs_read { self.check(&mut object, &get) } else { Ok(()) });
            result.map_err(|found| Disagreement { steps: steps[..=index].to_vec(), ..found })
        });
        let result = result.and_then(|()| self.check_events(&object, watches, steps));

        // Services hold ports, and the others hold the servers' memory.
        if object.versions.iter().any(Value::is_string) {
            let release = Step::new(Verb::MergePatch, "", json!({"metadata": {"finalizers": null}}));
            let delete = Step::new(Verb::Delete, "", json!({"propagationPolicy": "Background"}));
            if self.send(&object, &delete).iter().any(|(_, body)| body["metadata"]["finalizers"].is_array()) {
                self.send(&object, &release);
            }
        }
        result
    }

    /// Compares the watch events of a whole sequence.
    fn check_events(&mut self, object: &Object<'_>, watches: Watches, steps: &[Step]) -> Result<(), Disagreement> {
        if object.uids.iter().any(Value::is_null) {
            return Ok(());
        }

        let current = self.send(object, &Step::new(Verb::Get, "", Value::Null));
        let differences = watches.differences(|side, event| {
            let metadata = &event["object"]["metadata"];
            match &current[side] {
                (200, stored) => metadata["resourceVersion"] == stored["metadata"]["resourceVersion"],
                _ => event["type"] == "DELETED" && metadata["uid"] == object.uids[side],
            }
        });

        if differences.is_empty() {
            return Ok(());
        }
        Err(Disagreement { steps: steps.to_vec(), differences, codes: [200; 2], messages: Default::default() })
    }

    fn check(&mut self, object: &mut Object<'_>, step: &Step) -> Result<(), Disagreement> {
        let replies = self.send(object, step);
        let codes = replies.each_ref().map(|(code, _)| *code);
        let messages = replies
            .each_ref()
            .map(|(code, body)| body["message"].as_str().filter(|_| *code >= 400).unwrap_or_default().into());

        let mut is_written = [false; 2];
        for (side, (_, body)) in replies.iter().enumerate().filter(|_| !step.query.contains("dryRun")) {
            if let version @ Value::String(_) = &body["metadata"]["resourceVersion"] {
                is_written[side] = std::mem::replace(&mut object.versions[side], version.clone()) != *version;
                object.uids[side] = body["metadata"]["uid"].clone();
            }
        }

        let [husk, upstream] = replies;
        let husk = object.chosen[0].comparable(husk, step);
        let upstream = object.chosen[1].comparable(upstream, step);
        let mut differences = differences("", Some(&husk), Some(&upstream));
        // Upstream also writes if only the order of the times in `managedFields` changes, so the reverse is allowed.
        if is_written == [true, false] {
            differences.push(Difference {
                path: "/written".into(),
                husk: Some(true.into()),
                upstream: Some(false.into()),
            });
        }
        // By mistake, upstream warns about the previous template of an updated ReplicationController.
        let has_valid_warnings =
            codes[0] == 201 || codes[0] == 200 && object.kind.resource.kind != "ReplicationController";
        if differences.is_empty() && has_valid_warnings {
            differences.extend(warnings::difference(&self.servers, object.kind));
        }
        if !differences.is_empty() {
            return Err(Disagreement { steps: Vec::new(), differences, codes, messages });
        }

        if step.verb != Verb::Get {
            self.writes.0 += 1;
            self.writes.1 += usize::from(codes[0] < 300);
        }
        Ok(())
    }

    fn send(&mut self, object: &Object<'_>, step: &Step) -> [Reply; 2] {
        let api_version = step.other_version.as_ref().unwrap_or(&object.kind.api_version);
        let mut path = object.kind.collection(api_version);
        let is_collection = step.verb == Verb::Create && step.subresource.is_empty();
        for part in [&object.name, step.subresource].into_iter().filter(|part| !is_collection && !part.is_empty()) {
            path = format!("{path}/{part}");
        }

        let mut bodies = [step.body.clone(), step.body.clone()];
        if step.verb == Verb::Edit {
            let current = self.servers.request("GET", &path, "json", [""; 2]);
            bodies = current.map(|(code, body)| if code == 200 { body } else { json!({}) });
            bodies.iter_mut().for_each(|body| patches::merge(body, &step.body));
        }
        let bodies = [0, 1].map(|side| object.encode(step, api_version, bodies[side].take(), side));

        let (method, media_type) = match step.verb {
            Verb::Create => ("POST", "json"),
            Verb::Update | Verb::Edit => ("PUT", "json"),
            Verb::JsonPatch => ("PATCH", "json-patch+json"),
            Verb::MergePatch => ("PATCH", "merge-patch+json"),
            Verb::StrategicPatch => ("PATCH", "strategic-merge-patch+json"),
            Verb::Apply => ("PATCH", "apply-patch+yaml"),
            Verb::Delete => ("DELETE", "json"),
            Verb::Get => ("GET", "json"),
        };
        self.servers.request(method, &format!("{path}?{}", step.query), media_type, [&bodies[0], &bodies[1]])
    }

    /// Removes steps, and then parts of their bodies, as long as the servers disagree in the same way.
    pub(crate) fn shrink(&mut self, kind: &Kind, mut found: Disagreement) -> Disagreement {
        let signature = found.signature();
        let mut runs = 0..MAX_SHRINK_RUNS;
        let mut attempt = |found: &mut Disagreement, steps: Vec<Step>| {
            let again = runs.next().and_then(|_| self.run(kind, &steps).err());
            let again = again.filter(|again| crate::differential::known::reason(self, kind, again).is_none());
            again.filter(|again| again.signature() == signature).map(|again| *found = again).is_some()
        };

        for index in (0..found.steps.len() - 1).rev() {
            let others = found.steps.iter().enumerate().filter(|(other, _)| *other != index);
            let steps = others.map(|(_, step)| step.clone()).collect();
            attempt(&mut found, steps);
        }

        // Shallow parts come first, and each is removed from all steps at once.
        let mut pointers: Vec<_> = found.steps.iter().flat_map(|step| patches::pointers(&step.body, "")).collect();
        pointers.sort_by_cached_key(|pointer| (pointer.matches('/').count(), std::cmp::Reverse(pointer.clone())));
        pointers.dedup();
        for pointer in pointers {
            let mut steps = found.steps.clone();
            if steps.iter_mut().filter_map(|step| remove(&mut step.body, &pointer)).count() > 0 {
                attempt(&mut found, steps);
            }
        }
        found
    }
}

impl Object<'_> {
    /// Returns the body for one server, with the object's identity.
    fn encode(&self, step: &Step, api_version: &str, mut body: Value, side: usize) -> String {
        if matches!(step.verb, Verb::Create | Verb::Update | Verb::Edit | Verb::Apply) {
            let (api_version, kind) = match step.subresource {
                "scale" => ("autoscaling/v1", "Scale"),
                "binding" => (api_version, "Binding"),
                _ => (api_version, self.kind.resource.kind),
            };
            body["apiVersion"] = api_version.into();
            body["kind"] = kind.into();
            body["metadata"]["name"] = self.name.as_str().into();
        }
        if let Some(version) = body.pointer_mut("/metadata/resourceVersion").filter(|version| *version == CURRENT) {
            version.clone_from(&self.versions[side]);
        }
        // Upstream's operation `test` compares JSON text, so it needs the escapes that Go writes.
        let text = body.to_string().replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
        if body.is_null() { String::new() } else { text }
    }
}

fn remove(body: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, last) = pointer.rsplit_once('/')?;
    match body.pointer_mut(parent)? {
        Value::Object(fields) => fields.remove(&last.replace("~1", "/")),
        Value::Array(items) => last.parse().ok().filter(|index| *index < items.len()).map(|index| items.remove(index)),
        _ => None,
    }
}
