//! Mirror pods: the API objects that show static pods (META-12).

use husk_api::view;
use husk_apiserver::{Key, STATIC_POD_UID, StorageError};
use husk_core::io::PodUid;

use super::{KnownPod, PodSync};
use crate::pod_object::{self, State, key_of, node_uid};

/// Whether the disk has refused a mirror pod before. Only the first failure is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Retry,
}

impl PodSync {
    /// Creates the mirrors of the static pods whose name has become free.
    pub(super) async fn make_mirrors(&mut self, key: &Key) -> Result<(), StorageError> {
        let with_name = self.known.iter().filter(|(_, known)| known.is_static && known.key == *key);
        for uid in with_name.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.make_mirror(&uid, Attempt::First).await?;
        }
        Ok(())
    }

    /// Creates the mirror of a static pod, with its status. Returns false if the node has no such static pod.
    pub(super) async fn make_mirror(&mut self, uid: &PodUid, attempt: Attempt) -> Result<bool, StorageError> {
        let Some(state) = self.node.pod(uid).await else { return Ok(false) };
        let Some(mut object) = pod_object::mirror(&state.pod) else { return Ok(false) };
        let key = key_of(&object);
        let known = self.known.entry(uid.clone()).or_insert_with(|| KnownPod::new(view::meta(&object)));
        let Some(state) = State::from_pod_state(&state) else { return Ok(true) };
        known.is_stopping |= state.deletion.is_some();
        // Set here and nowhere else: a manifest may have been saved from a mirror pod.
        if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
            annotations.remove(STATIC_POD_UID);
        }
        if known.mirror_was_deleted {
            // Clients wait for a deletion until the name is free or has another uid.
            object["metadata"]["uid"] = uuid::Uuid::new_v4().to_string().into();
            object["metadata"]["annotations"][STATIC_POD_UID] = (*uid.0).into();
        }
        pod_object::apply_state(
            &mut object,
            &state,
            true,
            &self.wall.now(),
            self.addresses().internal(),
            self.instances(uid),
        );
        match self.objects.insert(&key, object).await {
            // On a conflict, this is called again when the other object with that name is deleted.
            Ok(_) | Err(StorageError::Conflict) => Ok(true),
            Err(StorageError::Failed(error)) => {
                if attempt == Attempt::First {
                    tracing::warn!(pod = %key.name, %error, "a static pod runs without a mirror pod until one can be stored");
                }
                self.pending.retry_mirror(uid);
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Removes the object with this key if it is the mirror of this static pod.
    pub(super) async fn remove_mirror(&self, key: &Key, uid: &PodUid) -> Result<(), StorageError> {
        match self.objects.read(key).await? {
            Some(object) if node_uid(&object) == *uid => self.objects.remove(key, object.uid()).await,
            _ => Ok(()),
        }
    }
}
