//! Runs the rules as the agent does, with an imitation of the source that owns the pod.

use std::collections::BTreeMap;

use husk_api::replica::ANNOTATION;
use husk_api::trial::{Kept, Record, Report, STATIC_HASH, TRIAL};
use husk_api::{health, trial, view};
use husk_release::{DutyReport, WorkReport};
use serde_json::{Value, json};

use super::history::{Code, Delivery, History, Source};
use super::judge::{Shown, Status};
use super::site::{Parts, Site};
use crate::trials::machine::{self, Progress, Sample};
use crate::trials::observation::{Activity, ContainerState, Observation, Run};
use crate::trials::{creation, enforcement, record};

pub(super) struct Agent<'a> {
    history: &'a History,
    record: Record,
    progress: Progress,
    retry_at: Option<u64>,
    /// The pod on the node, and the one that its source asks for.
    pod: Value,
    wanted: Value,
    /// The number of the template of `wanted`.
    template: Option<usize>,
    uids: u64,
    status: Status,
}

impl<'a> Agent<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        Self {
            history,
            record: Record::default(),
            progress: Progress::default(),
            retry_at: None,
            pod: Value::Null,
            wanted: Value::Null,
            template: None,
            uids: 0,
            status: Status::default(),
        }
    }

    /// Loses everything that is not stored.
    pub(super) fn restart(&mut self) {
        self.record = Record::decode(self.record.encode("plant", "gateway")).expect("a record");
        self.progress = Progress::default();
        self.retry_at = None;
    }

    pub(super) fn status(&self) -> &Status {
        &self.status
    }

    pub(super) fn next_wake(&self) -> Option<u64> {
        self.progress.next_wake_ms().into_iter().chain(self.retry_at).min().map(|wake| wake.div_ceil(1000))
    }

    /// Repeats the agent's pass until the pod is the one that the record and the source ask for.
    pub(super) fn run(&mut self, site: &mut Site<'_>) {
        if self.template.replace(site.wanted.template) != Some(site.wanted.template) {
            self.wanted = self.manifest(site.wanted, site.now);
        }

        for _ in 0..8 {
            if let Some(failed) = self.record.displaced().filter(|_| !self.record.rejects(view::meta(&self.pod))) {
                let live = self.objects(&failed.pod, site.wanted);
                machine::reconsider(&mut self.record, &live, false, &mut self.retry_at, site.now * 1000);
            } else {
                self.retry_at = None;
            }

            if !self.replace_pod(site) && !self.observe(site) {
                return;
            }
        }
        panic!("the passes do not end at {} s: {:?}", site.now, self.history);
    }

    /// Returns whether the pod had to be replaced.
    fn replace_pod(&mut self, site: &mut Site<'_>) -> bool {
        let meta = view::meta(&self.pod);
        let wanted = view::meta(&self.wanted);

        let next = match self.history.source {
            Source::Static => {
                let restored = self.record.displaced().filter(|failed| failed.version == trial::version(wanted));
                match restored.map(|failed| failed.restored_uid.as_deref()) {
                    Some(uid) if uid == Some(meta.uid()) => None,
                    Some(_) => record::restored(&self.record),
                    None => (meta.uid() != wanted.uid()).then(|| self.wanted.clone()),
                }
            }
            Source::Controller(_) => {
                let is_outdated = trial::version(meta) != trial::version(wanted);
                (is_outdated || enforcement::must_be_deleted(&self.record, meta)).then(|| {
                    let pod = self.manifest(site.wanted, site.now);
                    creation::in_place_of(&self.record, &pod).unwrap_or(pod)
                })
            }
            Source::Cluster(_) => {
                let is_due = meta.uid() != wanted.uid() && !self.record.rejects(wanted) && site.has_link();
                is_due.then(|| self.wanted.clone()).or_else(|| enforcement::replica_in_place_of(&self.record, meta))
            }
        };
        let Some(next) = next else { return false };

        let pin = Kept::pinned(view::meta(&next));
        let objects = pin.as_ref().map_or_else(|| self.objects(&next, site.wanted), |pin| pin.objects.clone());
        let [map, login] =
            [0, 1].map(|index| objects.values().nth(index).expect("an object").parse().expect("a number"));

        site.replace_pod(Parts { template: number(&next), map, login }, pin.is_some());
        self.pod = next;
        self.status.shown = Shown::Nothing;
        true
    }

    /// Returns whether the record has asked for another pod.
    fn observe(&mut self, site: &Site<'_>) -> bool {
        let seen = observation(site);
        let meta = view::meta(&self.pod);
        let live = Kept::pinned(meta)
            .unwrap_or_else(|| Kept { objects: self.objects(&self.pod, site.wanted), ..Kept::default() });
        let is_mounted =
            |path: &&String| self.history.delivery == Delivery::Certificate || path.starts_with("configmaps/");
        let mounted = Vec::from_iter(live.objects.keys().filter(is_mounted).cloned());

        // A restored pod that the record no longer asks for is not observed.
        let demand = |record: &Record| record.displaced().map(|failed| failed.restored_uid.clone());
        let before = demand(&self.record);
        let is_restored = trial::is_restored(meta);
        let mut report = None;
        if is_restored && before.is_none() {
            self.progress.observe_nothing(&mut self.record, 1, site.now * 1000);
        } else {
            let sample = Sample { pod: &self.pod, seen: &seen, live: &live, mounted: &mounted };
            report = self.progress.observe(&mut self.record, sample, site.now * 1000);
        }
        assert!(self.progress.next_wake_ms().is_none_or(|wake| wake > site.now * 1000), "the loop would spin");

        if let Some(failed) = self.record.failed.as_mut().filter(|failed| failed.restored_uid.is_none()) {
            self.uids += 1;
            failed.restored_uid = Some(format!("restored-{}", self.uids));
            failed.at = timestamp(site.now);
        }

        self.status.shown = match if is_restored { self.record.report() } else { report } {
            None => self.status.shown,
            Some(Report::Committed) => Shown::Committed,
            Some(Report::Reverted(_)) => Shown::Reverted,
            Some(Report::Failed(_)) => Shown::Failed,
            Some(Report::OnTrial | Report::Comparing(_) | Report::Waiting(_)) => Shown::OnTrial,
        };
        self.status.duties = failing_duties(&seen);
        demand(&self.record) != before
    }

    /// Returns the versions of a pod's objects on a node that has these parts.
    fn objects(&self, pod: &Value, parts: Parts) -> BTreeMap<String, String> {
        let own = &self.history.releases[number(pod)];
        let [map, login] = self.names(own.map, own.login);
        let versions =
            if self.history.delivery == Delivery::Hashed { [own.map, own.login] } else { [parts.map, parts.login] };

        let paths = [format!("configmaps/{map}"), format!("secrets/{login}")];
        paths.into_iter().zip(versions.map(|version| version.to_string())).collect()
    }

    fn names(&self, map: usize, login: usize) -> [String; 2] {
        let suffix = |number| if self.history.delivery == Delivery::Hashed { number } else { 0 };
        [format!("map-{}", suffix(map)), format!("login-{}", suffix(login))]
    }

    /// Returns a new pod of a template, as its source creates it.
    fn manifest(&mut self, parts: Parts, now: u64) -> Value {
        let release = &self.history.releases[parts.template];
        let [map, login] = self.names(release.map, release.login);
        let version = parts.template.to_string();
        self.uids += 1;

        let mut pod = json!({
            "metadata": {"uid": self.uids.to_string(), "creationTimestamp": timestamp(now), "annotations": {TRIAL: "true"}},
            "spec": {
                "hostname": version,
                "initContainers": [{"name": "bridge"}],
                "containers": [{"name": "poller", "volumeMounts": [{"name": "map"}]}],
                "volumes": [{"name": "map", "configMap": {"name": map}}, {"name": "tls"}],
            },
        });
        if self.history.delivery == Delivery::Certificate {
            pod["spec"]["volumes"][1]["secret"] = json!({"secretName": login});
        } else {
            pod["spec"]["initContainers"][0]["envFrom"] = json!([{"secretRef": {"name": login}}]);
        }

        let meta = &mut pod["metadata"];
        match self.history.source {
            Source::Static => meta["annotations"][STATIC_HASH] = version.into(),
            Source::Controller("Deployment") | Source::Cluster("Deployment") => {
                meta["labels"]["pod-template-hash"] = version.into();
            }
            _ => meta["labels"]["controller-revision-hash"] = version.into(),
        }
        if let Source::Cluster(_) = self.history.source {
            meta["annotations"][ANNOTATION] = "true".into();
        }
        pod
    }
}

