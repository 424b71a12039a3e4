//! From the kubelet to the API: writes statuses and events, and removes the objects of terminated pods.

use futures_util::future::join_all;
use husk_api::static_pod::FILE_ANNOTATION;
use husk_api::{Gate, view};
use husk_apiserver::{EventTimes, Object, StorageError};
use husk_core::event::Event;
use husk_core::io::PodUid;
use husk_node::container::logs::Logs;
use serde_json::Value;

use super::mirrors::Attempt;
use super::placement::{may_change_binding, update_binding};
use super::{KnownPod, PodSync};
use crate::node_events;
use crate::pod_object::{self, State, node_uid, uid_of};
use crate::pod_sync::status_queue::PendingUpdate;

impl PodSync {
    /// Publishes the updates of pods whose records and exit logs are on disk, so that a power cut never reverts what a
    /// client has seen. While the disk rejects records, updates are published anyway. A failed write for one pod is
    /// retried without delaying the others.
    pub(super) async fn write(&mut self) {
        let (records, logs) = (self.records.clone(), self.node.logs().store().cloned());
        let is_saving_log = move |uid: &PodUid| logs.as_ref().is_some_and(|logs| logs.is_saving(uid));
        self.write_if(&move |uid| records.is_refused() || !(records.is_pending(uid) || is_saving_log(uid))).await;
    }

    /// Publishes the node's events, and the updates of pods that satisfy `is_durable` or have waited long enough.
    pub(super) async fn write_if(&mut self, is_durable: &(dyn Fn(&PodUid) -> bool + Sync)) {
        let events = std::mem::take(&mut self.pending.node_events);
        node_events::record(&self.objects, self.node.node_name(), events).await;
        let mut ready = self.pending.take_ready(is_durable);
        let mut write_error = None;
        if ready.len() > 1 && !self.last_write_failed {
            self.write_concurrently(&mut ready).await;
        }
        for (uid, mut update) in ready {
            if write_error.is_some() && update.needs_disk() {
                self.pending.requeue(uid, update);
            } else if let Err(error) = self.write_update(&uid, &mut update).await {
                write_error = Some(error);
                self.pending.requeue(uid, update);
            }
        }
        match &write_error {
            Some(error) if !self.last_write_failed => {
                tracing::warn!(%error, "cannot remove terminated pods yet; retrying")
            }
            None if self.last_write_failed && self.pending.is_empty() => {
                tracing::info!("terminated pods can be removed again")
            }
            Some(_) | None => {}
        }
        self.last_write_failed = write_error.is_some() || self.last_write_failed && !self.pending.is_empty();
    }

    /// Writes the statuses and removals of pods from the API at the same time, so that they share transactions. What
    /// fails stays in `ready`. So do the updates of static pods, whose order matters because their mirrors share names.
    async fn write_concurrently(&mut self, ready: &mut [(PodUid, PendingUpdate)]) {
        let this = &*self;
        let writes = ready.iter_mut().map(|(uid, update)| async move {
            let known = this.known.get(uid).filter(|known| !known.is_static && !update.replaces_predecessor)?;
            let mut written = None;
            if let Some(state) = &update.state {
                written = this.write_object_status(uid, known, state).await.ok()?;
                update.state = None;
            }
            while let Some(event) = update.events.first()
                && this.write_event(event).await.is_ok()
            {
                update.events.remove(0);
            }
            if update.is_gone && update.events.is_empty() {
                update.is_gone = this.remove_object(uid).await.is_err();
            }
            Some((uid.clone(), written?))
        });
        for (uid, object) in join_all(writes).await.into_iter().flatten() {
            self.status_written(&uid, &object).await;
        }
    }

    /// Writes a pod's pending updates, clearing each one that succeeds.
    async fn write_update(&mut self, uid: &PodUid, update: &mut PendingUpdate) -> Result<(), StorageError> {
        if update.replaces_predecessor {
            self.remove_object(uid).await?;
            self.known.remove(uid);
            update.replaces_predecessor = false;
        }
        if std::mem::take(&mut update.needs_mirror) {
            self.make_mirror(uid, Attempt::Retry).await?;
        }
        if let Some(state) = update.state.take() {
            self.write_status(uid, &state).await?;
        }
        if let Some(file) = &update.file {
            self.write_file_annotation(uid, file).await?;
            update.file = None;
        }
        // Write the events first, because the pod may be removed next.
        for event in std::mem::take(&mut update.events) {
            self.write_event(&event).await?;
        }
        if update.is_gone {
            self.remove_object(uid).await?;
            update.is_gone = false;
        }
        if update.is_forgotten {
            self.handle_forgotten(uid).await?;
        }
        Ok(())
    }

    /// Handles a pod that the node has forgotten and whose object may remain. The record is removed last, because it
    /// holds the pod's outcome.
    async fn handle_forgotten(&mut self, uid: &PodUid) -> Result<(), StorageError> {
        if let Some(known) = self.known.get_mut(uid).filter(|known| !known.is_static)
            && self.objects.read(&known.key).await?.is_some_and(|object| node_uid(&object) == *uid)
        {
            known.is_forgotten = true;
            return Ok(());
        }
        self.known.remove(uid);
        self.records.forget(uid);
        Ok(())
    }

