//! The requests that change the flash. Anyone on the line may write to an unused area, but only an order of the gateway
//! puts it to use.

use core::ops::Range;

use husk_core::Input;
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::bundle::{BundleError, DIGEST};
use husk_mcu_wire::node::{self, Area, Change, Identity, Order, Refusal};

use super::Table;
use super::places::{self, Place, Stage};
use crate::agent::Agent;
use crate::agent::slots::UpdateState;

impl Agent<'_> {
    /// Returns the range of an area, if nothing runs from it and no boot would.
    fn unused(&self, area: Area) -> Result<Range<usize>, Refusal> {
        match area {
            _ if self.update_state == UpdateState::ShuttingDown => Err(Refusal::Busy),
            Area::Firmware => self.staging_area(),
            Area::Place(index) if usize::from(index) >= node::places(self.board) => Err(Refusal::NotFound),
            Area::Place(index) if self.gateway.places.iter().any(|place| place.indices().contains(&index)) => {
                Err(Refusal::Busy)
            }
            Area::Place(index) => Ok(node::place(self.board, index.into())),
        }
    }

    /// Returns the position and the content of a part of an unused area.
    pub(super) fn part(&self, area: Area, offset: usize, length: usize) -> Result<(usize, &[u8]), Refusal> {
        let range = self.unused(area)?;
        // SAFETY: the range is in the flash, which is not changed while the agent is borrowed.
        let all = unsafe { self.hardware.flash.bytes(range.clone()) };
        let content = all.get(offset..).and_then(|rest| rest.get(..length)).ok_or(Refusal::NotFound)?;
        Ok((range.start + offset, content))
    }

    /// Erases the sector that holds `offset`.
    pub(super) fn erase(&mut self, area: Area, offset: usize) -> Result<(), Refusal> {
        for page in (0..SECTOR).step_by(self.hardware.flash.page_size()) {
            self.erase_page(area, offset / SECTOR * SECTOR + page)?;
            self.yield_to_guests();
        }
        Ok(())
    }

    /// Erases the page that holds `offset`, and returns its range in the area.
    pub(super) fn erase_page(&mut self, area: Area, offset: usize) -> Result<Range<usize>, Refusal> {
        let size = self.hardware.flash.page_size();
        let start = offset / size * size;
        let (at, content) = self.part(area, start, size)?;

        // Erasing is slow enough that the gateway may ask again.
        if !is_erased(content) {
            self.hardware.watchdog.feed();
            self.hardware.flash.erase_page(at)?;
        }
        Ok(start..start + size)
    }

    pub(super) fn write(&mut self, area: Area, offset: usize, bytes: &[u8]) -> Result<(), Refusal> {
        match self.part(area, offset, bytes.len())? {
            (_, content) if content == bytes => Ok(()),
            (at, content) if is_erased(content) => Ok(self.hardware.flash.write(at, bytes)?),
            _ => Err(Refusal::Flash),
        }
    }

    #[inline(never)]
    pub(super) fn carry_out(&mut self, identity: &Identity, order: &Order, signature: &[u8]) -> Result<(), Refusal> {
        if order.device != identity.id || !order.is_signed_by(&identity.gateway_key, signature) {
            return Err(Refusal::Signature);
        }
        match order.serial.checked_sub(self.gateway.table.serial) {
            None => return Err(Refusal::Replayed),
            // The response was lost.
            Some(0) => return Ok(()),
            Some(_) if self.update_state == UpdateState::ShuttingDown => return Err(Refusal::Busy),
            Some(_) => {}
        }

        let table = Table { serial: order.serial, ..self.gateway.table };
        match order.change {
            Change::Put { place, digest, replaces } => self.put(table, place, &digest, replaces),
            Change::Remove { pod, grace_seconds } => self.commit_removal(table, Some(pod), grace_seconds),
            Change::TryFirmware(digest) => {
                self.check_staged_firmware(&digest)?;
                self.save_table(table)?;
                self.try_staged_firmware()
            }
            Change::CommitFirmware => {
                self.commit_firmware()?;
                Ok(self.save_table(table)?)
            }
        }
    }

    fn put(&mut self, mut table: Table, index: u8, digest: &[u8], replaces: Option<u32>) -> Result<(), Refusal> {
        let (_, header) = self.part(Area::Place(index), 0, DIGEST.end)?;
        if header[DIGEST] != *digest {
            return Err(Refusal::Bundle(BundleError::Digest));
        }

        // Unsigned code must not displace the pod that it would replace.
        let place = Place { replaces, ..self.open_place(index, table.serial) };
        self.verify_code(&place.bundle.map_err(Refusal::Bundle)?).map_err(Refusal::Bundle)?;

        table.pods[usize::from(index)] = table.serial;
        self.commit_removal(table, replaces, None)?;
        self.gateway.places.push(place);
        Ok(())
    }

    /// Stores the table without a pod, and then terminates it. After a power cut, it does not start again.
    fn commit_removal(&mut self, mut table: Table, pod: Option<u32>, grace: Option<u32>) -> Result<(), Refusal> {
        table.pods.iter_mut().filter(|serial| Some(**serial) == pod).for_each(|serial| *serial = 0);
        self.save_table(table)?;
        self.gateway.should_admit = true;
        self.gateway.revision = self.gateway.revision.wrapping_add(1);

        let Some(serial) = pod else { return Ok(()) };
        if self.is_running(serial) {
            let pod = places::uid(serial).as_str().into();
            self.send_input(Input::DeleteRequested { pod, grace_seconds: grace.map(i64::from) });
        } else {
            self.gateway.places.retain(|place| place.serial != serial || matches!(place.stage, Stage::Unusable));
        }
        Ok(())
    }
}

fn is_erased(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0xff)
}
