//! A/B bundle slots. A new bundle runs on trial, and is rolled back unless its pods become Ready.
//!
//! An update is one write to the state log in flash, then the graceful termination of all pods, then a reset. A bundle
//! on trial gets a single boot. If that boot ends before the bundle is accepted, whether through its own pods or a
//! power loss, the next boot uses the previous bundle.

use husk_core::status::{ConditionStatus, Phase};
use husk_core::trial::{Health, Verdict};
use husk_core::{Input, reasons};
use husk_mcu_wire::Slot;
use husk_mcu_wire::bundle::{Bundle, BundleError};
use husk_mcu_wire::message::{Cause, NodeEvent, Refusal};
use serde::{Deserialize, Serialize};

use crate::FlashError;
use crate::agent::Agent;

/// Milliseconds for which pods must stay Ready. A pod without probes is briefly Ready even if it then crashes.
const MIN_READY_MS: u64 = 3000;

/// Persistent state that selects the active bundle.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slots {
    pub(crate) active: Slot,
    /// Counter that is incremented on every slot switch. Pod UIDs are derived from it.
    pub(crate) generation: u32,
    trial: Trial,
    /// Bit set of deleted pods for each slot.
    deleted: [u32; 2],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Trial {
    #[default]
    None,
    /// The trial starts at the next boot and lasts this many seconds.
    Due(u32),
    /// The trial has started. Finding this state at boot means that it failed.
    Begun,
}

/// State of the A/B update. Times are readings of the hardware clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpdateState {
    Settled,
    OnTrial(husk_core::trial::Trial),
    ShuttingDown,
}

impl Slots {
    pub(crate) fn is_deleted(&self, pod: u8) -> bool {
        self.deleted[self.active as usize].unbounded_shr(pod.into()) & 1 == 1
    }

    fn switched(self, trial: Trial) -> Self {
        Self { active: self.active.other(), generation: self.generation.wrapping_add(1), trial, ..self }
    }
}

impl From<FlashError> for Refusal {
    fn from(FlashError: FlashError) -> Self {
        Self::Flash
    }
}

