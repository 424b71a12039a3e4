//! Connects the local server, the queues and the upstream client. Times are durations since the start.

mod alarms;
mod duties;

use std::io;
use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::TopicFilter;

use self::alarms::Alarms;
use self::duties::Duties;
use crate::backlog::{Backlog, Parked};
use crate::budget::Budget;
use crate::local::Server;
use crate::queue::{Counters, Disk, Options, Queue, Snapshot, Subject, WhenFull};
use crate::settings::Settings;
use crate::upstream::{Failure, Upstream};

/// Minimum time between commits of parked messages, for which no publisher waits.
const PARK_INTERVAL: Duration = Duration::from_secs(5);
/// Time from which early commits can borrow. On average, they are no more frequent than the commit interval allows.
const COMMIT_BURST: Duration = Duration::from_secs(1000);
/// Interval between polls while work is unfinished, such as a connection attempt or a read that has failed.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a stalled publisher waits for a connected broker, whose acknowledgement saves a commit.
const BROKER_GRACE: Duration = Duration::from_secs(1);

/// The state that outlives the container.
pub(crate) struct Storage {
    pub(crate) queue: Box<dyn Disk>,
    pub(crate) parked: Box<dyn Disk>,
    /// The dead-letter queue that an earlier version has left after a rollback.
    pub(crate) refused: Option<Box<dyn Disk>>,
    pub(crate) snapshots: Rc<dyn Disk>,
    pub(crate) obsolete_filters: Vec<TopicFilter>,
}

pub(crate) struct Bridge {
    pub(crate) settings: Rc<Settings>,
    pub(crate) local: Server,
    pub(crate) upstream: Upstream,
    pub(crate) queue: Queue,
    pub(crate) duties: Duties,
    commits: Budget,
    alarms: Alarms,
}

impl Bridge {
    pub(crate) fn open(settings: Rc<Settings>, storage: Storage, seed: u64) -> io::Result<Self> {
        let queue = Queue::open(storage.queue, settings.queue)?;

        // A message that is parked before the end of its commit delay is written only once.
        let delay = settings.queue.commit_delay.unwrap_or_default() * 9 / 10;
        let commit_interval = settings.queue.commit_interval.max(delay).max(PARK_INTERVAL);
        let options = Options { when_full: WhenFull::Grow, commit_interval, commit_delay: None, ..settings.queue };
        let marks = Snapshot::new(storage.snapshots.clone(), Subject::Unparked);
        let mut parked = Parked::new(Queue::open(storage.parked, options)?, marks);
        if let Some(disk) = storage.refused {
            parked.import(Queue::open(disk, options)?, Duration::ZERO);
        }

        let duties = Duties::new(parked.len());
        let backlog = Backlog::new(settings.clone(), parked);
        Ok(Self {
            local: Server::new(settings.clone(), Snapshot::new(storage.snapshots, Subject::Sessions)),
            upstream: Upstream::new(settings.clone(), backlog, storage.obsolete_filters, seed),
            queue,
            duties,
            commits: Budget::new(COMMIT_BURST),
            alarms: Alarms::default(),
            settings,
        })
    }

    pub(crate) fn parked(&self) -> &Parked {
        &self.upstream.backlog.parked
    }

    pub(crate) fn file_counters(&self) -> [&Counters; 4] {
        let parked = self.parked();
        [&self.queue.counters, &parked.queue.counters, &parked.snapshot.counters, &self.local.store.snapshot.counters]
    }

    /// Returns each reason for dropping messages, with their number and the remedy.
    pub(crate) fn drops(&self) -> [(&'static str, u64, &'static str); 9] {
        let local = &self.local.counters;
        [
            ("queue_full", local.queue_full, "publish at QoS 1, or increase QUEUE_SIZE"),
            ("evicted", self.queue.counters.evicted, "increase QUEUE_SIZE"),
            (
                "damaged",
                self.file_counters().iter().map(|file| file.damaged).sum(),
                "unless the power was cut, check the disk",
            ),
            ("refused", self.parked().evicted, "check the broker's limits and access rules"),
            ("not_forwarded", local.not_forwarded, "add the topic to MQTT_FORWARD"),
            ("too_large", self.upstream.counters.too_large, "increase MAX_PACKET_SIZE"),
            ("no_subscriber", local.no_subscriber, "start a subscriber, or narrow MQTT_SUBSCRIBE"),
            ("slow_subscriber", local.slow_subscriber, "check the local subscribers"),
            ("retained_full", local.retained_full, "retain fewer messages"),
        ]
    }

