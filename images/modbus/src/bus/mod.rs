//! The devices on one serial port or behind one TCP server, which handle one request at a time.

mod event;
mod faults;
pub(crate) mod frame;
mod line;
mod outstanding;
pub(crate) mod plan;
mod poll;
mod poller;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use husk_guest::warn;
use mqtt_client::link::{Link, Wakeup};

pub(crate) use self::event::{Event, Failure, Outcome, Query, Reading, Rejection, Reply, Response, Write, WriteError};
use self::frame::{MIN_RESPONSE, hex};
use self::line::Line;
use self::outstanding::Outstanding;
pub(crate) use self::poller::Poller;
use self::schedule::{Job, Purpose};
use crate::map::{Endpoint, Map};

/// Maximum number of waiting writes for one device.
const MAX_WRITES: usize = 32;

/// Interval at which waiting writes are checked for their expiry and for the end of a back-off.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Ratio of the bus time that is reserved for responsive devices to the time spent on dead ones.
const RESERVED_RATIO: u32 = 4;

/// Time for which a server that hides its units' IDs gets no request after an unanswered one, in timeouts.
const QUIET_TIMEOUTS: u32 = 3;

/// Time after a request within which the end of a connection may have crossed it.
const CROSSING_TIME: Duration = Duration::from_millis(100);

/// A request that has been sent.
struct Transaction {
    job: Job,
    write: Option<Write>,
    sent: Duration,
}

/// The state of a unit ID, which outlasts changes to the map.
#[derive(Default)]
struct Unit {
    outstanding: Outstanding,
    /// The earliest time of the next write, if the previous one was unanswered.
    write_retry_at: Option<Duration>,
}

pub(crate) struct Bus {
    pub(crate) endpoint: Endpoint,
    /// Whether the bus emits [`Event::Trace`].
    pub(crate) is_traced: bool,
    line: Line,
    pollers: Vec<Poller>,
    units: BTreeMap<u8, Unit>,
    /// The devices that replace the current ones when the transaction ends.
    next_devices: Option<Map>,
    writes: Vec<Write>,
    queries: Vec<Query>,
    events: Vec<Event>,
    transaction: Option<Transaction>,
    /// The ID of the next transaction.
    transaction_id: u16,
    previous: Purpose,
    /// The time before which no dead device is retried.
    reserved_until: Duration,
    /// The time from which a query may delay a poll.
    query_turn: Duration,
    /// Whether the server may replace unit IDs, so that one unit's response can pass for another's.
    hides_units: bool,
    /// The time before which nothing is sent.
    quiet_until: Duration,
}

impl Bus {
    pub(crate) fn new(endpoint: Endpoint, link: Box<dyn Link>) -> Self {
        Self {
            line: Line::new(&endpoint, link),
            endpoint,
            is_traced: false,
            pollers: Vec::new(),
            units: BTreeMap::new(),
            next_devices: None,
            writes: Vec::new(),
            queries: Vec::new(),
            events: Vec::new(),
            transaction: None,
            transaction_id: 1,
            previous: Purpose::Poll,
            reserved_until: Duration::ZERO,
            query_turn: Duration::ZERO,
            hides_units: true,
            quiet_until: Duration::ZERO,
        }
    }

    /// Switches to the map's devices on this bus. Unchanged devices keep their schedules and their waiting writes.
    pub(crate) fn configure(&mut self, map: &Map) {
        self.reject_writes(|write| !map.contains(&write.device), || Rejection::Cancelled);
        self.next_devices = Some(map.iter().filter(|device| device.endpoint == self.endpoint).cloned().collect());
    }

    /// Returns whether the bus has no devices and no request in progress.
    pub(crate) fn is_finished(&self) -> bool {
        self.pollers.is_empty() && self.next_devices.is_none() && self.queries.is_empty() && self.transaction.is_none()
    }