impl Agent<'_> {
    /// Selects and verifies the bundle for this boot.
    #[inline(never)]
    pub(crate) fn choose_bundle(&mut self) -> Option<Bundle<'static>> {
        let before = self.read_slots().unwrap_or_default();
        self.slots = before;
        let mut seconds = 0;
        match before.trial {
            Trial::None => {}
            // The start of the trial must be persisted, or the bundle would be tried forever.
            Trial::Due(given) if self.save_slots(Slots { trial: Trial::Begun, ..before }).is_ok() => {
                (self.slots.trial, seconds) = (Trial::Begun, given);
            }
            Trial::Due(_) | Trial::Begun => {
                self.slots = before.switched(Trial::None);
                self.record_event(NodeEvent::RolledBack);
            }
        }
        // If the active bundle is corrupt, fall back to the other slot.
        let bundle;
        (self.slots, bundle) = [self.slots, self.slots.switched(Trial::None)].into_iter().find_map(|slots| {
            let verified = self.verify(slots.active);
            if let Some(error) = verified.err().filter(|error| *error != BundleError::NoBundle) {
                self.record_event(NodeEvent::BundleRefused(slots.active, error));
            }
            Some((slots, verified.ok()?))
        })?;
        if self.slots.trial == Trial::Begun {
            let deadline = self.hardware.clock.now() + u64::from(seconds) * 1000;
            self.update_state = UpdateState::OnTrial(husk_core::trial::Trial::new(deadline, MIN_READY_MS));
        } else if self.slots != before {
            let _ = self.save_slots(self.slots);
        }
        Some(bundle)
    }

    #[inline(never)]
    fn verify(&mut self, slot: Slot) -> Result<Bundle<'static>, BundleError> {
        self.hardware.watchdog.feed();
        // SAFETY: the key and the active slot are never written, and no reference into the other slot is kept.
        let [bytes, key] = [self.board.slot(slot), self.board.key()].map(|at| unsafe { self.hardware.flash.bytes(at) });
        let bundle = Bundle::verify(bytes, key)?;
        if bundle.manifest.board == self.peripherals.model() { Ok(bundle) } else { Err(BundleError::OtherBoard) }
    }

    pub(crate) fn begin_upload(&mut self, length: usize) -> Result<(), Refusal> {
        let slot = self.board.slot(self.slots.active.other());
        if self.update_state != UpdateState::Settled {
            return Err(Refusal::Busy);
        } else if length > slot.len() {
            return Err(Refusal::TooBig);
        }
        // Erasing is slow enough that the client may retry, so do not erase twice.
        if self.upload != Some(0) {
            self.upload = None;
            self.hardware.watchdog.feed();
            self.hardware.flash.erase_page(slot.start)?;
        }
        self.upload = Some(0);
        Ok(())
    }

    pub(crate) fn upload(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Refusal> {
        let (slot, end) = (self.board.slot(self.slots.active.other()), offset.saturating_add(bytes.len()));
        match self.upload {
            _ if end > slot.len() => Err(Refusal::TooBig),
            Some(written) if written == end => Ok(()),
            Some(written) if written == offset => {
                // Each further page is erased when the upload reaches it, so the guests run in between.
                let page = offset.max(1).next_multiple_of(self.hardware.flash.page_size());
                if page < end {
                    self.hardware.flash.erase_page(slot.start + page)?;
                }

                self.upload = Some(end);
                Ok(self.hardware.flash.write(slot.start + offset, bytes)?)
            }
            _ => Err(Refusal::Interrupted),
        }
    }

    /// Verifies the uploaded bundle and starts the switch to it. `ready_within` is the length of the trial in seconds,
    /// or 0 for no trial.
    pub(crate) fn apply(&mut self, ready_within: u32) -> Result<(), Refusal> {
        self.upload.ok_or(Refusal::Interrupted)?;
        self.verify(self.slots.active.other()).map_err(Refusal::Bundle)?;
        let needs_trial = ready_within > 0 && self.manifest.is_some();
        let mut next = self.slots.switched(if needs_trial { Trial::Due(ready_within) } else { Trial::None });
        next.deleted[next.active as usize] = 0;
        for pod in self.pods.iter().filter(|pod| pod.is_of_bundle() && self.node.deletion(&pod.uid).is_some()) {
            next.deleted[self.slots.active as usize] |= 1 << pod.number;
        }
        self.save_slots(next)?;
        self.shut_down_for_update();
        Ok(())
    }

    /// Persistently marks a pod as deleted.
    pub(crate) fn forget(&mut self, pod: u8) {
        if self.update_state != UpdateState::ShuttingDown {
            self.slots.deleted[self.slots.active as usize] |= 1 << pod;
            let _ = self.save_slots(self.slots);
        }
    }

    /// Advances a trial or an update that is in progress.
    pub(crate) fn advance_update(&mut self) {
        match self.update_state {
            // A pod without a grace period is gone before its containers have stopped.
            UpdateState::ShuttingDown if self.node.pods().next().is_none() && !self.node.has_terminating_pods() => {
                self.reset(Cause::Update)
            }
            UpdateState::Settled | UpdateState::ShuttingDown => {}
            UpdateState::OnTrial(mut trial) => {
                let health = if self.is_ready() { Health::Healthy { restarts: 0 } } else { Health::Unhealthy };
                match trial.observe(self.hardware.clock.now(), health) {
                    Verdict::Revert => self.shut_down_for_update(),
                    Verdict::Commit => {
                        (self.slots.trial, self.update_state) = (Trial::None, UpdateState::Settled);
                        match self.save_slots(self.slots) {
                            Ok(()) => self.record_event(NodeEvent::BundleAccepted),
                            Err(FlashError) => self.shut_down_for_update(),
                        }
                    }
                    Verdict::Unproven | Verdict::Settling => self.update_state = UpdateState::OnTrial(trial),
                }
            }
        }
    }

    /// Restarts the Ready period of a trial after a container exit, even if the container restarts before the next
    /// check.
    pub(crate) fn reset_ready_period(&mut self) {
        if let UpdateState::OnTrial(trial) = &mut self.update_state {
            trial.interrupt();
        }
    }

    fn is_ready(&self) -> bool {
        let of_bundle = self.pods.iter().filter(|pod| pod.is_of_bundle());
        let ready = of_bundle.filter_map(|pod| self.node.status(&pod.uid)).filter(|status| {
            status.phase == Phase::Succeeded
                || status.conditions.iter().any(|it| it.kind == reasons::READY && it.status == ConditionStatus::True)
        });
        let deleted = self.slots.deleted[self.slots.active as usize].count_ones() as usize;
        self.manifest.is_some_and(|manifest| ready.count() + deleted == manifest.pods.iter().count())
    }

    pub(crate) fn shut_down_for_update(&mut self) {
        (self.update_state, self.upload) = (UpdateState::ShuttingDown, None);
        for at in 0..self.pods.len() {
            self.send_input(Input::DeleteRequested { pod: self.pods[at].uid.clone(), grace_seconds: None });
            self.execute_actions();
        }
    }

    pub(crate) fn reset(&mut self, cause: Cause) -> ! {
        // Flush the last response out of the UART by sending zeros, which the receiver ignores.
        (0..32).for_each(|_| self.hardware.console.write(0));
        self.release_devices(u32::MAX);
        self.hardware.processor.reset(cause)
    }
}
