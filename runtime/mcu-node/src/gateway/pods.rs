//! Keeps the pods in a board's places equal to those in its API.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use husk_api::json::{has_finished, is_terminating, items};
use husk_api::placeholder::is_placeholder;
use husk_apiserver::{Involved, Key, NODES, PODS, Scope, Shared};
use husk_core::event::EventKind;
use husk_mcu_wire::admission::Resource;
use husk_mcu_wire::bundle::BundleError;
use husk_mcu_wire::message::{self, Subject};
use husk_mcu_wire::node::{self, Change, FIRST_PLACE, Problem, Refusal, Request, Resident, Response, State};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::bundle_pods::is_of_bundle;
use super::document::{CREATING, Obstacle, label};
use super::session::{Session, grace_period, key};
use super::{BoardNode, status};
use crate::messages::{self, meta};

/// The resource of the final statuses. The store keeps no status of a pod, and a finished one must not run again after it
/// has given up its place. The API does not serve it.
const OUTCOMES: &str = "outcomes.boards.husk.dev";

/// The state of one pass.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) residents: Vec<Resident>,
    /// Whether a pod waits for what finished pods or a reset could free.
    pub(super) needs_room: bool,
    /// A pod whose next version fits only into its own places.
    pub(super) displaced: Option<Resident>,
    /// Whether a pod still needs the current upload.
    pub(super) is_uploading: bool,
    /// The labels of the pods that need a bundle.
    unplaced: Vec<String>,
}

/// Returns the uid under which the board knows a pod.
fn id_of(resident: &Resident) -> String {
    format!("p{}", resident.serial)
}

/// Returns the uid of a resident's object, unless its place is damaged.
fn uid_of<'a>(labels: &'a BTreeMap<u32, String>, resident: &Resident) -> Option<&'a str> {
    Some(labels.get(&resident.serial)?.split_once(' ')?.0)
}

pub(super) fn is_wanted(resident: &Resident) -> bool {
    !matches!(resident.state, State::Leaving(_) | State::Unusable)
}

