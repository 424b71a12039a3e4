//! Shows the pods of a board's bundle in its API. They can be read and deleted, like static pods.

use anyhow::Result;
use husk_api::json::is_terminating;
use husk_api::node_marks;
use husk_api::node_marks::BOARD_BUNDLE;
use husk_apiserver::{PODS, Shared, StorageError};
use husk_mcu_wire::manifest;
use husk_mcu_wire::message::{PodAdmissionState, Request, Running, Subject};
use husk_mcu_wire::node::FIRST_PLACE;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::session::{Session, grace_period, key};
use crate::messages::{self, meta};

/// Returns whether an object stands for a pod of a bundle. A client can copy the annotation, but not choose a uid.
pub(super) fn is_of_bundle(pod: &Value) -> bool {
    pod["metadata"]["annotations"][BOARD_BUNDLE].is_string() && meta(pod, "uid").matches('-').count() == 1
}

impl Session<'_> {
    pub(super) async fn mirror_bundle(&mut self) -> Result<()> {
        let mut objects = self.node.objects.list(&PODS.scope(None)).await?.items;
        objects.retain(|pod| is_of_bundle(pod));
        let bundle = self.summary.bundle.clone();
        let all = bundle.iter().flat_map(|bundle| {
            let states =
                (0..FIRST_PLACE).zip(bundle.pods.clone()).filter(|(_, state)| *state != PodAdmissionState::Gone);
            states.map(move |(number, state)| (bundle, number, manifest::uid(bundle.generation, number.into()), state))
        });
        let all: Vec<_> = all.collect();

        for pod in objects.iter().filter(|pod| all.iter().all(|(_, _, uid, _)| uid != meta(pod, "uid"))) {
            self.node.handle.live().pods.retain(|_, known| meta(known, "uid") != meta(pod, "uid"));
            self.finish(pod).await?;
        }
        for (bundle, number, uid, state) in all {
            let stored = objects.iter().find(|pod| meta(pod, "uid") == uid).cloned();
            self.mirror_pod(bundle, (number, &uid), state, stored).await?;
        }
        Ok(())
    }

    async fn mirror_pod(
        &mut self,
        bundle: &Running,
        (number, uid): (u8, &str),
        state: PodAdmissionState,
        stored: Option<Shared>,
    ) -> Result<()> {
        let was_shown = self.node.handle.live().pods.get(&number).is_some_and(|known| meta(known, "uid") == uid);
        let is_deleted = stored.as_ref().map_or(was_shown, |pod| is_terminating(pod));
        let grace_seconds = stored.as_ref().and_then(|pod| grace_period(pod));
        if is_deleted && self.graces.get(uid) != Some(&grace_seconds) {
            self.line.send(Request::Delete { generation: bundle.generation, pod: number, grace_seconds }).await?;
            self.graces.insert(uid.to_owned(), grace_seconds);
        }

        let pod = match stored {
            None if !is_deleted => self.create_object(&bundle.name, number, uid).await?,
            stored => stored,
        };
        let Some(pod) = pod else { return Ok(()) };
        self.node.handle.live().pods.insert(number, pod.clone());

        match state {
            PodAdmissionState::Admitted(revision) => self.publish_record(&pod, (number, uid), revision).await.map(drop),
            PodAdmissionState::Rejected(rejection) => {
                let (reason, message) = messages::rejection(self.board, rejection);
                self.set_status(&pod, json!({"phase": "Failed", "reason": reason, "message": message})).await.map(drop)
            }
            PodAdmissionState::Gone => Ok(()),
        }
    }

    /// Creates the object of a pod, unless a client has taken its name.
    async fn create_object(&mut self, bundle: &str, number: u8, uid: &str) -> Result<Option<Shared>> {
        let text = self.line.read(Subject::Object(number)).await?;
        let mut pod =
            serde_json::to_value(husk_api::from_json::<husk_api::k8s::Pod>(&serde_json::from_slice(&text)?)?)?;

        // Only the gateway decides which pods belong to its cluster.
        node_marks::reset(&mut pod, &Value::Null);
        pod["metadata"]["annotations"][BOARD_BUNDLE] = bundle.into();
        pod["metadata"]["uid"] = uid.into();
        pod["metadata"]["creationTimestamp"] = Timestamp::from_second(Timestamp::now().as_second())?.to_string().into();
        pod["spec"]["nodeName"] = self.node.name.as_str().into();

        match self.node.objects.create(&key(&pod), pod).await {
            Err(StorageError::Conflict) => Ok(None),
            created => Ok(Some(created?)),
        }
    }
}
