//! Performs the steps that [`plan`] returns for a pod.

use husk_api::replica::{LOCAL_IP, is_replica};
use husk_api::view;
use husk_apiserver::{Object, PODS, StorageError};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::dependencies::Readiness;
use super::handover::{Handling, Succession, exchange};
use super::plan::{Step, new_replica, plan, update_replica};
use super::pods::PodLoop;
use super::references::references;
use super::{admission, namespaces, sources};
use crate::addresses::is_global;
use crate::context::store_error;
use crate::json::{self, Name, collection_path, items, object_path, uid_of, without_managed_fields};
use crate::report::duties::{self, DutyChange};
use crate::report::events;
use crate::report::metered::Transient;
use crate::report::pacing::Pace;
use crate::report::status::{self, Refusal};
use crate::{Error, Patch, WatchEvent, encode, mirror, node};

impl PodLoop {
    /// Brings the node's and the cluster's pod of one name into agreement.
    pub(super) async fn reconcile(&mut self, name: &Name) -> Result<(), Error> {
        let stored = self.context.objects().read(&PODS.key(&name.0, &name.1)).await.map_err(store_error)?;
        let local = stored.as_ref().map(Object::without_managed_fields);
        let (remote, node) = (self.remote.get(name).cloned(), self.context.node.borrow().clone());
        if remote.is_none() {
            self.pacers.remove(name);
        }
        let steps = plan(remote.as_ref(), local.as_ref(), node.as_deref().map(uid_of));
        let (remote, local) = (remote.unwrap_or_default(), local.unwrap_or_default());
        if self.hand_over(name, &remote, &local).await? == Handling::Done {
            return Ok(());
        }

        if is_replica(&local) && !json::is_terminating(&local) {
            // A local client may have deleted the namespace.
            namespaces::ensure(&self.context.registry, &name.0).await;
        }
        let mut result = Ok(());
        for step in steps {
            match self.perform(step, name, &remote, &local).await {
                // The final status must arrive before the pod is deleted.
                Err(error) if error.is_transient() => return Err(error),
                // A status that the server rejects must not keep a deleted pod forever.
                outcome => result = result.and(outcome),
            }
        }
        if mirror::is_static(view::meta(&local)) && node.is_some() {
            // The scheduler sees a static pod only through its mirror, which the cluster may refuse.
            let is_mirrored = mirror::is_mirror(&remote) || self.remote.get(name).is_some_and(mirror::is_mirror);
            self.withhold(name, stored.as_ref().filter(|_| !is_mirrored));
        } else if local.is_null()
            && let Some(pod) =
                self.remote.get_mut(name).filter(|pod| json::has_finished(pod) && !mirror::is_mirror(pod))
        {
            // The cluster may keep thousands of finished pods.
            *pod = json!({"metadata": pod["metadata"], "status": {"phase": pod["status"]["phase"]}});
        }
        result
    }

    pub(super) async fn perform(
        &mut self,
        step: Step,
        name: &Name,
        remote: &Value,
        local: &Value,
    ) -> Result<(), Error> {
        let (context, key) = (self.context.clone(), PODS.key(&name.0, &name.1));
        let is_same = |pod: &Value| is_replica(pod) && uid_of(pod) == uid_of(local);
        match step {
            Step::Start => self.start(name, remote).await,
            Step::Update => {
                admission::decode(remote).map_err(|refusal| Error::Invalid(refusal.message))?;
                let mut update = |pod: &mut Value| is_same(pod) && update_replica(pod, remote);
                context.objects().modify(&key, &mut update).await.map(drop).map_err(store_error)
            }
            Step::Stop(seconds) => {
                let mut mark = |pod: &mut Value| is_same(pod) && mark_deleted(pod, seconds);
                context.objects().modify(&key, &mut mark).await.map(drop).map_err(store_error)
            }
            Step::Remove => {
                self.needs_pruning = true;
                context.objects().remove(&key, uid_of(local)).await.map_err(store_error)
            }
            Step::Report(status) => self.report(name, remote, &status).await.map(drop),
            Step::Refuse(refusal) => self.refuse(name, remote, &refusal).await,
            Step::Delete => self.delete(name, remote).await,
            Step::CreateMirror => {
                let Some(node) = context.node.borrow().clone() else { return Ok(()) };
                let object = mirror::mirror_of(local, &context.config.node_name, uid_of(&node));
                let created = context.client.create(&collection_path("pods", &name.0), &object).await?;
                self.observe_remote(WatchEvent::Applied(without_managed_fields(created)));
                Ok(())
            }
        }
    }

