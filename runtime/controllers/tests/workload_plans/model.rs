//! A model of the API server that holds one workload and its children. The tests play the part of the node.

use husk_api::from_json;
use husk_controllers::{Context, Plan, PodInfo, Write, cron_job, daemon_set, job, stateful_set};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

pub(crate) struct Model {
    pub(crate) now: Timestamp,
    pub(crate) node: Value,
    /// The workload, followed by its children in the order of their creation.
    objects: Vec<Value>,
    /// Every object that was ever created.
    created: Vec<Value>,
    /// The message with which creations are rejected.
    pub(crate) rejection: Option<&'static str>,
    /// The message of a back-off after failed pods, which the manager would impose.
    pub(crate) backoff: Option<&'static str>,
    /// A check that runs after each write.
    pub(crate) invariant: fn(&Model),
    pub(crate) events: Vec<&'static str>,
    pub(crate) wake_at: Option<Timestamp>,
    pub(crate) writes: usize,
    cut_after: Option<usize>,
}

/// Runs a scenario without a power cut, and then once for each of its writes with a power cut after that write.
pub(crate) fn with_every_cut(workload: &Value, scenario: impl Fn(&mut Model)) {
    let run = |cut_after| {
        let mut model = Model { cut_after, ..Model::new(workload) };
        scenario(&mut model);
        model.writes
    };
    let writes = run(None);
    assert!(writes > 0);
    for cut in 1..=writes {
        println!("power cut after write {cut}");
        run(Some(cut));
    }
}

pub(crate) fn time(text: &str) -> Timestamp {
    format!("{text}Z").parse().unwrap()
}

/// Returns a workload named `w` whose spec is `base` with the changes in `patch`.
pub(crate) fn workload(api_version: &str, kind: &str, mut base: Value, patch: Value) -> Value {
    merge(&mut base, &patch);
    let metadata = json!({"name": "w", "namespace": "ns", "uid": "w", "generation": 1, "creationTimestamp": "2026-01-01T00:00:00Z"});
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": base})
}

pub(crate) fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "w"}}, "spec": {"containers": [{"name": "main", "image": image}]}})
}

pub(crate) fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().into()
}

pub(crate) fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn is_unfinished_pod(object: &Value) -> bool {
    object["status"]["phase"] == "Pending" || object["status"]["phase"] == "Running"
}

fn merge(object: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return object.clone_from(patch) };
    if !object.is_object() {
        *object = json!({});
    }
    for (key, value) in fields {
        match value {
            Value::Null => drop(object.as_object_mut().unwrap().remove(key)),
            _ => merge(&mut object[key], value),
        }
    }
}

impl Model {
    pub(crate) fn new(workload: &Value) -> Self {
        Self {
            now: time("2026-01-01T00:00"),
            node: json!({"metadata": {"name": "node", "labels": {"zone": "a"}}}),
            objects: vec![workload.clone()],
            created: Vec::new(),
            rejection: None,
            backoff: None,
            invariant: |_| {},
            events: Vec::new(),
            wake_at: None,
            writes: 0,
            cut_after: None,
        }
    }

    pub(crate) fn all(&self, kind: &str) -> Vec<&Value> {
        self.objects.iter().filter(|object| object["kind"] == kind).collect()
    }

    pub(crate) fn names(&self, kind: &str) -> Vec<String> {
        self.all(kind).into_iter().map(name).collect()
    }

    pub(crate) fn created(&self, kind: &str) -> Vec<&Value> {
        self.created.iter().filter(|object| object["kind"] == kind).collect()
    }

    pub(crate) fn get(&self, wanted: &str) -> &Value {
        self.objects.iter().find(|object| name(object) == wanted).unwrap()
    }

    pub(crate) fn status(&self) -> &Value {
        &self.get("w")["status"]
    }

    pub(crate) fn condition(&self, kind: &str) -> &Value {
        let mut conditions = self.status()["conditions"].as_array().into_iter().flatten();
        conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
    }

