//! State that survives a power loss, stored in a log in flash: each pod's record and the active slot (TERM-11).

use alloc::boxed::Box;

use embassy_futures::block_on;
use embedded_storage_async::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};
use husk_core::{Node, PodRecord};
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::manifest::MAX_PODS;
use husk_mcu_wire::message::NodeEvent;
use sequential_storage::Error;
use sequential_storage::cache::key_pointers::ArrayKeyPointers;
use sequential_storage::cache::{Cache, Uncached};
use sequential_storage::map::{MapConfig, MapStorage, SerializationError, Value};

use crate::agent::Agent;
use crate::agent::pods::Pod;
use crate::agent::slots::{Slots, UpdateState};
use crate::{Flash, FlashError, Watchdog};

/// Log key of [`Slots`].
const SLOTS: u8 = u8::MAX;

/// Sustained write rate in bytes per second. At this rate, two sectors rated for 10,000 erase cycles each last ten
/// years.
const RATE: u64 = 8;
/// Maximum write burst in bytes.
const BURST: u64 = 64 << 10;

/// Rate limiter for flash writes.
#[derive(Default)]
pub(crate) struct WriteBudget {
    /// Bytes written since boot.
    pub(crate) written: u64,
    /// Time in milliseconds at which all writes so far would have completed at [`RATE`].
    drained_at: u64,
    /// Index of the pod to check first. It rotates so that a crash-looping pod cannot consume the whole budget.
    pub(crate) next: usize,
}

impl WriteBudget {
    fn allows(&self, now: u64) -> bool {
        self.drained_at < now + BURST * 1000 / RATE
    }

    fn add(&mut self, now: u64, bytes: u64) {
        self.written += bytes;
        self.drained_at = self.drained_at.max(now) + bytes * 1000 / RATE;
    }
}

/// Serializes `value` with postcard. Returns the length, or `None` if it does not fit.
pub(crate) fn write(value: &impl serde::Serialize, buffer: &mut [u8]) -> Option<usize> {
    postcard::to_slice(value, buffer).ok().map(|bytes| bytes.len())
}

impl Agent<'_> {
    /// Saves the records that have changed. Transitions that occur once in a pod's life are never deferred.
    pub(crate) fn save_records(&mut self) {
        for at in (self.write_budget.next..self.pods.len()).chain(0..self.write_budget.next) {
            let pod = &self.pods[at];
            let is_final = || {
                pod.is_urgent
                    || self.node.deletion(&pod.uid).is_some()
                    || self.node.status(&pod.uid).is_some_and(|status| status.phase.is_terminal())
            };
            if pod.is_unsaved
                && self.update_state != UpdateState::ShuttingDown
                && (self.write_budget.allows(self.hardware.clock.now()) || is_final())
            {
                self.save_record(at);
            }
        }
    }

    #[inline(never)]
    fn save_record(&mut self, pod: usize) {
        (self.pods[pod].is_unsaved, self.pods[pod].is_urgent, self.write_budget.next) = (false, false, pod + 1);
        let Pod { uid, number, .. } = &self.pods[pod];
        if !self.slots.is_deleted(*number) && !self.gateway.is_removed(*number) {
            let uid = uid.clone();
            let _ = self.store(self.record_key(pod), &|node, buffer| node.write_record(&uid, buffer));
        }
    }

    #[inline(never)]
    pub(crate) fn read_record(&mut self, pod: usize) -> Option<Box<PodRecord>> {
        let record = PodRecord::from_bytes(self.fetch(self.record_key(pod))?).ok().map(Box::new)?;
        // Ignore a record left by a previous bundle.
        (*record.uid() == self.pods[pod].uid).then_some(record)
    }

    /// Returns the log key of a pod's record: its index among the admitted pods of the bundle, or else its number.
    fn record_key(&self, pod: usize) -> u8 {
        if self.pods[pod].is_of_bundle() { pod as u8 } else { self.pods[pod].number }
    }

    pub(crate) fn save_slots(&mut self, slots: Slots) -> Result<(), FlashError> {
        self.store(SLOTS, &|_, buffer| write(&slots, buffer))
    }

    pub(crate) fn read_slots(&mut self) -> Option<Slots> {
        postcard::from_bytes(self.fetch(SLOTS)?).ok()
    }

    #[inline(never)]
    pub(crate) fn fetch(&mut self, key: u8) -> Option<&[u8]> {
        let (mut log, scratch, _) = self.log();
        block_on(log.fetch_item(scratch, &key)).ok()?
    }

    /// Stores a value. If the log is corrupt or full, erases it and rewrites all state.
    pub(crate) fn store(&mut self, key: u8, value: Write<'_>) -> Result<(), FlashError> {
        let Err(error) = self.append(key, value) else { return Ok(()) };
        self.record_event(NodeEvent::StateFailed);
        if !matches!(error, Error::Corrupted { .. } | Error::FullStorage) {
            return Err(FlashError);
        }
        let slots = self.slots;
        block_on(self.log().0.erase_all())
            .and_then(|()| self.append(SLOTS, &|_, buffer| write(&slots, buffer)))
            .and_then(|()| self.rewrite_table())
            .and_then(|()| self.append(key, value))
            .map(|()| self.pods.iter_mut().for_each(|pod| pod.is_unsaved = true))
            .map_err(|_| FlashError)
    }

    #[inline(never)]
    pub(crate) fn append(&mut self, key: u8, value: Write<'_>) -> Result<(), Error<NorFlashErrorKind>> {
        let (mut log, scratch, node) = self.log();
        let stored = block_on(log.store_item(scratch, &key, &DirectValue(value, node)));
        let bytes = log.flash().written;
        self.write_budget.add(self.hardware.clock.now(), bytes);
        stored
    }

    fn log(&mut self) -> (Log<'_>, &mut [u8], &Node) {
        self.cached_response = None;
        let place = self.board.state();
        // Without the cache, compacting a full sector would read the whole sector for each record in it.
        let cache = Cache::new(Uncached, Uncached, ArrayKeyPointers::new());
        let sectors =
            Sectors { flash: self.hardware.flash, watchdog: self.hardware.watchdog, start: place.start, written: 0 };
        (MapStorage::new(sectors, const { MapConfig::new(0..2 * SECTOR as u32) }, cache), self.scratch, &self.node)
    }
}

