//! Finds the reasons why a release could not run, while the one that it replaces still does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use husk_api::bundle::{MANIFEST_ANNOTATION, describe};
use husk_api::k8s::Pod;
use husk_api::{node_marks, trial, view};
use husk_apiserver::{Key, NODES, Registry, StorageError};
use husk_core::resources::pod_requests;
use husk_core::spec::ResourceList;
use husk_node::Kubelet;
use husk_release::Cause;
use serde_json::{Value, json};

use super::data::{self, Definitions, Need, Use};
use super::edition::Edition;
use super::item::{Body, Item, template_of};
use crate::sources::objects::reconcile::refusal;
use crate::trials::{Preparation, Preparer, Stage};

/// The fields through which a pod refers to a ConfigMap or a Secret.
const REFERENCES: [&str; 6] = ["configMap", "configMapKeyRef", "configMapRef", "secret", "secretKeyRef", "secretRef"];
/// A name that no object can have.
const NO_OBJECT: &str = "-";

/// The state of one release's check.
#[derive(Default)]
pub(super) struct Check {
    /// The pulls and compilations, by subject. They keep their results on the node.
    preparations: BTreeMap<String, Preparation>,
    pub(super) problems: Vec<Cause>,
    /// The time since which there has been a problem.
    pub(super) failing_since: Option<Duration>,
    pub(super) has_passed: bool,
}

/// A release, and the node on which it is to run.
pub(super) struct Candidate<'a> {
    pub(super) file: &'a str,
    pub(super) base: &'a Path,
    pub(super) new: &'a Edition,
    pub(super) running: &'a Edition,
    /// The latest items of all other sources.
    pub(super) others: &'a [Arc<Item>],
    pub(super) registry: &'a Registry,
    pub(super) node: &'a Kubelet,
    pub(super) preparer: &'a Preparer,
}

/// The pods that an item gives this node.
struct Placed<'a> {
    item: &'a Item,
    pod: Pod,
    count: i64,
    /// Whether the pod's selector and affinity match the node.
    fits: bool,
}

impl Check {
    /// Checks a release again. Returns whether it can start.
    pub(super) async fn run(&mut self, candidate: &Candidate<'_>, now: Duration) -> Result<bool, StorageError> {
        let mut problems = candidate.problems().await?;
        let changed = candidate.new.differences(candidate.running, &[]);
        let mut starting = candidate.place(candidate.new, &candidate.node_labels().await?);
        starting.retain(|it| problems.is_empty() && it.starts(&changed) && !candidate.brings_pull_secret(it, &changed));

        let mut is_prepared = true;
        for placed in &starting {
            let subject = &placed.item.subject;
            let preparation = self.preparations.entry(subject.clone()).or_insert_with(|| candidate.prepare(placed));

            let stage = preparation.stage();
            is_prepared &= stage == Stage::Ready;
            if let Stage::Failed(message) = stage {
                problems.push(cause(subject, message));
            }
        }

        self.failing_since = self.failing_since.or(Some(now)).filter(|_| !problems.is_empty());
        self.problems = problems;
        Ok(is_prepared && self.problems.is_empty())
    }
}

fn cause(subject: &str, message: impl Into<String>) -> Cause {
    Cause { subject: subject.into(), pod: None, message: message.into() }
}

impl Placed<'_> {
    fn starts(&self, changed: &BTreeSet<String>) -> bool {
        self.count > 0 && changed.contains(&self.item.subject)
    }
}

