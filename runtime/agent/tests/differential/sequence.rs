//! Generates the requests of one sequence, all of which concern one object.

use std::fmt;

use serde_json::{Value, json};

use crate::differential::patches;
use crate::differential::random::Rng;
use crate::differential::template::Draw;

/// Stands for the object's current resource version in a body.
pub(crate) const CURRENT: &str = "$CURRENT";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const MANAGERS: [&str; 4] = ["ann", "ann", "bob", "kubectl"];

/// A served kind.
#[derive(Clone, Debug)]
pub(crate) struct Kind {
    pub(crate) api_version: String,
    pub(crate) resource: &'static husk_apiserver::Resource,
    pub(crate) template: Value,
    /// The other API version in which the same objects are served, if there is one.
    pub(crate) other_version: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Create,
    Update,
    /// Reads the object, merges the body into it, and sends it back, as `kubectl edit` and controllers do.
    Edit,
    JsonPatch,
    MergePatch,
    StrategicPatch,
    Apply,
    Delete,
    Get,
}

/// One request. The name, the kind and the API version are added when it is sent.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) verb: Verb,
    pub(crate) subresource: &'static str,
    /// Set if the request uses another API version than the rest of the sequence.
    pub(crate) other_version: Option<String>,
    pub(crate) query: String,
    pub(crate) body: Value,
}

impl Step {
    pub(crate) fn new(verb: Verb, query: &str, body: Value) -> Self {
        Self { verb, subresource: "", other_version: None, query: query.into(), body }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.other_version.as_deref().unwrap_or_default();
        write!(f, "{:?} {version}/{}?{} {}", self.verb, self.subresource, self.query, self.body)
    }
}

/// Returns the steps of a seed. `templates` is the whole of `manifests.yaml`.
pub(crate) fn generate(seed: u64, kind: &Kind, templates: &Value) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    let draw = Draw { position: rng.fork(0), revision: 0, stability: *rng.pick(&[3, 6, 12]) };
    let mut generator = Generator { rng, draw, kind, template: &kind.template, templates };

    let mut steps = vec![generator.first()];
    for _ in 0..3 + rng.below(4) {
        generator.draw.revision += 1;
        let other_version = kind.other_version.as_ref().filter(|_| generator.rng.one_in(4));
        generator.template = other_version
            .map_or(&kind.template, |version| &templates["kinds"][format!("{version} {}", kind.resource.kind)]);
        steps.push(Step { other_version: other_version.cloned(), ..generator.next() });
    }
    // More updaters than `managedFields` keeps.
    if rng.one_in(100) {
        let label = |index| json!({"metadata": {"labels": {format!("l{index}"): "x"}}});
        steps
            .extend((10..22).map(|index| Step::new(Verb::MergePatch, &format!("fieldManager=z{index}"), label(index))));
        steps.drain(1..steps.len() - 12);
    }
    steps
}

struct Generator<'a> {
    rng: Rng,
    draw: Draw,
    kind: &'a Kind,
    /// The template for the API version of the next step.
    template: &'a Value,
    templates: &'a Value,
}

