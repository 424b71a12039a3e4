//! The A/B slots of the card from which this system booted.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use husk_slots::{BootGuard, BootState, Partition, Partitions, Pristine, label, label_offset, write_label};
use husk_update::{Slot, Slots};
use rustix::fs::{Advice, fadvise};

use crate::storage::card::{self, Card};
use crate::system::power;

/// The state that selects the slot.
enum Loader {
    Uefi(BootGuard),
    Other(BootState),
}

struct CardSlots {
    disk: File,
    partitions: Partitions,
    loader: Loader,
    running: Slot,
    /// The original sectors of the slot that was read last.
    pristine: Mutex<Option<(Slot, Pristine)>>,
}

/// Opens the slots. Fails with [`io::ErrorKind::NotFound`] if this system did not boot from a slot.
pub fn open() -> io::Result<impl Slots + Send + 'static> {
    let not_found = |message| io::Error::new(io::ErrorKind::NotFound, message);
    let running = card::booted_slot().ok_or_else(|| not_found("this system did not boot from an A/B slot"))?;
    let Card { path, partitions } = Card::find().ok_or_else(|| not_found("no disk has A/B slots"))?;

    // A worn-out card is read-only, but its state can still be reported.
    let disk = File::options().read(true).write(true).open(&path).or_else(|_| File::open(&path))?;
    let loader = match partitions.states.clone() {
        Some(states) => Loader::Uefi(BootGuard(states)),
        None => Loader::Other(BootState::locate(&disk)?),
    };
    Ok(CardSlots { disk, partitions, loader, running, pristine: Mutex::default() })
}

/// Returns the offset on the card of `length` bytes at `offset` in a slot.
fn card_offset(slot: &Partition, offset: u64, length: usize) -> io::Result<u64> {
    if offset.saturating_add(length as u64) > slot.size() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("a slot holds only {} bytes", slot.size())));
    }
    Ok(slot.range.start + offset)
}

impl CardSlots {
    /// Sets or clears the `tryboot` flag, if the firmware of a Raspberry Pi selects the slot.
    fn set_tryboot(state: BootState, is_armed: bool) -> io::Result<()> {
        if state == BootState::UBoot { Ok(()) } else { power::set_tryboot(is_armed) }
    }

    fn pristine(&self) -> MutexGuard<'_, Option<(Slot, Pristine)>> {
        self.pristine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Hides the traces of a laptop that has mounted a slot. Each pass over a slot examines it again.
    fn hide_mounts(&self, slot: Slot, start: u64, buffer: &mut [u8]) {
        let slot_start = self.partitions.slot(slot).range.start;
        let mut cache = self.pristine();
        cache.take_if(|(examined, _)| *examined != slot || start == slot_start);

        let examine = || (slot, Pristine::read(&self.disk, slot_start).unwrap_or_default());
        cache.get_or_insert_with(examine).1.restore(start, buffer);
    }

    /// Replaces a slot's own label with that of an update, so that the slot reads as the image that was written.
    fn hide_label(&self, slot: Slot, start: u64, buffer: &mut [u8]) {
        let Some(offset) = label_offset(&self.disk, self.partitions.slot(slot)) else { return };
        for (position, (own, neutral)) in (offset..).zip(label(Some(slot)).into_iter().zip(label(None))) {
            let index = position.checked_sub(start).and_then(|index| usize::try_from(index).ok());
            if let Some(byte) = index.and_then(|index| buffer.get_mut(index)).filter(|byte| **byte == own) {
                *byte = neutral;
            }
        }
    }
}

impl Slots for CardSlots {
    fn running(&self) -> Slot {
        self.running
    }

    fn committed(&self) -> io::Result<Slot> {
        match &self.loader {
            Loader::Uefi(guard) => guard.committed(&self.disk),
            Loader::Other(state) => state.committed(&self.disk),
        }
    }

    fn capacity(&self, slot: Slot) -> u64 {
        self.partitions.slot(slot).size()
    }

    fn read_at(&self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let offset = card_offset(self.partitions.slot(slot), offset, buffer.len())?;
        self.disk.read_exact_at(buffer, offset)?;
        if matches!(self.loader, Loader::Uefi(_)) {
            self.hide_label(slot, offset, buffer);
        } else {
            self.hide_mounts(slot, offset, buffer);
        }
        Ok(())
    }

    fn write_at(&self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.pristine().take_if(|(examined, _)| *examined == slot);
        self.disk.write_all_at(bytes, card_offset(self.partitions.slot(slot), offset, bytes.len())?)
    }

    fn sync(&self, slot: Slot) -> io::Result<()> {
        let partition = self.partitions.slot(slot);
        self.disk.sync_data()?;
        Ok(fadvise(&self.disk, partition.range.start, NonZeroU64::new(partition.size()), Advice::DontNeed)?)
    }

    fn boot_once(&self, slot: Slot) -> io::Result<()> {
        match &self.loader {
            Loader::Uefi(guard) => {
                write_label(&self.disk, self.partitions.slot(slot), slot)?;
                guard.request_trial(&self.disk, slot)
            }
            Loader::Other(state) => {
                state.request_trial(&self.disk, slot)?;
                Self::set_tryboot(*state, slot != self.committed()?)
            }
        }
    }

    fn commit(&self, slot: Slot) -> io::Result<()> {
        match &self.loader {
            Loader::Uefi(guard) => guard.commit(&self.disk, slot),
            Loader::Other(state) => {
                // This also fails for a new system that could not start the trial of its successor, which is then rolled back.
                Self::set_tryboot(*state, false)?;
                state.commit(&self.disk, slot)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use husk_slots::layout::{self, SLOT_SIZE};

    use super::*;

    #[test]
    fn access_stays_within_the_slot() {
        let slot = Partition { number: 3, range: layout::slot_range(Slot::B) };
        assert_eq!(card_offset(&slot, SLOT_SIZE - 1, 1).ok(), Some(layout::DATA_START - 1));
        assert!(card_offset(&slot, SLOT_SIZE - 1, 2).is_err() && card_offset(&slot, u64::MAX, 1).is_err());
    }
}
