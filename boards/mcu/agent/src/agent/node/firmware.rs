//! Updates of the firmware. An update is a bundle that the owner has signed, and its code is the program.
//!
//! The new firmware is on trial until the gateway commits it, which proves that it can still be updated. Any reset
//! before that makes the boot loader swap the old one back.

use core::ops::Range;

use husk_core::trial::{Health, Trial, Verdict};
use husk_mcu_wire::bundle::{Bundle, BundleError, DIGEST, MAGIC, SIGNATURE};
use husk_mcu_wire::manifest::Manifest;
use husk_mcu_wire::message::Cause;
use husk_mcu_wire::node::{FIRMWARE, FirmwareAreas, Refusal};

use crate::agent::Agent;
use crate::agent::slots::UpdateState;

/// Time after the boot at which a firmware that is still on trial gives up, in milliseconds.
const TRIAL_MS: u64 = 300_000;

impl Agent<'_> {
    pub(super) fn start_firmware_trial(&mut self) {
        let loader = self.gateway.hardware.loader.as_mut();
        self.gateway.is_firmware_on_trial = loader.is_some_and(|loader| loader.is_on_trial(self.hardware.flash));
    }

    pub(super) fn end_overdue_trial(&mut self) {
        // Only the gateway can observe that the firmware is healthy, so the board enforces just the deadline.
        let mut trial = Trial::new(TRIAL_MS, 0);
        if self.gateway.is_firmware_on_trial
            && trial.observe(self.hardware.clock.now(), Health::Unhealthy) == Verdict::Revert
        {
            self.reset(Cause::Update);
        }
    }

    /// Returns the version in the header of the running firmware. A flashed one has none, and is that of the crate.
    pub(super) fn firmware_version(&self) -> &str {
        let version = || {
            // SAFETY: the active area is written only by the boot loader.
            let active = unsafe { self.hardware.flash.bytes(FirmwareAreas::of(self.board)?.active) };
            let manifest: Manifest<'_> = postcard::from_bytes(&active[SIGNATURE.end..]).ok()?;
            active.starts_with(MAGIC).then_some(manifest.name)
        };
        version().unwrap_or(env!("CARGO_PKG_VERSION"))
    }

    /// Returns the range for the next firmware. During a trial it holds the previous one.
    pub(super) fn staging_area(&self) -> Result<Range<usize>, Refusal> {
        let areas = FirmwareAreas::of(self.board).filter(|_| self.gateway.hardware.loader.is_some());
        let areas = areas.ok_or(Refusal::NotFound)?;
        match self.gateway.is_firmware_on_trial || self.update_state != UpdateState::Settled {
            true => Err(Refusal::Busy),
            false => Ok(areas.staging.start..areas.staging.start + areas.active.len()),
        }
    }

    #[inline(never)]
    pub(super) fn check_staged_firmware(&mut self, digest: &[u8]) -> Result<(), Refusal> {
        self.hardware.watchdog.feed();
        // SAFETY: neither range is written in this function.
        let [bytes, key] = [self.staging_area()?, self.board.key()].map(|at| unsafe { self.hardware.flash.bytes(at) });
        let update =
            Bundle::read_in_steps(bytes, Some(key), &mut || self.yield_to_guests()).map_err(Refusal::Bundle)?;

        // The bytes after the update may be those of an earlier firmware.
        let size = u32::from_le_bytes(core::array::from_fn(|at| bytes[MAGIC.len() + 1 + at]));
        let keeps_pins = self.peripherals.are_kept_by(&bytes[..size as usize]);

        match update.manifest.board.strip_prefix(FIRMWARE) {
            _ if bytes[DIGEST] != *digest => Err(Refusal::Bundle(BundleError::Digest)),
            Some(board) if board == self.board.name && keeps_pins => Ok(()),
            _ => Err(Refusal::Bundle(BundleError::OtherBoard)),
        }
    }

    pub(super) fn try_staged_firmware(&mut self) -> Result<(), Refusal> {
        self.hardware.watchdog.feed();
        self.gateway.hardware.loader.as_mut().ok_or(Refusal::NotFound)?.try_staged(self.hardware.flash)?;
        self.shut_down_for_update();
        Ok(())
    }

    pub(super) fn commit_firmware(&mut self) -> Result<(), Refusal> {
        if let Some(loader) = self.gateway.hardware.loader.as_mut().filter(|_| self.gateway.is_firmware_on_trial) {
            loader.commit(self.hardware.flash)?;
            self.gateway.is_firmware_on_trial = false;
        }
        Ok(())
    }
}
