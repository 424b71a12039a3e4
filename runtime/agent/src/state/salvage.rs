//! Takes back the state that could not be read or decrypted at the start.

use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::PODS;
use husk_core::record::PodRecord;
use husk_core::spec::RestartPolicy;
use husk_node::{ContainerView, Kubelet};
use husk_store::{Contents, Object, Store};
use husk_util::{idle, monitor, run_blocking};
use serde_json::Value;
use tokio::time::Instant;

use super::decoded::decode;
use super::recovery::may_be_recreated;
use crate::pod_object::{self, State, is_mirror_pod};
use crate::status::wall_clock::WallClock;

/// Minimum and maximum delay between attempts. Within those limits, it is an eighth of the time since the start.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_KEY_DELAY: Duration = Duration::from_secs(10);
const MAX_FILES_DELAY: Duration = Duration::from_secs(300);
/// Time after which unreadable files are erased, unless the store is known to lack their rows.
const UNCONFIRMED_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The kubelet that runs the pods of a store.
#[derive(Clone)]
pub(crate) struct PodHost {
    pub(crate) node: Arc<Kubelet>,
    pub(crate) wall: Arc<WallClock>,
}

/// Runs for the lifetime of the agent, and does not wake up once the store is whole.
pub(crate) async fn run(store: Arc<Store>, host: Option<PodHost>) {
    monitor("salvage", retry(store, host)).await;
    std::future::pending::<()>().await;
}

async fn retry(store: Arc<Store>, host: Option<PodHost>) {
    let started = Instant::now();
    let mut next_reading = Duration::ZERO;
    loop {
        let age = started.elapsed();
        let is_reading_due = age >= next_reading;
        let store = store.clone();
        let host = host.clone();
        let attempt = run_blocking(move || {
            if is_reading_due {
                store.take_back(&|added| host.iter().for_each(|host| host.prepare(added)));
            }
            if is_reading_due && age > UNCONFIRMED_LIFETIME && !store.is_incomplete() {
                // The next attempt repeats a failed removal.
                let _ = store.abandon_unread();
            }
            store.unlock() || store.has_unread()
        });
        if matches!(attempt.await, Ok(false)) {
            return;
        }

        if is_reading_due {
            next_reading = started.elapsed() + (age / 8).min(MAX_FILES_DELAY);
        }
        idle(tokio::time::sleep((age / 8).clamp(MIN_DELAY, MAX_KEY_DELAY))).await;
    }
}

impl PodHost {
    /// Gives the returning pods a status, and passes the kubelet the records of those that must not run again.
    fn prepare(&self, added: &mut Contents) {
        let records = std::mem::take(&mut added.records);
        for stored in std::mem::take(&mut added.objects) {
            if stored.key.resource() != PODS.plural {
                added.objects.push(stored);
                continue;
            }

            // Static pods have been started from their manifests, and have new mirrors.
            let mut object = Value::clone(&decode(&stored));
            if is_mirror_pod(&object) {
                continue;
            }

            pod_object::set_initial_status(&mut object);
            if let Some(entry) = records.iter().find(|(uid, _)| *uid == stored.uid)
                && let Ok(record) = PodRecord::from_bytes(&entry.1)
                && !starts_again(&record, &object)
            {
                self.set_status(&record, &mut object);
                self.node.defer_record(record);
                added.records.push(entry.clone());
            }

            let status = Some(object["status"].to_string().into_bytes().into());
            added.objects.push(Arc::new(Object { status, ..Object::clone(&stored) }));
        }
    }

    /// Without its status, a finished pod would count as active until the kubelet reports it.
    fn set_status(&self, record: &PodRecord, object: &mut Value) {
        if let Some(pod) = pod_object::pod_of(object).filter(|_| record.status().phase.is_terminal()) {
            let views = ContainerView::for_terminated(pod.spec.as_ref());
            let state = State { status: Arc::new(record.status().clone()), views, deletion: None };
            pod_object::apply_state(object, &state, false, &self.wall.now(), &[], None);
        }
    }
}

/// Returns whether a pod starts without its record. The node's clock has not continued from the record's, so a back-off
/// in it could last for days.
fn starts_again(record: &PodRecord, object: &Value) -> bool {
    if record.awaits_recreation() {
        return may_be_recreated(object);
    }
    record.spec().restart_policy != RestartPolicy::Never && !record.status().phase.is_terminal()
}