    /// Returns the names of the pods that are neither finished nor deleted.
    pub(crate) fn active(&self) -> Vec<String> {
        self.objects.iter().filter(|pod| is_unfinished_pod(pod) && !is_deleted(pod)).map(name).collect()
    }

    pub(crate) fn terminating(&self) -> Vec<String> {
        self.objects.iter().filter(|pod| is_unfinished_pod(pod) && is_deleted(pod)).map(name).collect()
    }

    /// Returns the number of seconds until the controller's timer is due.
    pub(crate) fn timer(&self) -> Option<i64> {
        self.wake_at.map(|time| time.duration_since(self.now).as_secs())
    }

    pub(crate) fn assert_idle(&self) {
        assert_eq!(self.plan(None), Plan::default());
    }

    pub(crate) fn advance(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
        self.settle();
    }

    pub(crate) fn set_clock(&mut self, text: &str) {
        self.now = time(text);
        self.settle();
    }

    pub(crate) fn patch(&mut self, wanted: &str, patch: Value) {
        let object = self.objects.iter_mut().find(|object| name(object) == wanted).unwrap();
        merge(object, &patch);
        touch(object);
        self.settle();
    }

    pub(crate) fn edit(&mut self, spec: Value) {
        let generation = self.get("w")["metadata"]["generation"].as_i64().unwrap() + 1;
        self.patch("w", json!({"metadata": {"generation": generation}, "spec": spec}));
    }

    pub(crate) fn delete(&mut self, name: &str) {
        self.patch(name, json!({"metadata": {"deletionTimestamp": self.now.to_string()}}));
    }

    pub(crate) fn ready(&mut self, pod: &str) {
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": self.now.to_string()});
        self.patch(pod, json!({"status": {"phase": "Running", "conditions": [ready]}}));
    }

    pub(crate) fn exit(&mut self, pod: &str, code: i32) {
        let state = json!({"terminated": {"exitCode": code, "finishedAt": self.now.to_string()}});
        let (phase, containers) =
            (if code == 0 { "Succeeded" } else { "Failed" }, [json!({"name": "main", "state": state})]);
        self.patch(pod, json!({"status": {"phase": phase, "conditions": null, "containerStatuses": containers}}));
    }

    /// Lets the oldest active pod exit.
    pub(crate) fn exit_first(&mut self, code: i32) {
        self.exit(&self.active()[0], code);
    }

    /// Lets the pods that are terminating now exit.
    pub(crate) fn stop_terminating(&mut self) {
        self.terminating().iter().for_each(|pod| self.exit(pod, 137));
    }