impl Session<'_> {
    /// Reads the places, and the labels of those that are new.
    pub(super) async fn residents(&mut self) -> Result<Vec<Resident>> {
        if self.hello.is_none() {
            return Ok(Vec::new());
        }
        let Response::Pods(residents) = self.line.ask(Request::Pods).await? else { bail!(Refusal::NotUnderstood) };

        for resident in &residents {
            if usize::from(resident.place) >= node::places(self.board) {
                bail!(Refusal::NotUnderstood);
            }
            if *resident != Resident::continuation(resident.place) && !self.labels.contains_key(&resident.serial) {
                let text = match self.line.read(Subject::Object(FIRST_PLACE + resident.place)).await {
                    // The place is damaged or has just been freed. Its pod is removed, and written again.
                    Err(error) if error.downcast_ref() == Some(&message::Refusal::NotFound) => Vec::new(),
                    text => text?,
                };
                self.labels.insert(resident.serial, String::from_utf8_lossy(&text).into_owned());
            }
        }

        let gone: Vec<_> =
            self.labels.extract_if(.., |serial, _| residents.iter().all(|it| it.serial != *serial)).collect();
        gone.iter().for_each(|(serial, _)| self.forget(&format!("p{serial}")));
        Ok(residents)
    }

    fn is_of(&self, resident: &Resident, pod: &Value) -> bool {
        resident.state != State::Unusable && uid_of(&self.labels, resident) == Some(meta(pod, "uid"))
    }

    pub(super) async fn reconcile(&mut self, residents: Vec<Resident>) -> Result<()> {
        let mut pods = self.node.objects.list(&PODS.scope(None)).await?.items;
        pods.retain(|pod| !is_of_bundle(pod));
        pods.sort_by(|one, other| meta(one, "creationTimestamp").cmp(meta(other, "creationTimestamp")));
        self.publish_numbers(&residents, &pods);
        self.remove_deleted(&residents, &pods).await?;

        let mut pass = Pass { residents, ..Pass::default() };
        let outcomes = self.node.objects.list(&Scope { resource: OUTCOMES.into(), namespace: None }).await?.items;
        for pod in &mut pods {
            let outcome = outcomes.iter().find(|outcome| meta(outcome, "uid") == meta(pod, "uid"));
            *pod = match outcome {
                Some(outcome) => self.set_status(pod, outcome["final"].clone()).await?,
                None => self.observe(pod, &mut pass).await?,
            };
            if has_finished(pod) && outcome.is_none() && !is_terminating(pod) {
                let record =
                    json!({"metadata": {"name": meta(pod, "uid"), "uid": meta(pod, "uid")}, "final": pod["status"]});
                self.node.objects.create(&Key::new(OUTCOMES, "", meta(pod, "uid")), record).await?;
            }
            self.act(pod, &mut pass).await?;
        }

        for uid in outcomes.iter().map(|outcome| meta(outcome, "uid")) {
            if pods.iter().all(|pod| meta(pod, "uid") != uid) {
                self.node.objects.remove(&Key::new(OUTCOMES, "", uid), uid).await?;
            }
        }
        self.exits.retain(|uid, _| pods.iter().any(|pod| meta(pod, "uid") == uid));
        self.node.documents.retain(&pass.unplaced);
        if !pass.is_uploading {
            self.node.handle.live().upload = None;
        }
        if pass.needs_room { self.make_room(&pass, &pods).await } else { Ok(()) }
    }

    /// Removes the pods whose objects were deleted by force.
    async fn remove_deleted(&mut self, residents: &[Resident], pods: &[Shared]) -> Result<()> {
        let in_api: Vec<&str> = pods.iter().map(|pod| meta(pod, "uid")).collect();
        let on_board: Vec<&str> =
            residents.iter().filter(|it| is_wanted(it)).filter_map(|it| uid_of(&self.labels, it)).collect();
        let BoardNode { ownership, objects, name, .. } = &mut *self.node;
        ownership.update(objects, name, &in_api, &on_board).await?;

        for resident in residents {
            let uid = uid_of(&self.labels, resident);
            if is_wanted(resident) && uid.is_none_or(|uid| self.node.ownership.owns(uid) && !in_api.contains(&uid)) {
                self.remove(resident, None).await?;
            }
        }
        Ok(())
    }

    /// Tells the logs and the sockets which object each number stands for. A pod whose object is gone keeps its last one.
    fn publish_numbers(&self, residents: &[Resident], pods: &[Shared]) {
        let mut live = self.node.handle.live();
        live.pods.retain(|number, known| {
            *number < FIRST_PLACE
                || residents.iter().any(|it| FIRST_PLACE + it.place == *number && self.is_of(it, known))
        });
        for resident in residents {
            let pod = pods.iter().find(|pod| self.is_of(resident, pod));
            live.pods.extend(pod.map(|pod| (FIRST_PLACE + resident.place, pod.clone())));
        }
    }

    /// Publishes the status that the board has for a pod, and returns its object.
    async fn observe(&mut self, pod: &Shared, pass: &mut Pass) -> Result<Shared> {
        let own = pass.residents.iter().filter(|resident| self.is_of(resident, pod));
        let Some(resident) = own.max_by_key(|resident| resident.serial).copied() else {
            let runs_once = pod["spec"]["restartPolicy"] == "Never" && pod["status"]["phase"] == "Running";
            return match runs_once && !is_terminating(pod) {
                true => self.set_status(pod, status::ended(pod, &Default::default(), Timestamp::now())).await,
                false => Ok(pod.clone()),
            };
        };

        let obstacle = match resident.state {
            State::Admitted(revision) | State::Leaving(revision) => {
                let place = (FIRST_PLACE + resident.place, &*id_of(&resident));
                return self.publish_record(pod, place, revision.into()).await;
            }
            State::Waiting | State::Unusable => return Ok(pod.clone()),
            State::Rejected(problem) => {
                pass.needs_room |= matches!(problem, Problem::Resource(_) | Problem::Engine);
                self.describe(problem)
            }
        };
        self.wait(pod, &obstacle).await
    }

    fn describe(&self, problem: Problem) -> Obstacle {
        match problem {
            Problem::Resource(rejection) => {
                let (reason, mut message) = messages::rejection(self.board, rejection);
                if rejection.resource == Resource::Memory && rejection.used + rejection.requested <= rejection.capacity
                {
                    message += "; the free memory is not in one piece, which a reset of the board corrects";
                }
                Obstacle { reason, message }
            }
            Problem::Bundle(error) => Obstacle::new("CodeRefused", Refusal::Bundle(error).to_string()),
            Problem::Spec => {
                Obstacle::new("UnsupportedPod", "the spec needs too much of the board's heap: simplify it")
            }
            Problem::Engine => Obstacle::new(
                "CreateContainerError",
                "the board cannot load the code: sign it with the husk version of its firmware",
            ),
        }
    }

    /// Shows why a pod does not run, and records an event if that is new.
    async fn wait(&self, pod: &Shared, obstacle: &Obstacle) -> Result<Shared> {
        if pod["status"]["message"] != obstacle.message && obstacle.reason != CREATING {
            self.record(pod, obstacle).await?;
        }
        self.set_status(pod, status::waiting(pod, obstacle, Timestamp::now())).await
    }

    async fn record(&self, pod: &Value, obstacle: &Obstacle) -> Result<()> {
        let (kind, reason, message) = match obstacle.reason.as_str() {
            CREATING => (EventKind::Normal, "Updating", obstacle.message.clone()),
            reason => (EventKind::Warning, "Failed", format!("{reason}: {}", obstacle.message)),
        };
        let BoardNode { objects, name, .. } = &*self.node;
        Ok(objects.record_occurrence(Involved::Pod(pod), name, kind, reason, &message).await?)
    }

    /// Removes, adds or replaces a pod.
    async fn act(&mut self, pod: &Shared, pass: &mut Pass) -> Result<()> {
        let own: Vec<Resident> = pass.residents.iter().filter(|resident| self.is_of(resident, pod)).copied().collect();
        if is_terminating(pod) {
            for resident in &own {
                self.remove(resident, grace_period(pod)).await?;
            }
            return if own.is_empty() { self.finish(pod).await } else { Ok(()) };
        }

        let current = own.into_iter().rfind(is_wanted);
        // After a downgrade of the firmware, native code must be replaced with bytecode.
        let usable = current.filter(|it| it.state != State::Rejected(Problem::Bundle(BundleError::OtherBoard)));
        let is_current = usable.is_some_and(|resident| self.labels.get(&resident.serial) == Some(&label(pod)));
        // The placeholder of an unreadable object has no spec, and must not replace the running pod.
        if has_finished(pod) || is_current || is_placeholder(pod) {
            return Ok(());
        }
        let Some(pod) = self.bind(pod).await? else { return Ok(()) };

        pass.unplaced.push(label(&pod));
        let prepared = match &self.refusal {
            Some(cause) => Some(Err(Obstacle::new("UnsupportedBoard", cause.clone()))),
            None => self.node.documents.get(self.target, &self.node.remote, &pod),
        };
        let obstacle = match prepared {
            Some(Ok(document)) => self.put(&pod, document.bundle, current, pass).await?,
            Some(Err(obstacle)) => Some(obstacle),
            None => Some(Obstacle::new(CREATING, "the gateway is fetching the pod's images")),
        };

        match (obstacle, current.map(|resident| resident.state)) {
            (None, _) => Ok(()),
            // The previous version keeps running, and keeps its status.
            (Some(obstacle), Some(State::Admitted(_))) => {
                let is_new = self.warned.insert(label(&pod), obstacle.clone()).as_ref() != Some(&obstacle);
                if is_new { self.record(&pod, &obstacle).await } else { Ok(()) }
            }
            (Some(_), Some(_)) => Ok(()),
            (Some(obstacle), None) => self.wait(&pod, &obstacle).await.map(drop),
        }
    }

    /// Assigns a pod to this node, which is the only one of its API. Returns it, unless it must wait.
    async fn bind(&self, pod: &Shared) -> Result<Option<Shared>> {
        if pod["spec"]["nodeName"].as_str().is_some_and(|name| !name.is_empty()) {
            return Ok(Some(pod.clone()));
        }
        if !items(&pod["spec"]["schedulingGates"]).is_empty() {
            return Ok(None);
        }

        let name = &self.node.name;
        let node = self.node.objects.get(&NODES.key("", name)).await?.unwrap_or_default();
        let labels = serde_json::from_value(node["metadata"]["labels"].clone()).unwrap_or_default();
        let spec = husk_api::from_json(&pod["spec"]).unwrap_or_default();
        if !husk_api::node_demand(&spec).matches(name, &labels).unwrap_or(false) {
            let message = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.";
            return self.wait(pod, &Obstacle::new("Unschedulable", message)).await.map(|_| None);
        }

        let assign = |stored: &mut Value| {
            stored["spec"]["nodeName"] = name.as_str().into();
            meta(stored, "uid") == meta(pod, "uid")
        };
        Ok(self.node.objects.update(&key(pod), assign).await?.filter(|stored| meta(stored, "uid") == meta(pod, "uid")))
    }

    /// Orders the termination of a pod, unless the board already has that order.
    async fn remove(&mut self, resident: &Resident, grace_seconds: Option<u32>) -> Result<()> {
        let id = id_of(resident);
        if self.refusal.is_some() || self.graces.get(&id) == Some(&grace_seconds) {
            return Ok(());
        }

        match self.node.handle.order(Change::Remove { pod: resident.serial, grace_seconds }).await {
            Ok(_) => drop(self.graces.insert(id, grace_seconds)),
            Err(error) if error.is::<Refusal>() => tracing::debug!(%error, "cannot remove a pod from a board yet"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Removes the finished pods, which lose their logs. Without any, resets a board that holds leaked code, or else
    /// removes a pod that is in the way of its own next version.
    async fn make_room(&mut self, pass: &Pass, pods: &[Shared]) -> Result<()> {
        let residents = &pass.residents;
        let is_finished = |resident: &&Resident| pods.iter().any(|pod| has_finished(pod) && self.is_of(resident, pod));
        let finished: Vec<_> = residents.iter().filter(is_finished).collect();
        for resident in &finished {
            self.remove(resident, None).await?;
        }

        if finished.is_empty() && residents.iter().any(|resident| resident.state == State::Unusable) {
            tracing::warn!(node = self.node.name, "resetting a board, to free what a fault of a removed pod has left");
            self.line.send(message::Request::Reset).await?;
        }

        // A pod that leaves or is being replaced may free enough.
        let stays = |it: &Resident| {
            matches!(it.state, State::Admitted(_) | State::Rejected(_)) || *it == Resident::continuation(it.place)
        };
        let is_settled = finished.is_empty() && !pass.is_uploading && residents.iter().all(stays);
        match pass.displaced {
            Some(old) if is_settled => self.remove(&old, None).await,
            _ => Ok(()),
        }
    }
}