    async fn start(&mut self, name: &Name, remote: &Value) -> Result<(), Error> {
        let context = self.context.clone();
        let pod = match admission::decode(remote) {
            Ok(pod) => pod,
            Err(refusal) => return self.refuse(name, remote, &refusal).await,
        };
        if let Some(refusal) = sources::refusal(context.objects(), remote).await.map_err(store_error)? {
            return self.refuse(name, remote, &refusal).await;
        }

        let node = context.node.borrow().clone();
        let readiness = self.dependencies.readiness(&references(remote));
        let has_network = context.namespaces_with_services.borrow().contains(&name.0) && *context.has_policies.borrow();
        let Some(node) = node.filter(|_| has_network && readiness == Readiness::Ready) else {
            self.waiting.insert(name.clone());
            let Readiness::Failed(message) = readiness else { return Ok(()) };
            return self.refuse(name, remote, &Refusal::pending("FailedMount", message)).await;
        };
        let succession = self.succeed(name, remote).await?;
        if matches!(succession, Succession::Waiting) || !self.is_latest(name, remote).await? {
            return Ok(());
        }
        // A pod that was admitted before the node lost its state is not judged again.
        let node_name = &context.config.node_name;
        let is_new = view::Pod::new(remote).status().start_time().is_none();
        if is_new && admission::check_node(&pod, node_name, &node).is_err() {
            // The watch of the Node may lag behind the change that made the scheduler choose it.
            let node = context.client.get(&node::path(node_name)).await?;
            if let Err(refusal) = admission::check_node(&pod, node_name, &node) {
                return self.refuse(name, remote, &refusal).await;
            }
        }
        namespaces::ensure(&context.registry, &name.0).await;
        if let Succession::Ready(held) = succession {
            return exchange::begin(&context, &held, new_replica(remote)).await;
        }
        match context.objects().insert(&PODS.key(&name.0, &name.1), new_replica(remote)).await {
            // After a conflict, the change that caused it queues the name again.
            Ok(_) | Err(StorageError::Conflict) => Ok(()),
            Err(error) => Err(store_error(error)),
        }
    }

    /// Returns whether the cluster still has this version of the pod, and otherwise observes the change. The known
    /// version may predate an outage, and a pod that was deleted since then must not start.
    async fn is_latest(&mut self, name: &Name, remote: &Value) -> Result<bool, Error> {
        if self.context.config.is_metered() {
            match self.context.client.metadata_only().get(&object_path("pods", name)).await {
                Ok(latest) if identity(&latest) == identity(remote) => return Ok(true),
                Err(error) if error.is_transient() => return Err(error),
                _ => {}
            }
        }

        // Unlike a get, a list distinguishes a deleted pod from one that the Node authorizer has not seen yet.
        let selector = format!("spec.nodeName={},metadata.name={}", self.context.config.node_name, name.1);
        let path = format!("{}?fieldSelector={}", collection_path("pods", &name.0), encode(&selector));
        let list = self.context.client.get(&path).await?;
        let event = match items(&list["items"]).iter().find(|pod| uid_of(pod) == uid_of(remote)) {
            Some(latest) if view::meta(latest).resource_version() == view::meta(remote).resource_version() => {
                return Ok(true);
            }
            Some(latest) => {
                let mut latest = without_managed_fields(latest.clone());
                (latest["apiVersion"], latest["kind"]) = ("v1".into(), "Pod".into());
                // A server that was restored from a backup has older versions, which must replace the known one.
                self.remote.remove(name);
                WatchEvent::Applied(latest)
            }
            None => WatchEvent::Deleted(remote.clone()),
        };
        self.observe_remote(event);
        Ok(false)
    }

