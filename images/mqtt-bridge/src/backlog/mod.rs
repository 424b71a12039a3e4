//! Selects the next message for the broker: one with priority, a probe, a formerly parked one, or the oldest of the queue.

mod breakers;
mod parked;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use self::breakers::Breakers;
pub(crate) use self::parked::Parked;
use crate::message::{Message, fingerprint, matches_any};
use crate::queue::{Queue, Record, WhenFull};
use crate::settings::Settings;

/// Ratio of `QUEUE_SIZE` to the additional space for parked messages.
const RESERVE_RATIO: u64 = 16;
/// Maximum distance between the oldest unsettled record of the queue and the next one to send.
const MAX_LEAD: u64 = 16_384;
/// Maximum number of records that have overtaken the backlog, or wait to do so.
const MAX_URGENT: usize = 16_384;
/// Number of bytes that are skipped or moved before the sockets have their turn.
const MAX_STEP: usize = 256 << 10;
const MAX_SUPERSEDED: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Queue,
    Parked,
    /// A parked record that tests the breaker with this sample.
    Probe(u64),
}

/// A message on its way to the broker. It must return to the [`Backlog`] as delivered, failed or parked.
pub(crate) struct Item {
    pub(crate) record: Record,
    pub(crate) source: Source,
}

/// The state of a record that cannot leave the queue before the older ones.
#[derive(Clone, Copy)]
enum Progress {
    InFlight,
    Delivered,
    /// It has a copy with this sequence number, which may not be durable yet.
    Parked(u64),
}

pub(crate) struct Backlog {
    settings: Rc<Settings>,
    pub(crate) parked: Parked,
    pub(crate) breakers: Breakers,
    progress: BTreeMap<u64, Progress>,
    next_queued: u64,
    /// The unsent records of the queue that match `MQTT_PRIORITY`, up to `inspected`.
    urgent: VecDeque<u64>,
    inspected: u64,
    /// Position of the search for parked records that no breaker holds.
    next_parked: u64,
    parked_in_flight: VecDeque<u64>,
    is_probing: bool,
    /// The end of the parked records when a retained message overtook them, by the fingerprint of its topic.
    superseded: BTreeMap<u64, u64>,
    /// Whether a record of the queue was delivered since the last poll.
    has_delivered: bool,
    /// Whether a search or move has stopped at [`MAX_STEP`].
    pub(crate) has_yielded: bool,
    pub(crate) forwarded: u64,
}

impl Backlog {
    pub(crate) fn new(settings: Rc<Settings>, parked: Parked) -> Self {
        Self {
            breakers: Breakers::new(settings.max_backoff),
            settings,
            parked,
            progress: BTreeMap::new(),
            next_queued: 0,
            urgent: VecDeque::new(),
            inspected: 0,
            next_parked: 0,
            parked_in_flight: VecDeque::new(),
            is_probing: false,
            superseded: BTreeMap::new(),
            has_delivered: false,
            has_yielded: false,
            forwarded: 0,
        }
    }

    /// Maintains the stored messages. `is_needed` is whether a publisher of a deliverable message waits for room.
    pub(crate) fn poll(&mut self, queue: &mut Queue, is_needed: bool, now: Duration) {
        self.has_yielded = false;
        self.find_urgent(queue);
        self.parked.poll(now);
        self.release(queue);

        let is_needed = std::mem::take(&mut self.has_delivered) || is_needed;
        self.make_room(queue, is_needed, now);
        queue.lend(self.parked.queue.bytes().saturating_sub(self.reserve()));
    }

    pub(crate) fn next_timer(&self) -> Duration {
        self.parked.next_timer()
    }

    /// Returns the time at which [`Self::take`] may return a parked record.
    pub(crate) fn next_retry(&self) -> Duration {
        if self.next_parked.max(self.parked.queue.start()) < self.parked.queue.durable_end() {
            Duration::ZERO
        } else if self.is_probing {
            Duration::MAX
        } else {
            self.breakers.next_probe().map_or(Duration::MAX, |(due, ..)| due)
        }
    }

    /// Returns whether the queue has records that [`Self::take`] has not returned.
    pub(crate) fn has_unsent(&self, queue: &Queue) -> bool {
        self.next_queued.max(queue.start()) < queue.end()
    }

    pub(crate) fn take(&mut self, queue: &mut Queue, now: Duration) -> Option<Item> {
        if let Some(item) = self.take_urgent(queue, now) {
            return Some(item);
        }
        let Some(mut item) = self.take_probe(now).or_else(|| self.take_parked(now)) else {
            return self.take_queued(queue, now);
        };

        self.parked_in_flight.push_back(item.record.sequence);
        self.clear_outdated_retain(&mut item.record);
        Some(item)
    }