type Log<'a> = MapStorage<u8, Sectors<'a>, Cache<Uncached, Uncached, ArrayKeyPointers<u8, { MAX_PODS + 1 }>, u8>>;
pub(crate) type Write<'a> = &'a dyn Fn(&Node, &mut [u8]) -> Option<usize>;

/// A value that is serialized directly into the log's buffer.
struct DirectValue<'a>(Write<'a>, &'a Node);

impl Value<'_> for DirectValue<'_> {
    fn serialize_into(&self, buffer: &mut [u8]) -> Result<usize, SerializationError> {
        self.0(self.1, buffer).ok_or(SerializationError::BufferTooSmall)
    }

    fn deserialize_from(_: &[u8]) -> Result<(Self, usize), SerializationError> {
        Err(SerializationError::InvalidFormat)
    }
}

/// The flash sectors that hold the log.
struct Sectors<'a> {
    flash: &'a mut dyn Flash,
    watchdog: &'a mut dyn Watchdog,
    start: usize,
    written: u64,
}

impl ErrorType for Sectors<'_> {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Sectors<'_> {
    const READ_SIZE: usize = 1;

    async fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), NorFlashErrorKind> {
        self.watchdog.feed();
        // SAFETY: the range is within the flash, and the bytes are copied immediately.
        let all = unsafe { self.flash.bytes(self.start..self.start + self.capacity()) };
        bytes.copy_from_slice(all.get(at as usize..at as usize + bytes.len()).ok_or(NorFlashErrorKind::OutOfBounds)?);
        Ok(())
    }

    fn capacity(&self) -> usize {
        2 * SECTOR
    }
}

impl NorFlash for Sectors<'_> {
    const WRITE_SIZE: usize = 4;
    const ERASE_SIZE: usize = SECTOR;

    async fn erase(&mut self, from: u32, to: u32) -> Result<(), NorFlashErrorKind> {
        let erased = (from..to).step_by(SECTOR).try_for_each(|at| self.flash.erase(self.start + at as usize));
        erased.map_err(|FlashError| NorFlashErrorKind::Other)
    }

    async fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), NorFlashErrorKind> {
        self.written += bytes.len() as u64;
        self.flash.write(self.start + at as usize, bytes).map_err(|FlashError| NorFlashErrorKind::Other)
    }
}