    /// Patches the status of the cluster's pod if it differs. Returns whether it did.
    pub(super) async fn report(&mut self, name: &Name, remote: &Value, status: &Value) -> Result<bool, Error> {
        let desired = status::for_cluster(status, remote, self.context.config.is_relayed);
        let Some(patch) = status::patch(&desired, &remote["status"]) else { return Ok(false) };
        let change = DutyChange::from_patch(&patch, view::Pod::new(remote).status());
        let request = json!({"metadata": {"uid": uid_of(remote)}, "status": patch});

        let now = Instant::now();
        let pacer = self.pacers.get_or_insert_with(name.clone(), Default::default);
        let transient = Transient::from_status(&desired, remote).filter(|_| self.context.config.is_metered());
        let due = transient.map(|state| pacer.deferral.due(state, now)).filter(|due| *due > now);
        let due = due.max(pacer.duties.and_then(|allowance| change.wait_until(&allowance, now)));
        match due.map_or_else(|| pacer.check(&request, now), Pace::Wait) {
            Pace::Send => {}
            Pace::Skip => return Ok(false),
            Pace::Wait(time) => {
                self.queue.add_at(name.clone(), time);
                return Ok(false);
            }
        }
        let path = format!("{}/status", object_path("pods", name));
        let body = with_local_address(request.clone(), status, remote);
        let patched = match self.context.client.compact().patch(&path, Patch::Strategic, &body).await {
            Err(error) if error.is_not_found() => return Ok(false),
            patched => without_managed_fields(patched?),
        };
        let residue = status::patch(&desired, &patched["status"]);
        let residue = residue.map(|patch| json!({"metadata": {"uid": uid_of(remote)}, "status": patch}));
        let pacer = self.pacers.get_or_insert_with(name.clone(), Default::default);
        pacer.sent(&request, residue.as_ref(), Instant::now());
        if change != DutyChange::Other {
            pacer.duties.get_or_insert(duties::allowance(&self.context.config)).spend(now);
        }
        self.observe_remote(WatchEvent::Applied(patched));
        Ok(true)
    }

    pub(super) async fn refuse(&mut self, name: &Name, remote: &Value, refusal: &Refusal) -> Result<(), Error> {
        if self.report(name, remote, &refusal.status(&remote["status"])).await? {
            let Refusal { reason, message, .. } = refusal;
            tracing::warn!(namespace = name.0, pod = name.1, reason, "a pod of the cluster does not run: {message}");
            self.context.events.push(events::warning(remote, &self.context.config.node_name, reason, message).into());
        }
        Ok(())
    }

    /// Returns whether a pod's name ends with its deletion, and a successor takes the watch past the muted events.
    fn is_worth_muting(&self, remote: &Value) -> bool {
        let meta = view::meta(remote);
        meta.owner_references().any(|owner| owner.kind() == "DaemonSet")
            && meta.finalizers().is_empty()
            && self.remote.keys().filter(|(_, other)| other == meta.name()).count() == 1
    }

    async fn delete(&mut self, name: &Name, remote: &Value) -> Result<(), Error> {
        // The watch delivers the pod once more before its removal, which needs no second request.
        if self.last_deleted.as_deref() != Some(uid_of(remote)) {
            if self.context.config.is_metered() && self.is_worth_muting(remote) {
                self.muter.mute(&name.1).await;
            }

            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(remote)}});
            let deleted = match self.context.client.metadata_only().delete(&object_path("pods", name), &options).await {
                Err(error) if error.is_not_found() || error.is_conflict() => Value::Null,
                deleted => without_managed_fields(deleted?),
            };

            if !view::meta(&deleted).finalizers().is_empty() {
                let mut kept = self.remote.get(name).unwrap_or(remote).clone();
                kept["metadata"] = deleted["metadata"].clone();
                self.observe_remote(WatchEvent::Applied(kept));
                return Ok(());
            }
            self.last_deleted = Some(uid_of(remote).to_owned());
        }

        self.observe_remote(WatchEvent::Deleted(remote.clone()));
        Ok(())
    }
}

/// Returns the uid and the resource version of a pod.
fn identity(pod: &Value) -> (&str, &str) {
    (uid_of(pod), view::meta(pod).resource_version())
}

/// Adds the pod's address on the device to a status patch. As `podIP`, it would make kube-proxy send traffic to the
/// loopback interface of other nodes.
fn with_local_address(mut patch: Value, status: &Value, remote: &Value) -> Value {
    let address = view::PodStatus::new(status).pod_ip();
    let is_local = address.parse().is_ok_and(|ip| !is_global(ip));
    if is_local && view::meta(remote).annotations().get(LOCAL_IP) != Some(address) {
        patch["metadata"]["annotations"] = json!({LOCAL_IP: address});
    }
    patch
}

/// Marks a replica as deleted, unless it already has a shorter grace period. Returns whether it has changed.
pub(super) fn mark_deleted(pod: &mut Value, seconds: i64) -> bool {
    let metadata = &mut pod["metadata"];
    if view::ObjectMeta::new(metadata).deletion_grace_period_seconds().is_some_and(|current| current <= seconds) {
        return false;
    }
    let deadline = jiff::Timestamp::now().checked_add(jiff::SignedDuration::from_secs(seconds));
    metadata["deletionTimestamp"] = deadline.map_or_else(|_| json::now(), |deadline| format!("{deadline:.0}")).into();
    metadata["deletionGracePeriodSeconds"] = seconds.into();
    true
}