    pub(crate) fn delivered(&mut self, Item { record, source }: Item, queue: &mut Queue, now: Duration) {
        if self.breakers.accept(&record.message, now) {
            self.next_parked = 0;
        }

        if source == Source::Queue {
            self.supersede(&record.message, self.parked.queue.end());
            self.progress.insert(record.sequence, Progress::Delivered);
            self.release(queue);
            self.has_delivered = true;
            self.forwarded += 1;
            return;
        }

        self.parked_in_flight.retain(|sequence| *sequence != record.sequence);
        self.supersede(&record.message, record.sequence);
        if let Source::Probe(sample) = source {
            self.is_probing = false;
            self.next_parked = 0;
            self.breakers.probe_succeeded(sample, &record);
            if sample != record.sequence {
                // This probe is sent again in its turn, so that the newest message of a topic arrives last.
                return;
            }
        }
        self.parked.remove(&record);
        self.forwarded += 1;
    }

    /// Parks a message that has used up its attempts, and opens a breaker for it.
    pub(crate) fn failed(&mut self, item: &Item, now: Duration) {
        let sequence = self.park(item, now);
        if let Source::Probe(sample) = item.source {
            self.is_probing = false;
            self.breakers.probe_failed(sample, now);
        } else {
            self.breakers.trip(&item.record.message, sequence, now);
        }
    }

    /// Parks a message, and returns its sequence number among the parked ones.
    pub(crate) fn park(&mut self, Item { record, source }: &Item, now: Duration) -> u64 {
        if *source != Source::Queue {
            self.parked_in_flight.retain(|sequence| *sequence != record.sequence);
            if *source == Source::Parked || !self.breakers.holds(record) {
                self.next_parked = self.next_parked.min(record.sequence);
            }
            return record.sequence;
        }

        let sequence = self.parked.push(record.message.clone(), now);
        self.progress.insert(record.sequence, Progress::Parked(sequence));
        sequence
    }

    /// Makes all progress durable, before the bridge stops.
    pub(crate) fn flush(&mut self, queue: &mut Queue, now: Duration) {
        self.parked.save(now);
        self.release(queue);
        queue.commit(now);
    }

    fn find_urgent(&mut self, queue: &Queue) {
        let unsent = self.next_queued.max(queue.start());
        while self.urgent.front().is_some_and(|first| *first < unsent) {
            self.urgent.pop_front();
        }
        if self.urgent.len() + self.progress.len() >= MAX_URGENT {
            return;
        }

        self.inspected = queue.inspect(self.inspected.max(unsent), |record| {
            // An interrupted commit can leave second copies behind.
            let is_new = self.urgent.back().is_none_or(|last| *last < record.sequence);
            if is_new && matches_any(&self.settings.priority, &record.message.topic) {
                self.urgent.push_back(record.sequence);
            }
        });
        self.has_yielded |= self.inspected < queue.end();
    }

    fn take_urgent(&mut self, queue: &mut Queue, now: Duration) -> Option<Item> {
        loop {
            let sequence = *self.urgent.front()?;
            let record = queue.get(sequence, now)?;
            self.urgent.pop_front();

            if record.sequence == sequence && sequence >= self.next_queued && !self.breakers.covers(&record.message) {
                self.progress.insert(sequence, Progress::InFlight);
                return Some(Item { record, source: Source::Queue });
            }
        }
    }

    fn take_probe(&mut self, now: Duration) -> Option<Item> {
        while !self.is_probing {
            let (_, sample, sequence) = self.breakers.next_probe().filter(|(due, ..)| *due <= now)?;
            if sequence >= self.parked.queue.durable_end() {
                return None;
            }

            let is_available = self.parked.contains(sequence) && !self.parked_in_flight.contains(&sequence);
            match self.parked.queue.get(sequence, now) {
                Some(record) if is_available && record.sequence == sequence => {
                    self.is_probing = true;
                    return Some(Item { record, source: Source::Probe(sample) });
                }
                None if self.parked.queue.is_read_failing() => return None,
                _ => {
                    self.breakers.forget(sequence);
                    self.next_parked = 0;
                }
            }
        }
        None
    }

    fn take_parked(&mut self, now: Duration) -> Option<Item> {
        let mut skipped = 0;
        while skipped < MAX_STEP && !self.has_yielded {
            let Some(record) = self.parked.queue.get(self.next_parked, now) else {
                if !self.parked.queue.is_read_failing() {
                    self.next_parked = self.parked.queue.durable_end();
                }
                return None;
            };
            self.next_parked = record.sequence + 1;

            let is_available =
                self.parked.contains(record.sequence) && !self.parked_in_flight.contains(&record.sequence);
            if is_available && !self.breakers.holds(&record) {
                return Some(Item { record, source: Source::Parked });
            }
            skipped += record.stored_len();
        }

        self.has_yielded = true;
        None
    }

