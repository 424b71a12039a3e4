//! Restores the pods of the agent's previous run from their records (TERM-11).

use std::sync::Arc;

use husk_api::{core_meta, core_spec};
use husk_core::Input;
use husk_core::io::PodUid;
use husk_core::record::{Interruption, PodRecord};

use super::Driver;
use super::saved_logs::SavedLogs;
use crate::checkpoint::{Restored, RestoredState};
use crate::pod::LocalPod;
use crate::updates::NodeUpdate;

/// A record that is restored when its pod is applied.
pub(super) struct DeferredRecord {
    record: PodRecord,
    after: Interruption,
}

impl Driver {
    /// Takes over the pods of the previous run.
    pub(crate) fn restore(&mut self, state: RestoredState) {
        let RestoredState { after, pods, deferred, keeper: checkpointer, .. } = state;
        let has_all_records = checkpointer.has_all_records();
        self.checkpointer = Some(checkpointer);
        self.deferred =
            deferred.into_iter().map(|record| (record.uid().clone(), DeferredRecord { record, after })).collect();
        let known = pods.iter().map(|pod| pod.record.uid()).chain(self.deferred.keys()).cloned().collect();
        let known = has_all_records.then_some(known);
        self.saved_logs = self.logs.store().map(|store| SavedLogs::start(store.clone(), self.histories.clone(), known));
        if !pods.is_empty() {
            self.node.spread_probes(self.now());
        }
        if pods.iter().any(|pod| pod.record.is_waiting()) {
            self.node.await_node_state();
        }
        for Restored { record, pod, deletion, base } in pods {
            let uid = record.uid().clone();
            let logs = self.logs.for_pod(&uid, &pod);
            let local = Box::new(LocalPod::new(pod, base, &self.config.node_name, logs, &self.deps.specs));
            let object = local.pod.to_pod();
            self.deps.images.reserve(&uid, local.image_names().collect());
            self.deps.devices.declare(&object);
            self.metrics.add_pod(&object, self.deps.users.assigns_range(&object));
            let (meta, spec) = (core_meta(&object), Box::new(core_spec(&object)));
            let is_ending = record.is_ending() || deletion.is_some();
            self.pods.insert(uid.clone(), local);
            self.declare(&uid);
            self.node.set_resumed(&uid);
            self.handle_input(Input::Restored { record: Box::new(record), after });
            // The object may be newer than the record. The core gets it before anything is started.
            if !is_ending && self.node.status(&uid).is_some() {
                self.handle_input(Input::Applied { meta, spec });
            }
            deletion.into_iter().for_each(|deletion| self.handle_input(deletion));
            self.reserve_previous_address(&uid);
        }
    }

    /// Keeps a record until its pod is applied, unless the pod is already on the node.
    pub(super) fn defer_record(&mut self, record: PodRecord) {
        if !self.pods.contains_key(record.uid()) {
            self.deferred.insert(record.uid().clone(), DeferredRecord { record, after: Interruption::Reboot });
        }
    }

    /// Restores a newly applied pod from its deferred record, if it has one.
    pub(super) fn restore_deferred(&mut self, uid: &PodUid) {
        let Some(DeferredRecord { record, after }) = self.deferred.remove(uid) else { return };
        self.handle_input(Input::Restored { record: Box::new(record), after });
        self.reserve_previous_address(uid);
        // The core reports only changes, and a terminal pod has none.
        if let Some(status) = self.status_of(uid.clone()) {
            self.notify(status);
        }
    }

    /// Drops the deferred records of static pods whose manifests are gone.
    pub(super) fn forget_unclaimed(&mut self) {
        let unclaimed: Vec<_> = self.deferred.extract_if(|_, deferred| deferred.record.meta().is_static).collect();
        for (pod, _) in unclaimed {
            self.delete_saved_logs(&pod);
            self.notify(NodeUpdate::Forgotten { at: self.now(), pod });
        }
    }

    /// Reserves the address of a restored pod before a new pod can take it. That of a terminated pod may belong to
    /// another by now.
    fn reserve_previous_address(&mut self, uid: &PodUid) {
        let is_active = self.node.record(uid).is_some_and(|record| !record.is_ending());
        let status = self.node.status(uid).filter(|_| is_active);
        let ip = status.and_then(|status| status.pod_ips.first()?.parse().ok());
        if let (Some(ip), Some(local)) = (ip, self.pods.get_mut(uid)) {
            local.reserved = self.addresses.claim_address(ip).ok().map(Arc::new);
        }
    }
}