impl Candidate<'_> {
    /// Returns the problems that can be found without the images.
    pub(super) async fn problems(&self) -> Result<Vec<Cause>, StorageError> {
        let labels = self.node_labels().await?;
        let [new, old] = [self.new, self.running].map(|edition| self.place(edition, &labels));
        let changed = self.new.differences(self.running, &[]);
        let starting = Vec::from_iter(new.iter().filter(|it| it.starts(&changed)));

        let mut problems = Vec::from_iter(self.older_format());
        problems.extend(self.unplaced(&new, &old));
        problems.extend(starting.iter().filter_map(|it| self.missing_peripheral(it)));
        problems.extend(self.shortage(&new, &old));
        problems.extend(self.missing_references(&starting).await?);
        problems.extend(self.broken_users(&new));
        problems.extend(self.refused_objects(&changed).await);
        Ok(problems)
    }

    async fn node_labels(&self) -> Result<BTreeMap<String, String>, StorageError> {
        let node = self.registry.objects().read(&NODES.key("", self.node.node_name())).await?;
        Ok(node.iter().flat_map(|node| node.labels().iter()).map(|(key, value)| (key.into(), value.into())).collect())
    }

    fn place<'e>(&self, edition: &'e Edition, labels: &BTreeMap<String, String>) -> Vec<Placed<'e>> {
        let place = |item: &'e Arc<Item>| {
            item.template.as_ref()?;
            let object = item.body.to_value();
            let object = view::Object::new(&object);

            let mut pod: Pod = husk_api::from_json(&template_of(item.kind, object.json())?.to_value()).ok()?;
            pod.metadata.namespace = Some(item.key.namespace.to_string());
            pod.metadata.name = Some(item.key.name.to_string());
            husk_api::default_pod(&mut pod);

            let demand = husk_api::core_spec(&pod).placement.demand;
            let is_named = pod.spec.as_ref()?.node_name.as_deref().is_none_or(|it| it == self.node.node_name());
            let fits = is_named && demand.matches(self.node.node_name(), labels).unwrap_or(false);
            let is_suspended = object.spec().get("suspend").as_bool() == Some(true);

            let count = if fits && !is_suspended { object.spec().get("replicas").as_i64().unwrap_or(1) } else { 0 };
            Some(Placed { item, pod, count, fits })
        };
        edition.items.iter().filter_map(place).collect()
    }

    fn older_format(&self) -> Option<Cause> {
        let (new, old) = (self.new.data_format(), self.running.data_format());
        let remedy = format!("if this release can read that, give it the annotation {}: \"{old}\"", trial::DATA_FORMAT);
        (new < old).then(|| cause("", format!("the node's data has been converted to format {old}; {remedy}")))
    }

    /// A workload that is meant for other nodes is no mistake, unless it runs on this one now.
    fn unplaced(&self, new: &[Placed<'_>], old: &[Placed<'_>]) -> Vec<Cause> {
        let has_run = |it: &Placed<'_>| old.iter().any(|old| old.item.key == it.item.key && old.count > 0);
        let message = "its nodeSelector or affinity no longer matches this node; correct it, or remove the object";
        new.iter().filter(|it| !it.fits && has_run(it)).map(|it| cause(&it.item.subject, message)).collect()
    }

    fn missing_peripheral(&self, placed: &Placed<'_>) -> Option<Cause> {
        Some(cause(&placed.item.subject, self.node.peripherals().missing_claim(&placed.pod)?))
    }

    /// Returns a resource of which the release alone requests more than the node has, and more than before.
    fn shortage(&self, new: &[Placed<'_>], old: &[Placed<'_>]) -> Option<Cause> {
        let [new, old] = [new, old].map(|all| {
            let mut total: BTreeMap<String, (i64, &str)> = BTreeMap::new();
            for placed in all.iter().filter(|it| it.item.template.as_ref().is_some_and(|it| it.is_service)) {
                for (resource, amount) in pod_requests(&husk_api::core_spec(&placed.pod)) {
                    let amount = amount.milli_value().saturating_mul(placed.count);
                    let (sum, largest) = total.entry(resource).or_default();
                    if amount >= *sum {
                        *largest = &placed.item.subject;
                    }
                    *sum = sum.saturating_add(amount);
                }
            }
            total
        });

        let mut available = ResourceList::clone(&self.node.machine().allocatable());
        available.extend(self.node.peripherals().capacity());
        available.iter().find_map(|(resource, amount)| {
            let (sum, subject) = new.get(resource)?;
            let is_short = *sum > amount.milli_value() && old.get(resource).is_none_or(|(before, _)| before < sum);
            let message =
                format!("the pods of the release request more {resource} than the node's {amount}; request less");
            is_short.then(|| cause(subject, message))
        })
    }

    /// Returns the ConfigMaps, Secrets, keys and claims that the starting pods would wait for.
    async fn missing_references(&self, starting: &[&Placed<'_>]) -> Result<Vec<Cause>, StorageError> {
        let own = Definitions::new(&self.new.items);
        let mut problems = Vec::new();

        for Placed { item, pod, .. } in starting {
            for it in item.uses().iter().filter(|it| it.need != Need::Nothing) {
                let key = it.object(item);
                let keys = match own.get(&key) {
                    Some(object) => Some(object.values.clone()),
                    None => self.foreign_values(&key).await?,
                };
                problems.extend(lack(it, keys.as_ref()).map(|message| cause(&item.subject, message)));
            }

            let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            for (volume, claim) in volumes.filter_map(|it| Some((&it.name, it.persistent_volume_claim.as_ref()?))) {
                let key = Key::new("persistentvolumeclaims", &item.key.namespace, &claim.claim_name);
                let is_known = self.new.items.iter().any(|it| it.key == key) || has_claim_template(item, volume);
                if !is_known && self.registry.objects().read(&key).await?.is_none() {
                    let claim = describe("PersistentVolumeClaim", "", &claim.claim_name);
                    problems.push(cause(&item.subject, format!("{claim} does not exist; add it, or correct the name")));
                }
            }
        }

        problems.dedup();
        Ok(problems)
    }

    /// Returns the keys of a stored object that this release will not remove.
    async fn foreign_values(&self, key: &Key) -> Result<Option<BTreeMap<String, String>>, StorageError> {
        let Some(stored) = self.registry.objects().read(key).await? else { return Ok(None) };
        let is_own = stored.meta().annotations().get(MANIFEST_ANNOTATION) == Some(self.file);
        let is_pruned = is_own && self.others.iter().all(|it| it.key != *key);

        Ok((!is_pruned).then(|| data::values(view::Json::new(&stored.to_value()))))
    }

    /// Returns the workloads of other sources that need data which this release removes.
    fn broken_users(&self, new: &[Placed<'_>]) -> Vec<Cause> {
        let before = Definitions::new(&self.running.items);
        let after = Definitions::new(self.new.items.iter().chain(self.others));

        let broken = |user: &Arc<Item>| {
            user.uses().iter().filter(|it| it.need != Need::Nothing).find_map(|it| {
                let key = it.object(user);
                lack(it, Some(&before.get(&key)?.values)).is_none().then_some(())?;
                Some(cause(&user.subject, lack(it, after.get(&key).map(|object| &object.values))?))
            })
        };
        self.others.iter().filter(|user| new.iter().all(|it| it.item.key != user.key)).filter_map(broken).collect()
    }

    async fn refused_objects(&self, changed: &BTreeSet<String>) -> Vec<Cause> {
        let mut problems = Vec::new();
        for item in self.new.items.iter().filter(|item| changed.contains(&item.subject)) {
            if let Body::Object(object) = &item.body {
                problems.extend(refusal(self.registry, object).await.map(|message| cause(&item.subject, message)));
            }
        }
        problems
    }

    /// Returns whether a pod's images can be pulled only once the release is applied.
    fn brings_pull_secret(&self, placed: &Placed<'_>, changed: &BTreeSet<String>) -> bool {
        let mut secrets = placed.pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
        let has_new_account = changed.iter().any(|subject| subject.starts_with("ServiceAccount "));
        has_new_account || secrets.any(|it| changed.contains(&describe("Secret", &placed.item.key.namespace, &it.name)))
    }

    /// Starts to pull and compile the images of a pod, without the data and the claims that come with the release.
    fn prepare(&self, placed: &Placed<'_>) -> Preparation {
        let mut pod = serde_json::to_value(&placed.pod).unwrap_or_default();
        if placed.item.kind != "Pod" {
            node_marks::reset(&mut pod, &Value::Null);
        }
        pod["spec"]["nodeName"] = self.node.node_name().into();

        detach_data(&mut pod["spec"]);
        for volume in pod["spec"].get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
            if ["persistentVolumeClaim", "ephemeral"].iter().any(|field| volume.get(field).is_some()) {
                *volume = json!({"name": volume["name"], "emptyDir": {}});
            }
        }

        let base = (placed.item.kind == "Pod").then(|| self.base.to_owned());
        self.preparer.start(placed.item.key.clone(), pod, base)
    }
}