/// Returns the number of a pod's template.
fn number(pod: &Value) -> usize {
    view::Pod::new(pod).spec().hostname().parse().expect("a number")
}

fn timestamp(now: u64) -> String {
    format!("{now:012}")
}

fn observation(site: &Site<'_>) -> Observation {
    let states = site.containers();
    let has_started = states[0].is_running;
    let cannot_start = site.pod.is_some_and(|pod| site.code(pod.parts) == Code::CannotStart);

    let activity = match &states[1] {
        _ if cannot_start => Activity::Blocked,
        _ if !has_started => Activity::Starting,
        poller if !poller.is_running => Activity::Exited,
        poller if poller.is_ready => Activity::Ready,
        _ => Activity::Unready,
    };

    let mut seen = health::Observation { activity, ..health::Observation::default() };
    for (name, state) in ["bridge", "poller"].into_iter().zip(states) {
        seen.restarts += state.restarts;
        seen.max_restarts = seen.max_restarts.max(state.restarts);

        let report = state.report.map(|(working, failing, duties)| {
            let named = duties.into_iter().filter(|_| site.history.has_names);
            let duties = named.map(|(name, symptom)| DutyReport { name, symptom: symptom.map(String::from) }).collect();
            WorkReport { working, failing, cause: String::new(), duties }
        });
        let run = match (state.is_running, state.is_ready) {
            (false, _) => Run::Stopped,
            (true, false) => Run::Unready,
            (true, true) => Run::Ready,
        };
        let uses_tls = name == "bridge" && report.is_some();
        let restarts = state.restarts;
        seen.containers.push(ContainerState { name: name.into(), run, restarts, exit_code: None, report, uses_tls });
    }
    Observation(seen)
}

/// Returns the message of the pod's condition about failing duties.
fn failing_duties(seen: &Observation) -> String {
    let reports = seen.containers.iter().filter_map(|container| Some((&*container.name, container.report.as_ref()?)));
    husk_node::failing_duties(&Vec::from_iter(reports)).unwrap_or_default()
}