    fn take_queued(&mut self, queue: &mut Queue, now: Duration) -> Option<Item> {
        let mut skipped = 0;
        while skipped < MAX_STEP {
            self.release(queue);
            if self.next_queued >= queue.start() + MAX_LEAD || !self.parked.has_room() {
                return None;
            }

            let item = Item { record: queue.get(self.next_queued, now)?, source: Source::Queue };
            let sequence = item.record.sequence;
            self.next_queued = sequence + 1;
            skipped += item.record.stored_len();

            if self.progress.contains_key(&sequence) {
                continue;
            }
            if !self.breakers.covers(&item.record.message) {
                self.progress.insert(sequence, Progress::InFlight);
                return Some(item);
            }
            self.park(&item, now);
        }

        self.has_yielded = true;
        None
    }

    /// Removes the oldest records from the queue, as far as they are delivered or durably parked.
    fn release(&mut self, queue: &mut Queue) {
        while let Some(first) = self.progress.first_entry() {
            let is_settled = match *first.get() {
                Progress::InFlight => false,
                Progress::Delivered => true,
                // On a full disk, only the original's space makes room for the copy.
                Progress::Parked(copy) => {
                    copy < self.parked.queue.durable_end()
                        || (self.parked.queue.is_disk_full() && *first.key() < queue.durable_end())
                }
            };
            if !is_settled || *first.key() >= self.next_queued.max(queue.start() + 1) {
                return;
            }
            queue.release(first.remove_entry().0);
        }
    }

    /// Reclaims the space of delivered records, or else drops parked ones that would stop the other topics.
    fn make_room(&mut self, queue: &mut Queue, is_needed: bool, now: Duration) {
        let options = self.settings.queue;
        let parked = self.parked.queue.bytes();
        let is_disk_full = queue.is_disk_full() || self.parked.queue.is_disk_full();
        let is_full = parked > self.reserve() && parked + queue.bytes() >= options.capacity + self.reserve();

        // Compaction rewrites the undelivered records, so it waits until it is cheap or necessary.
        let garbage = self.parked.garbage();
        if garbage > self.reserve() && (garbage > parked / 2 || is_full || parked > options.capacity) && !is_disk_full {
            return self.compact(now);
        }

        let is_in_the_way = match options.when_full {
            _ if is_disk_full => is_needed && parked > queue.bytes(),
            WhenFull::Block | WhenFull::Grow => {
                is_needed && parked > options.capacity && self.breakers.topics().next().is_some()
            }
            WhenFull::DropOldest => is_full,
        };
        let may_evict = is_in_the_way && self.settings.refused_full == WhenFull::DropOldest;
        if may_evict && self.parked.evict(now) && is_disk_full {
            // Otherwise the next poll would still find the disk full.
            self.parked.queue.commit(now);
            queue.commit(now);
        }
    }

    /// Moves the oldest parked records to the end, so that the delivered ones between them can be removed.
    fn compact(&mut self, now: Duration) {
        if !self.parked_in_flight.is_empty() || !self.parked.queue.has_room() {
            return;
        }

        let end = self.parked.queue.end();
        let mut originals: Vec<Record> = Vec::new();
        let mut size = 0;
        while size < MAX_STEP.min(self.reserve() as usize / 2)
            && let Some(mut record) = self.parked.queue.get(originals.last().map_or(0, |last| last.sequence + 1), now)
            && record.sequence < end
        {
            if self.parked.contains(record.sequence) {
                self.clear_outdated_retain(&mut record);
                self.breakers.moved(record.sequence, self.parked.push(record.message.clone(), now));
            }
            size += record.stored_len();
            originals.push(record);
        }

        self.parked.queue.commit(now);
        if self.parked.queue.durable_end() == self.parked.queue.end() {
            originals.iter().for_each(|record| self.parked.remove(record));
            self.has_yielded |= !originals.is_empty();
        } else {
            self.next_parked = 0;
        }
    }

    /// Records that the broker has a message that is newer than the parked ones before `end`.
    fn supersede(&mut self, message: &Message, end: u64) {
        if message.retain && self.parked.queue.start() < end {
            if self.superseded.len() >= MAX_SUPERSEDED {
                self.superseded.pop_first();
            }
            let known = self.superseded.entry(fingerprint(message.topic.as_bytes())).or_default();
            *known = end.max(*known);
        }
    }

    /// Keeps a parked message from replacing a newer retained one at the broker.
    fn clear_outdated_retain(&self, record: &mut Record) {
        let end = self.superseded.get(&fingerprint(record.message.topic.as_bytes()));
        record.message.retain &= end.is_none_or(|end| record.sequence >= *end);
    }

    fn reserve(&self) -> u64 {
        self.settings.queue.capacity / RESERVE_RATIO
    }
}