/// Describes what a container lacks, given the keys of the object if that exists.
fn lack(wanted: &Use, keys: Option<&BTreeMap<String, String>>) -> Option<String> {
    let kind = if wanted.resource == "secrets" { "Secret" } else { "ConfigMap" };
    let name = &wanted.name;

    match (keys, wanted.key.as_ref().filter(|_| wanted.need == Need::Key)) {
        (None, _) => Some(format!("it needs the {kind} {name}, which would not exist; add it, or correct the name")),
        (Some(keys), Some(key)) if !keys.contains_key(key) => {
            Some(format!("it needs the key {key}, which the {kind} {name} would lack; add it, or correct the name"))
        }
        (Some(_), _) => None,
    }
}

/// Returns whether a StatefulSet replaces a volume of its template with a claim of its own.
fn has_claim_template(item: &Item, volume: &str) -> bool {
    let object = item.body.to_value();
    let mut templates = view::Object::new(&object).spec().get("volumeClaimTemplates").items();
    templates.any(|it| it.view::<view::Object>().meta().name() == volume)
}

/// Makes each reference to a ConfigMap or a Secret an optional one to an object that does not exist.
fn detach_data(part: &mut Value) {
    match part {
        Value::Array(items) => items.iter_mut().for_each(detach_data),
        Value::Object(fields) => {
            for (field, value) in fields.iter_mut().filter(|(_, value)| !value.is_string()) {
                if !REFERENCES.contains(&field.as_str()) {
                    detach_data(value);
                    continue;
                }

                let name = if value.get("secretName").is_some() { "secretName" } else { "name" };
                value[name] = NO_OBJECT.into();
                value["optional"] = true.into();
            }
        }
        _ => {}
    }
}