    /// Does the work that is due. The driver calls this after it has passed on the input of all sockets.
    pub(crate) fn poll(&mut self, now: Duration) {
        self.queue.retry_unreadable(now);
        self.local.poll(&mut self.queue, now);

        let is_needed = self.upstream.is_connected() && self.has_deliverable_held();
        self.upstream.backlog.poll(&mut self.queue, is_needed, now);
        self.commit_if_due(now);

        self.local.transmit(&self.queue, now);
        if let Err(failure) = self.upstream.poll(&mut self.queue, &mut self.local, now) {
            self.upstream_failed(&failure, now);
        }

        self.raise_alarms(now);
        self.report_duties(now);
    }

    /// Returns the time after which [`Self::poll`] must be called even without input.
    pub(crate) fn sleep_time(&self, now: Duration) -> Duration {
        let backlog = &self.upstream.backlog;
        if backlog.has_yielded {
            return Duration::ZERO;
        }

        let is_busy = self.queue.has_unreadable() || backlog.parked.queue.has_unreadable();
        let timers = [
            self.local.next_timer(now),
            self.upstream.next_timer(&self.queue, &self.local),
            backlog.next_timer(),
            self.alarms.next_timer(),
            self.duties.next_timer(),
        ];
        let timer = if is_busy { now } else { timers.into_iter().fold(Duration::MAX, Duration::min) };

        let exact = self.queue.commit_due().into_iter().chain(self.upstream.next_send());
        exact.fold(timer.max(now + BUSY_INTERVAL), Duration::min).saturating_sub(now)
    }

    pub(crate) fn receive_upstream(&mut self, bytes: &[u8], now: Duration) {
        let was_connected = self.upstream.is_connected();
        if let Err(failure) = self.upstream.receive(bytes, &mut self.queue, &mut self.local, now) {
            self.upstream_failed(&failure, now);
        }

        // The link may not last until the next retry.
        if !was_connected && self.upstream.is_connected() {
            self.queue.expedite_retries();
            self.local.clients.values_mut().for_each(|client| client.stall.reset());
        }
    }

    pub(crate) fn upstream_failed(&mut self, failure: &Failure, now: Duration) {
        self.upstream.fail(failure, now);
        self.local.refresh_failed();
    }

    /// Saves all state, and ends the connection to the broker.
    pub(crate) fn stop(&mut self, now: Duration) {
        self.upstream.backlog.flush(&mut self.queue, now);
        self.local.flush(now);
        self.upstream.disconnect();
        self.report_losses(Duration::MAX);
    }

    /// Returns whether a message that would not be parked waits for room in the queue.
    fn has_deliverable_held(&self) -> bool {
        let breakers = &self.upstream.backlog.breakers;
        let mut held = self.local.clients.values().flat_map(|client| client.held());
        held.any(|message| self.settings.topics.is_forwarded(&message.topic) && !breakers.covers(message))
    }

    fn has_waiting_publisher(&mut self, now: Duration) -> bool {
        let grace = if self.upstream.is_connected() { BROKER_GRACE } else { BUSY_INTERVAL };
        self.local.clients.values_mut().any(|client| match self.settings.queue.commit_delay {
            Some(_) => client.is_stalled(self.queue.durable_end(), grace, now),
            None => client.is_in_lockstep(),
        })
    }

    fn commit_if_due(&mut self, now: Duration) {
        let Some(due) = self.queue.commit_due() else { return };
        let earliest =
            if self.settings.commits_early { self.commits.available_at() } else { self.queue.interval_end() };
        let is_early = earliest <= now
            && !self.queue.is_failing()
            && self.queue.durable_end() < self.queue.end()
            && self.has_waiting_publisher(now);

        if due <= now || is_early {
            self.queue.commit(now);
            self.commits.spend(self.settings.queue.commit_interval, now);
        }
    }
}