impl Generator<'_> {
    fn first(&mut self) -> Step {
        let mut body = self.manifests("")[1].take();
        let verb = *self.rng.pick(&[Verb::Create, Verb::Apply]);
        if verb == Verb::Create && self.rng.one_in(3) {
            let mut last = body.clone();
            last["apiVersion"] = self.kind.api_version.as_str().into();
            last["kind"] = self.kind.resource.kind.into();
            body["metadata"]["annotations"][LAST_APPLIED] = last.to_string().into();
            return Step::new(verb, "fieldManager=kubectl-client-side-apply", body);
        }
        Step::new(verb, &format!("fieldManager={}", self.rng.pick(&MANAGERS)), body)
    }

    fn next(&mut self) -> Step {
        let writable = ["status", "scale", "ephemeralcontainers", "resize"].into_iter();
        let served: Vec<_> = writable.filter(|name| self.kind.resource.subresource(name).is_some()).collect();
        let subresource = if !served.is_empty() && self.rng.one_in(3) { *self.rng.pick(&served) } else { "" };
        let [old, new] = self.manifests(subresource);

        let (verb, mut body) = self.request(subresource, &old, new);
        let rng = &mut self.rng;
        if !matches!(verb, Verb::JsonPatch | Verb::Delete) {
            if rng.one_in(12) {
                patches::spoil(rng, &mut body);
            }
            match rng.below(if verb == Verb::Update { 4 } else { 40 }) {
                0 | 1 if verb != Verb::Create => body["metadata"]["resourceVersion"] = CURRENT.into(),
                2 if verb != Verb::Create && rng.one_in(3) => body["metadata"]["resourceVersion"] = "1".into(),
                _ => {}
            }
        }

        let mut query = Vec::new();
        if verb == Verb::Apply || verb != Verb::Delete && !rng.one_in(4) {
            // An apply by `kubectl` copies its body into an annotation, in which the resource versions would differ.
            let has_version = body.pointer("/metadata/resourceVersion").is_some();
            query.push(format!("fieldManager={}", rng.pick(&MANAGERS[..if has_version { 3 } else { 4 }])));
        }
        query.extend((verb == Verb::Apply && rng.one_in(2)).then(|| "force=true".into()));
        query.extend((verb != Verb::Delete && rng.one_in(25)).then(|| "dryRun=All".into()));
        query.extend(rng.one_in(10).then(|| "fieldValidation=Strict".into()));
        Step { subresource, ..Step::new(verb, &query.join("&"), body) }
    }

    fn request(&mut self, subresource: &str, old: &Value, new: Value) -> (Verb, Value) {
        let rng = &mut self.rng;
        match rng.below(if subresource.is_empty() { 42 } else { 38 }) {
            0..12 => (Verb::Apply, new),
            12..18 => (Verb::Apply, patches::part(rng, &new)),
            18..21 => (Verb::Update, new),
            21..23 => (Verb::Edit, patches::merge_difference(old, &new)),
            23..25 => (Verb::MergePatch, patches::merge_difference(old, &new)),
            25 => (Verb::MergePatch, patches::part(rng, &new)),
            26..30 => (Verb::StrategicPatch, patches::strategic_difference(old, &new)),
            30..34 => {
                let mut patch = patches::part(rng, &new);
                patches::add_directives(rng, &mut patch);
                (Verb::StrategicPatch, patch)
            }
            34..38 => (Verb::JsonPatch, patches::operations(rng, old, &new)),
            38 => (Verb::Create, new),
            39 => (Verb::MergePatch, json!({"metadata": {"managedFields": rng.pick(&[json!([{}]), json!([])])}})),
            _ => {
                let policies = [None, None, Some("Background"), Some("Foreground"), Some("Orphan")];
                (Verb::Delete, json!({"propagationPolicy": rng.pick(&policies)}))
            }
        }
    }

    /// Returns the previous and the current revision of an endpoint's payload.
    fn manifests(&mut self, subresource: &str) -> [Value; 2] {
        // Clients also send the parts that an endpoint ignores.
        let ignored = if subresource == "status" { "spec" } else { "status" };
        let keeps_ignored = self.rng.one_in(8);
        let keeps_metadata = subresource.is_empty() || self.rng.one_in(3);
        let template = self.templates.get(subresource).unwrap_or(self.template);
        let stability = if matches!(subresource, "" | "status") { self.draw.stability } else { 2 };

        [self.draw.revision.saturating_sub(1), self.draw.revision].map(|revision| {
            let mut manifest = Draw { revision, stability, ..self.draw }.value(template);
            let is_kept = |name: &str| (keeps_ignored || name != ignored) && (keeps_metadata || name != "metadata");
            manifest.as_object_mut().expect("a template is an object").retain(|name, _| is_kept(name));
            manifest
        })
    }
}