    /// Writes a status to the pod's object. For a static pod without an object, creates its mirror pod first.
    async fn write_status(&mut self, uid: &PodUid, state: &State) -> Result<(), StorageError> {
        if !self.known.contains_key(uid) && !self.make_mirror(uid, Attempt::First).await? {
            return Ok(());
        }
        let Some(known) = self.known.get_mut(uid) else { return Ok(()) };
        known.is_stopping |= state.deletion.is_some();

        let known = &self.known[uid];
        if let Some(object) = self.write_object_status(uid, known, state).await? {
            self.status_written(uid, &object).await;
        }
        Ok(())
    }

    /// Writes a status to the pod's object and returns the object, if it exists.
    async fn write_object_status(
        &self,
        uid: &PodUid,
        known: &KnownPod,
        state: &State,
    ) -> Result<Option<Object>, StorageError> {
        let wall = self.wall.now();
        let addresses = self.addresses();

        let mut needs_body = false;
        let mut encode = |pod: &Object| {
            if node_uid(pod) != *uid {
                return None;
            }

            let status = pod_object::encode_status(
                pod.meta(),
                pod.pod_spec(),
                pod.pod_status(),
                state,
                &wall,
                addresses.internal(),
                self.instances(uid),
            )?;
            needs_body = pod_object::is_deletion_outdated(pod.meta(), state, known.is_static)
                || may_change_binding(pod.pod_spec(), view::Encoded::new(&status).view());
            (!needs_body).then_some(status)
        };
        let written = self.objects.update_status(&known.key, &mut encode).await?;

        if needs_body {
            return Box::pin(self.write_with_body(uid, known, state)).await;
        }
        Ok(written.filter(|pod| node_uid(pod) == *uid))
    }

    /// Writes a status in one revision with the deletion or the change of the binding that follows from it.
    async fn write_with_body(
        &self,
        uid: &PodUid,
        known: &KnownPod,
        state: &State,
    ) -> Result<Option<Object>, StorageError> {
        let wall = self.wall.now();
        let addresses = self.addresses();
        let apply = |object: &mut Value| {
            pod_object::apply_state(object, state, known.is_static, &wall, addresses.internal(), self.instances(uid))
        };

        let mut changes_binding = false;
        let mut with_binding = |object: &mut Value| {
            let is_same_pod = uid_of(object) == *uid;
            let has_changed = is_same_pod && apply(object);
            changes_binding = is_same_pod && update_binding(object, self.node.node_name());
            has_changed || changes_binding
        };
        let mut written = self.objects.modify(&known.key, &mut with_binding).await;
        if written.is_err() && changes_binding {
            // The status alone needs no disk. The binding is tried again with the next one.
            written = self.objects.modify(&known.key, &mut |object| uid_of(object) == *uid && apply(object)).await;
        }

        let Some(pod) = written?.filter(|object| node_uid(object) == *uid) else { return Ok(None) };
        Ok(Some(self.unbind_workload_pod(&known.key, pod).await))
    }

    /// Returns the instances whose stop signals a pod's status shows, unless that feature gate is off.
    pub(super) fn instances<'a>(&'a self, uid: &'a PodUid) -> Option<(&'a Logs, &'a PodUid)> {
        self.gates.has(Gate::ContainerStopSignals).then(|| (self.node.logs(), uid))
    }

    async fn status_written(&mut self, uid: &PodUid, object: &Object) {
        if let Some(known) = self.known.get_mut(uid) {
            known.status_revision = object.revision();
        }
        if let Err(error) = self.record_placement(object).await {
            tracing::warn!(pod = %uid, %error, "cannot record a pod's placement until its next status");
        }
    }

    /// Records the manifest's file name in the mirror pod. After a restart, this identifies the pod of a file that
    /// cannot be read.
    async fn write_file_annotation(&self, uid: &PodUid, file: &str) -> Result<(), StorageError> {
        let Some(known) = self.known.get(uid).filter(|known| known.is_static) else { return Ok(()) };
        let set_annotation = |object: &mut Value| {
            let annotation = &mut object["metadata"]["annotations"][FILE_ANNOTATION];
            let is_new = *annotation != file;
            *annotation = file.into();
            is_new
        };
        self.objects.modify(&known.key, &mut |object| uid_of(object) == *uid && set_annotation(object)).await.map(drop)
    }

    async fn write_event(&self, event: &Event) -> Result<(), StorageError> {
        let Some(known) = self.known.get(&event.pod) else { return Ok(()) };
        let wall = self.wall.now();
        let times = EventTimes { first: wall.timestamp(event.first_seen), last: wall.timestamp(event.last_seen) };
        self.objects.record_pod_event(&known.key, event, times, self.node.node_name()).await
    }

    /// Removes the object of a pod that the node has terminated.
    async fn remove_object(&self, uid: &PodUid) -> Result<(), StorageError> {
        let Some(known) = self.known.get(uid) else { return Ok(()) };
        if known.is_static {
            return self.remove_mirror(&known.key, uid).await;
        }

        if self.objects.read(&known.key).await?.is_some_and(|pod| !matches!(pod.phase(), "Succeeded" | "Failed")) {
            self.objects.modify(&known.key, &mut |pod| uid_of(pod) == *uid && pod_object::fail_if_kept(pod)).await?;
        }
        self.objects.end(&known.key, &uid.0).await
    }
}
