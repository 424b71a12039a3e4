//! Connects the local server, the queues and the upstream client. Times are durations since the start.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use husk_guest::{error, warn};
use mqtt_proto::TopicFilter;

use crate::local::Server;
use crate::queue::{Disk, Options, Queue, Record, WhenFull};
use crate::settings::Settings;
use crate::upstream::{Failure, Upstream};

/// Ratio of the queue's capacity to the space for refused messages.
const REFUSED_RATIO: u64 = 16;
/// Interval between polls while work is unfinished, such as a connection attempt or a read that has failed.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The state that outlives the container.
pub(crate) struct Storage {
    pub(crate) queue: Box<dyn Disk>,
    pub(crate) refused: Box<dyn Disk>,
    pub(crate) obsolete_filters: Vec<TopicFilter>,
}

pub(crate) struct Bridge {
    pub(crate) settings: Rc<Settings>,
    pub(crate) local: Server,
    pub(crate) upstream: Upstream,
    pub(crate) queue: Queue,
    /// The dead-letter queue, for messages that the broker refuses.
    pub(crate) refused: Queue,
    /// Number of refused messages that could not be stored.
    pub(crate) refused_unsaved: u64,
    next_full_warning: Duration,
}

impl Bridge {
    pub(crate) fn open(settings: Rc<Settings>, storage: Storage, seed: u64) -> io::Result<Self> {
        let capacity = settings.queue.capacity / REFUSED_RATIO;
        let mut bridge = Self {
            local: Server::new(settings.clone()),
            upstream: Upstream::new(settings.clone(), storage.obsolete_filters, seed),
            queue: Queue::open(storage.queue, settings.queue)?,
            refused: Queue::open(
                storage.refused,
                Options { capacity, when_full: WhenFull::DropOldest, ..settings.queue },
            )?,
            refused_unsaved: 0,
            next_full_warning: Duration::ZERO,
            settings,
        };

        if bridge.settings.retry_refused {
            bridge.requeue_refused(Duration::ZERO);
        }
        Ok(bridge)
    }

    /// Does the work that is due. The driver calls this after it has passed on the input of all sockets.
    pub(crate) fn poll(&mut self, now: Duration) {
        self.queue.retry_unreadable(now);
        self.refused.retry_unreadable(now);

        self.local.poll(&mut self.queue, now);
        for queue in [&mut self.queue, &mut self.refused] {
            if queue.commit_due().is_some_and(|due| due <= now) {
                queue.commit(now);
            }
        }

        self.local.transmit(&self.queue, now);
        if let Err(failure) = self.upstream.poll(&mut self.queue, &mut self.local, now) {
            self.upstream_failed(&failure, now);
        }

        if !self.queue.has_room() && now >= self.next_full_warning {
            warn!("the queue is full: QoS 0 messages are dropped and others wait; restore the uplink or add space");
            self.next_full_warning = now + FULL_WARNING_INTERVAL;
        }
    }

    /// Returns the time after which [`Self::poll`] must be called even without input.
    pub(crate) fn sleep_time(&self, now: Duration) -> Duration {
        let queues = [&self.queue, &self.refused];
        let is_busy =
            queues.iter().any(|queue| queue.has_unreadable()) || (self.upstream.is_connected() && self.queue.len() > 0);
        let timer = if is_busy { now } else { self.local.next_timer(now).min(self.upstream.next_timer()) };

        let commits = queues.into_iter().filter_map(Queue::commit_due);
        commits.fold(timer.max(now + BUSY_INTERVAL), Duration::min).saturating_sub(now)
    }

    pub(crate) fn receive_upstream(&mut self, bytes: &[u8], now: Duration) {
        let was_connected = self.upstream.is_connected();
        if let Err(failure) = self.upstream.receive(bytes, &mut self.queue, &mut self.local, now) {
            self.upstream_failed(&failure, now);
        }

        // The link may not last until the next retry.
        if !was_connected && self.upstream.is_connected() {
            self.queue.expedite_retries();
        }
    }

    pub(crate) fn upstream_failed(&mut self, failure: &Failure, now: Duration) {
        let Some(Record { sequence, message }) = self.upstream.fail(failure, now) else { return };
        error!(
            "the broker refuses a message of {} bytes on {}; check its limits and access rules, then set RETRY_REFUSED",
            message.payload.len(),
            message.topic
        );

        // Waiting for space could take forever, because the blocked queue may be what fills the disk.
        if self.refused.has_room() {
            self.refused.push(message, now);
            self.refused.commit(now);
        } else {
            self.refused_unsaved += 1;
        }
        self.queue.release(sequence);
    }

    /// Moves refused messages to the end of the queue, as far as it has room.
    fn requeue_refused(&mut self, now: Duration) {
        let mut copied: Vec<u64> = Vec::new();
        while self.queue.has_room()
            && let Some(record) = self.refused.get(copied.last().map_or(0, |last| last + 1), now)
        {
            copied.push(record.sequence);
            self.queue.push(record.message, now);
        }

        self.queue.commit(now);
        if self.queue.durable_end() == self.queue.end() {
            copied.into_iter().for_each(|sequence| self.refused.release(sequence));
            self.refused.commit(now);
        }
    }
}