    /// Returns whether a write has been sent and has no result yet.
    pub(crate) fn is_writing(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.write.is_some())
    }

    /// Returns the pollers of the devices that are in the current map.
    pub(crate) fn pollers(&self) -> impl Iterator<Item = &Poller> {
        self.pollers.iter().filter(|poller| self.next_devices.as_ref().is_none_or(|next| next.contains(&poller.device)))
    }

    /// Queues a write, which is sent at most once.
    pub(crate) fn write(&mut self, write: Write) {
        if self.writes.iter().filter(|other| other.device.unit == write.device.unit).count() < MAX_WRITES {
            self.writes.push(write);
        } else {
            self.events.push(write.finish(Err(Rejection::QueueFull.into())));
        }
    }

    /// Queues a query, which results in one [`Event::Answer`].
    pub(crate) fn query(&mut self, query: Query) {
        self.queries.push(query);
    }

    /// Makes progress without blocking.
    pub(crate) fn advance(&mut self, now: Duration, wakeup: &mut Wakeup) -> Vec<Event> {
        self.reject_writes(|write| now >= write.expires, || Rejection::Expired);

        if let Some(Transaction { job, sent, .. }) = &self.transaction
            && let Some(response) = self.line.receive(&job.request, *sent + job.timeout(), now)
            && let Some(transaction) = self.transaction.take()
        {
            self.complete(transaction, response, now);
        }

        if self.transaction.is_none() {
            self.collect_readings(now);
            self.replace_devices(now);
            self.collect_readings(now);
            self.start(now, wakeup);
        }

        if let Some(Transaction { job, sent, .. }) = &self.transaction {
            wakeup.within((*sent + job.timeout()).saturating_sub(now));
            self.line.register(wakeup);
        }
        if !self.writes.is_empty() {
            wakeup.within(WRITE_CHECK_INTERVAL);
        }
        std::mem::take(&mut self.events)
    }

    fn reject_writes(&mut self, select: impl Fn(&Write) -> bool, reason: fn() -> Rejection) {
        let rejected = self.writes.extract_if(.., |write| select(write));
        self.events.extend(rejected.map(|write| write.finish(Err(reason().into()))));
    }

    fn replace_devices(&mut self, now: Duration) {
        let Some(devices) = self.next_devices.take() else { return };

        let mut old = std::mem::take(&mut self.pollers);
        for poller in old.iter_mut().filter(|poller| !devices.contains(&poller.device)) {
            self.events.extend(poller.interrupt(now).into_iter().map(Event::Reading));
        }

        for device in devices {
            self.pollers.push(match old.iter().position(|poller| poller.device.unit == device.unit) {
                Some(index) => old.swap_remove(index).reconfigured(device, now),
                None => Poller::new(device, now),
            });
        }
    }

    fn collect_readings(&mut self, now: Duration) {
        self.events.extend(self.pollers.iter_mut().flat_map(|poller| poller.advance(now)).map(Event::Reading));
    }

    fn start(&mut self, now: Duration, wakeup: &mut Wakeup) {
        let job = match self.next_job(now) {
            Ok(job) => job,
            Err(time) => {
                self.line.waiting_since = None;
                return wakeup.within(time.saturating_sub(now));
            }
        };

        let ready = self.line.prepare(&job.device, now, wakeup);
        let stray = std::mem::take(&mut self.line.stray);
        if !stray.is_empty() {
            self.trace(None, &|| format!("? {}", hex(&stray)));
            self.record_unexpected(stray.len(), now);
        }
        if ready == Ok(false) {
            return;
        }

        self.transaction_id = self.transaction_id.wrapping_add(1);
        self.previous = job.purpose;
        let write = if let Purpose::Write(position) = job.purpose { Some(self.writes.remove(position)) } else { None };
        if let Err(failure) = ready.and_then(|_| self.line.send(&job.request)) {
            self.fail_unsent(Transaction { job, write, sent: now }, failure, now);
            return wakeup.within(Duration::ZERO);
        }

        self.trace(Some(job.device.unit), &|| {
            let meaning =
                job.request.span.map_or(format!("function {}", job.request.function()), |span| span.to_string());
            format!("> {} ({meaning})", hex(&job.request.bytes))
        });
        if let Some(poller) = self.poller(&job).filter(|_| job.purpose == Purpose::Poll) {
            poller.is_between_polls = false;
        }
        if let Some(outstanding) = self.outstanding(&job) {
            outstanding.record_request(&job.request, job.timeout(), now);
        }
        self.transaction = Some(Transaction { job, write, sent: now });
    }

    fn fail_unsent(&mut self, transaction: Transaction, failure: Failure, now: Duration) {
        let job = &transaction.job;
        let response = Err(failure.clone());
        self.trace(Some(job.device.unit), &|| format!("! {failure}"));
        self.line.record(&response);
        self.count(job, &response, now);

        match self.poller(job) {
            Some(poller) if job.purpose == Purpose::Poll => poller.process_unsent(failure, now),
            _ => self.deliver(transaction, response, now),
        }
    }

    fn complete(&mut self, transaction: Transaction, response: Response, now: Duration) {
        let job = &transaction.job;
        let response = self.check_sender(job, response, now);
        let is_trusted = self.verify(&transaction, &response, now);
        if self.is_traced {
            let verdict = response.as_ref().map_or_else(Failure::to_string, |_| "ok".to_owned());
            let note = if is_trusted { "" } else { ", discarded because it may be late" };
            let milliseconds = (now - transaction.sent).as_millis();
            let line = format!("< {} ({verdict} after {milliseconds} ms{note})", hex(&self.line.received));
            self.events.push(Event::Trace(Some(job.device.unit), line));
        }

        // A converter that has passed on the wrong frame discards those that follow, but only while it is idle.
        if response == Err(Failure::Invalid) && !self.endpoint.is_rtu() {
            self.quiet_until = self.quiet_until.max(transaction.sent + job.timeout());
        }

        // Servers close idle connections at any moment, so the read is repeated on a new one.
        let was_idle =
            self.line.responses > 0 && matches!(response, Err(Failure::Link(_))) && transaction.write.is_none();

        // A scan expects silence, and must not cost the pollers their connection.
        if !matches!((job.purpose, &response), (Purpose::Query(_), Err(Failure::Timeout))) {
            self.line.record(&response);
        }
        if !was_idle {
            self.count(job, &response, now);
            if is_trusted || transaction.write.is_some() {
                self.deliver(transaction, response, now);
            }
        }
    }

    /// Returns whether a unit is polled, or may still respond to a request.
    fn is_in_use(&self, unit: u8, now: Duration) -> bool {
        self.pollers.iter().any(|poller| poller.device.unit == unit)
            || self.units.get(&unit).is_some_and(|unit| unit.outstanding.is_waiting(now))
    }

    /// Rejects the frame of another unit, which `checkHeader: false` has let through.
    fn check_sender(&mut self, job: &Job, response: Response, now: Duration) -> Response {
        if job.device.checks_header {
            return response;
        }

        if let Some(sender) = job.request.sender(&self.line.received) {
            if sender != job.device.unit && self.is_in_use(sender, now) {
                return Err(Failure::Invalid);
            }
            self.hides_units = sender != job.device.unit;
        }

        let is_unanswered = response.as_ref().is_err_and(|failure| match failure {
            Failure::Link(_) => !self.line.expects_close(),
            _ => !failure.is_from_device(),
        });
        if is_unanswered && self.hides_units && self.units.len().max(self.pollers.len()) > 1 {
            self.quiet_until = now + job.timeout() * QUIET_TIMEOUTS;
        }
        response
    }

    /// Returns `false` if the response may belong to an earlier request.
    fn verify(&mut self, Transaction { job, sent, .. }: &Transaction, response: &Response, now: Duration) -> bool {
        let echo = if self.line.has_echo == Some(true) { job.request.bytes.len() } else { 0 };
        let length = match response {
            Ok(_) => job.request.response_length(),
            Err(Failure::Exception(_)) => MIN_RESPONSE,
            Err(_) => 0,
        };
        self.record_unexpected(self.line.received.len().saturating_sub(echo + length + job.request.overhead()), now);

        let has_crossed_close = self.line.expects_close() && now - *sent < CROSSING_TIME;
        // A converter may reject a barrier without passing it on, and the exceptions of all reads look alike.
        let needs_data = job.purpose == Purpose::Barrier && (!self.endpoint.is_rtu() || job.request.span.is_some());

        let Some(outstanding) = self.outstanding(job) else { return true };
        let mut is_trusted = true;
        match response {
            Err(Failure::Link(_)) if has_crossed_close => {
                outstanding.withdraw();
                return true;
            }
            Err(failure) if needs_data || !failure.is_from_device() => outstanding.record_silence(job.device.resync),
            _ => is_trusted = outstanding.accept(&job.request, response, job.timeout(), now),
        }

        if job.purpose == Purpose::Barrier {
            outstanding.record_barrier(now);
        }
        is_trusted
    }

    fn record_unexpected(&mut self, bytes: usize, now: Duration) {
        if bytes >= MIN_RESPONSE {
            self.units.values_mut().for_each(|unit| unit.outstanding.prolong(now));
        }
    }

    /// Updates the metrics, and logs the bytes of an invalid response each time that their number has doubled.
    fn count(&mut self, job: &Job, response: &Response, now: Duration) {
        let is_counted = matches!(job.purpose, Purpose::Poll | Purpose::Write(_) | Purpose::WriteProbe);
        let Some(poller) = self.poller(job).filter(|_| is_counted) else { return };
        poller.counters.record(response);

        if *response == Err(Failure::Invalid) && poller.counters.invalid.is_power_of_two() {
            let received = &self.line.received;
            let remedy = match job.request.sender(received) {
                Some(unit) if unit != job.device.unit && (!matches!(unit, 0 | 255) || self.is_in_use(unit, now)) => {
                    "it is from another unit; raise `timeout` and the converter's own timeout"
                }
                Some(_) => "its header has a wrong length or unit; set `checkHeader: false` to accept that",
                None => "run `modbus trace` to see all frames",
            };
            warn!(
                "{}: invalid response [{}] to [{}]; {remedy}",
                job.device.name,
                hex(received),
                hex(&job.request.bytes)
            );
        }
    }

    /// Passes a result to the origin of its request.
    fn deliver(&mut self, Transaction { job, write, sent }: Transaction, response: Response, now: Duration) {
        let is_silent = response.as_ref().is_err_and(|failure| !failure.is_from_device());
        let reserved_until = now + RESERVED_RATIO * (now - sent).min(job.timeout());
        let unit = self.units.entry(job.device.unit).or_default();

        match job.purpose {
            Purpose::Poll => {
                let Some((poller, span)) = self.poller(&job).zip(job.request.span) else { return };
                poller.process(span, response, now);
                if is_silent && poller.is_unresponsive() {
                    self.reserved_until = reserved_until;
                }
            }
            Purpose::Barrier => {}
            Purpose::EchoTest if self.line.has_echo.is_some() => {}
            Purpose::EchoTest | Purpose::WriteProbe | Purpose::Write(_) => {
                if is_silent && unit.write_retry_at.is_some() {
                    self.reserved_until = reserved_until;
                }
                unit.write_retry_at = is_silent.then_some(now + job.device.timeout);

                if let Some(poller) = self.poller(&job).filter(|poller| poller.is_write_only()) {
                    poller.is_up = Some(response.is_ok());
                }
                self.events.extend(write.map(|write| write.finish(response.map(drop).map_err(WriteError::Failed))));
            }
            Purpose::Query(session) => {
                self.queries.retain(|query| query.session != session);
                self.query_turn = reserved_until;
                self.events.push(Event::Answer(session, response));
            }
        }
    }

    fn poller(&mut self, job: &Job) -> Option<&mut Poller> {
        self.pollers.iter_mut().find(|poller| poller.device.unit == job.device.unit)
    }

    fn outstanding(&mut self, job: &Job) -> Option<&mut Outstanding> {
        let is_tracked = job.purpose != Purpose::EchoTest;
        is_tracked.then(|| &mut self.units.entry(job.device.unit).or_default().outstanding)
    }

    fn trace(&mut self, unit: Option<u8>, line: &dyn Fn() -> String) {
        if self.is_traced {
            self.events.push(Event::Trace(unit, line()));
        }
    }
}