    /// Reconciles until a plan has no writes.
    pub(crate) fn settle(&mut self) {
        let mut create_error = self.backoff;
        'plans: for _ in 0..200 {
            self.collect();
            if self.objects.iter().all(|object| name(object) != "w") {
                return;
            }
            let plan = self.plan(create_error);
            for write in &plan.writes {
                if matches!(write, Write::Create { .. }) && self.rejection.or(create_error).is_some() {
                    assert_eq!(std::mem::replace(&mut create_error, self.rejection), None, "creation in back-off");
                    continue 'plans;
                }
                self.apply(write);
                self.collect();
                (self.invariant)(self);
                self.writes += 1;
                if self.cut_after == Some(self.writes) {
                    self.lose_volatile_status();
                    continue 'plans;
                }
            }
            self.events.extend(plan.events.iter().map(|event| event.reason));
            self.wake_at = plan.wake_at;
            assert!(plan.wake_at.is_none_or(|time| time > self.now));
            if plan.writes.is_empty() {
                return;
            }
        }
        panic!("the controller does not settle: {:?}", self.plan(create_error));
    }

    pub(crate) fn plan(&self, create_error: Option<&str>) -> Plan {
        let (context, object) = (Context { now: self.now, create_error }, self.get("w"));
        let pods: Vec<PodInfo> = self.all("Pod").into_iter().map(PodInfo::from_json).collect();
        let pods: Vec<&PodInfo> = pods.iter().collect();
        let revisions: Vec<_> = self.all("ControllerRevision").into_iter().map(|it| from_json(it).unwrap()).collect();
        match object["kind"].as_str().unwrap() {
            "Job" => job::reconcile(context, &from_json(object).unwrap(), &pods),
            "CronJob" => {
                let jobs: Vec<_> = self.all("Job").into_iter().map(|job| from_json(job).unwrap()).collect();
                cron_job::reconcile(context, &from_json(object).unwrap(), &jobs)
            }
            "DaemonSet" => {
                let node = from_json(&self.node).unwrap();
                daemon_set::reconcile(context, &from_json(object).unwrap(), &revisions, &pods, Some(&node))
            }
            _ => {
                let claims = self.all("PersistentVolumeClaim").into_iter();
                let claims: Vec<ObjectMeta> = claims.map(|claim| from_json(&claim["metadata"]).unwrap()).collect();
                let claims: Vec<&ObjectMeta> = claims.iter().collect();
                stateful_set::reconcile(context, &from_json(object).unwrap(), &revisions, &pods, &claims)
            }
        }
    }

    fn apply(&mut self, write: &Write) {
        let target = match write {
            Write::Create { object, .. } => return self.create(object.clone()),
            Write::Patch { target, .. } | Write::Status { target, .. } | Write::Delete { target, .. } => target,
        };
        let object = self.objects.iter_mut().find(|object| object["metadata"]["uid"] == target.uid).unwrap();
        assert_eq!(object["kind"], target.kind.name);
        match write {
            Write::Patch { patch, .. } => {
                let version = &patch["metadata"]["resourceVersion"];
                assert!(version.is_null() || *version == object["metadata"]["resourceVersion"], "conflict");
                merge(object, patch);
            }
            Write::Status { status, .. } => object["status"] = status.clone(),
            _ => {
                assert!(!is_deleted(object), "repeated deletion");
                object["metadata"]["deletionTimestamp"] = self.now.to_string().into();
            }
        }
        touch(object);
    }

    fn create(&mut self, mut object: Value) {
        let (number, metadata) = (self.created.len(), &mut object["metadata"]);
        assert_eq!(metadata["namespace"], "ns");
        if let Some(prefix) = metadata["generateName"].as_str() {
            metadata["name"] = format!("{prefix}x{number}").into();
        }
        merge(metadata, &json!({"uid": format!("uid-{number}"), "creationTimestamp": self.now.to_string()}));
        assert!(self.objects.iter().all(|other| name(other) != name(&object)), "{} exists", name(&object));
        if object["kind"] == "Pod" {
            object["status"]["phase"] = "Pending".into();
        }
        touch(&mut object);
        self.created.push(object.clone());
        self.objects.push(object);
    }

    /// Removes the deleted objects that nothing holds.
    fn collect(&mut self) {
        self.objects.retain(|it| !is_deleted(it) || is_unfinished_pod(it) || !it["metadata"]["finalizers"].is_null());
    }

    /// Removes the parts of the status that the agent does not write to flash.
    fn lose_volatile_status(&mut self) {
        let Some(workload) = self.objects.iter_mut().find(|object| name(object) == "w") else { return };
        let kind = workload["kind"].clone();
        if let Some(status) = workload.get_mut("status").and_then(Value::as_object_mut) {
            status.retain(|field, _| match kind.as_str().unwrap() {
                "Job" => !["active", "ready", "terminating"].contains(&field.as_str()),
                "CronJob" => true,
                _ => ["collisionCount", "currentRevision", "updateRevision"].contains(&field.as_str()),
            });
        }
    }
}

fn touch(object: &mut Value) {
    let version = object["metadata"]["resourceVersion"].as_str().map_or(0, |text| text.parse().unwrap());
    object["metadata"]["resourceVersion"] = (version + 1_u32).to_string().into();
}
