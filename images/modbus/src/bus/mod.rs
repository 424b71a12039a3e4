//! The devices on one serial port or behind one TCP server, which handle one request at a time.

mod event;
mod frame;
mod health;
pub(crate) mod plan;
mod poller;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mqtt_client::link::{Link, Wakeup};

pub(crate) use self::event::{Event, Failure, Outcome, Reading, Rejection, Write, WriteError};
use self::frame::{Request, Response};
pub(crate) use self::poller::Poller;
use crate::map::{Endpoint, Map};

/// Maximum number of waiting writes for one device.
const MAX_WRITES: usize = 32;

/// Interval at which waiting writes are checked for their expiry and for the end of a back-off.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Number of received bytes without a response at which a request fails.
const MAX_RECEIVED: usize = 2048;

/// Ratio of the bus time that is reserved for responsive devices to the time spent on dead ones.
const RESERVED_RATIO: u32 = 4;

/// The purpose of a request.
#[derive(Clone, Copy, PartialEq)]
enum Job {
    Poll,
    /// A read that resynchronizes an RTU unit for a waiting write.
    Probe,
    /// The waiting write with this index.
    Write(usize),
}

/// A request that has been sent.
struct Transaction {
    poller: usize,
    job: Job,
    write: Option<Write>,
    request: Request,
    sent: Duration,
    received: Vec<u8>,
}

pub(crate) struct Bus {
    pub(crate) endpoint: Endpoint,
    link: Box<dyn Link>,
    pollers: Vec<Poller>,
    /// The devices that replace the current ones when the transaction ends.
    next_devices: Option<Map>,
    writes: Vec<Write>,
    events: Vec<Event>,
    transaction: Option<Transaction>,
    transaction_id: u16,
    previous_job: Job,
    last_received: Duration,
    /// The time since which a request has been waiting for silence.
    waiting_since: Option<Duration>,
    /// The time before which no dead device is retried.
    reserved_until: Duration,
    /// Whether the TCP connection has already carried a response.
    is_reused: bool,
    /// Whether the serial adapter receives its own transmissions, as some two-wire adapters do.
    has_echo: bool,
}

impl Bus {
    pub(crate) fn new(endpoint: Endpoint, link: Box<dyn Link>) -> Self {
        Self {
            endpoint,
            link,
            pollers: Vec::new(),
            next_devices: None,
            writes: Vec::new(),
            events: Vec::new(),
            transaction: None,
            transaction_id: 0,
            previous_job: Job::Poll,
            last_received: Duration::ZERO,
            waiting_since: None,
            reserved_until: Duration::ZERO,
            is_reused: false,
            has_echo: false,
        }
    }

    /// Switches to the map's devices on this bus. Unchanged devices keep their schedules and their waiting writes.
    pub(crate) fn configure(&mut self, map: &Map) {
        self.reject_writes(|write| !map.contains(&write.device), || Rejection::Cancelled);
        self.next_devices = Some(map.iter().filter(|device| device.endpoint == self.endpoint).cloned().collect());
    }

    /// Returns whether the bus has no devices and no request in progress.
    pub(crate) fn is_finished(&self) -> bool {
        self.pollers.is_empty() && self.next_devices.is_none()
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

    /// Makes progress without blocking.
    pub(crate) fn advance(&mut self, now: Duration, wakeup: &mut Wakeup) -> Vec<Event> {
        self.reject_writes(|write| now >= write.expires, || Rejection::Expired);

        if let Some(response) = self.receive(now)
            && let Some(transaction) = self.transaction.take()
        {
            self.complete(transaction, response, now);
        }

        if self.transaction.is_none() {
            self.replace_devices(now);
            self.start(now, wakeup);
        }

        if let Some(transaction) = &self.transaction {
            wakeup.within((transaction.sent + self.pollers[transaction.poller].device.timeout).saturating_sub(now));
            self.link.register(wakeup);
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
        for device in devices {
            self.pollers.push(match old.iter().position(|poller| poller.device.unit == device.unit) {
                Some(index) => old.swap_remove(index).reconfigured(device, now),
                None => Poller::new(device, now),
            });
        }
    }

    /// Returns the result of the transaction once it is known.
    fn receive(&mut self, now: Duration) -> Option<Response> {
        let transaction = self.transaction.as_mut()?;
        match self.link.receive() {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => {
                transaction.received.extend(bytes);
                self.last_received = now;
            }
            Err(error) => return Some(Err(error.into())),
        }

        // The confirmation of a write can equal the request, so only reads reveal whether the adapter has an echo.
        let mut received = &transaction.received[..];
        if let Endpoint::Serial(_) = self.endpoint {
            let sent = &transaction.request.bytes;
            let echo = received.windows(sent.len()).position(|window| window == sent);
            if transaction.write.is_none() && (echo.is_some() || !sent.starts_with(received)) {
                self.has_echo = echo.is_some();
            }

            match echo {
                Some(start) if self.has_echo => received = &received[start + sent.len()..],
                // The start of an echo can be a valid response too.
                None if self.has_echo && sent.starts_with(received) => received = &[],
                _ => {}
            }
        }

        let deadline = transaction.sent + self.pollers[transaction.poller].device.timeout;
        let failure = if received.is_empty() { Failure::Timeout } else { Failure::Invalid };
        let is_over = now >= deadline || received.len() >= MAX_RECEIVED;
        transaction.request.find_response(received).or(is_over.then_some(Err(failure)))
    }

    fn complete(&mut self, transaction: Transaction, response: Response, now: Duration) {
        let is_tcp = matches!(self.endpoint, Endpoint::Tcp(_));
        match response {
            // Servers close idle connections at any moment, so the read is repeated on a new one.
            Err(Failure::Link(_)) if self.is_reused && transaction.job == Job::Poll => return self.close(),
            Err(Failure::Link(_)) => self.close(),
            // The connection may be half-open, or in the middle of a frame.
            Err(Failure::Timeout | Failure::Invalid) if is_tcp => self.close(),
            _ => self.is_reused = is_tcp,
        }

        let poller = &mut self.pollers[transaction.poller];
        poller.counters.record(&response);
        if response.as_ref().is_err_and(|failure| !failure.is_from_device()) {
            poller.health.fail(&poller.device, transaction.sent, now);
            if poller.health.is_dead() {
                self.reserved_until = now + RESERVED_RATIO * (now - transaction.sent).min(poller.device.timeout);
            }
            if transaction.job != Job::Poll {
                poller.restart();
            }
        } else if !poller.health.accept(&poller.device, now) {
            return;
        }

        if let Some(write) = transaction.write {
            self.events.push(write.finish(response.map(drop).map_err(WriteError::Failed)));
        } else if transaction.job == Job::Poll {
            self.events.extend(poller.process(response, now).map(Event::Reading));
        }
    }

    /// Returns the next request: its earliest time, its poller and its purpose.
    fn next_job(&self, now: Duration) -> Option<(Duration, usize, Job)> {
        let is_shared = self.pollers.iter().any(|poller| poller.is_up == Some(true));
        let earliest = |poller: &Poller, due: Duration| {
            if is_shared && poller.health.is_dead() { due.max(self.reserved_until) } else { due }
        };

        // Among the dead devices, whose earliest times are equal, the one that has waited longest goes first.
        let polls = self.pollers.iter().enumerate();
        let (index, poller) = polls.min_by_key(|(_, poller)| (earliest(poller, poller.due()), poller.due()))?;
        let poll = (earliest(poller, poller.due()), index, Job::Poll);

        let write = self.writes.iter().enumerate().find_map(|(position, write)| {
            let index = self.pollers.iter().position(|poller| poller.device.unit == write.device.unit)?;
            let poller = &self.pollers[index];
            let job = if poller.health.is_synchronized() { Job::Write(position) } else { Job::Probe };
            (earliest(poller, poller.health.not_before) <= now).then_some((now, index, job))
        });

        // Writes and reads alternate, so that neither starves the other.
        write.filter(|_| self.previous_job == Job::Poll || poll.0 > now).or(Some(poll))
    }

    fn start(&mut self, now: Duration, wakeup: &mut Wakeup) {
        let waiting_since = self.waiting_since.take().unwrap_or(now);
        let Some((due, index, job)) = self.next_job(now) else { return };
        if due > now {
            return wakeup.within(due - now);
        }

        let ready = self.prepare_link(index, waiting_since, now, wakeup);
        if ready == Ok(false) {
            return;
        }

        self.transaction_id = self.transaction_id.wrapping_add(1);
        self.previous_job = job;
        let poller = &self.pollers[index];
        let write = if let Job::Write(position) = job { Some(self.writes.remove(position)) } else { None };
        let request = match &write {
            Some(write) => Request::write(write, self.transaction_id),
            None => Request::read(&poller.device, poller.next_block(), self.transaction_id),
        };

        let result = ready.and_then(|_| Ok(self.link.send(&request.bytes)?));
        let transaction = Transaction { poller: index, job, write, request, sent: now, received: Vec::new() };
        match result {
            Ok(()) => self.transaction = Some(transaction),
            Err(failure) => {
                self.complete(transaction, Err(failure), now);
                wakeup.within(Duration::ZERO);
            }
        }
    }

    /// Discards unrequested input, and returns whether the link is open and has been silent for long enough.
    fn prepare_link(
        &mut self,
        poller: usize,
        since: Duration,
        now: Duration,
        wakeup: &mut Wakeup,
    ) -> Result<bool, Failure> {
        let stray = self.link.receive();
        match &stray {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(_) => self.last_received = now,
            // Reconnecting to a server that closes each new connection needs the back-off.
            Err(error) if !self.is_reused => return Err(error.clone().into()),
            Err(_) => self.close(),
        }

        if !self.link.open(now)? {
            self.link.register(wakeup);
            return Ok(false);
        }

        let device = &self.pollers[poller].device;
        let silent_at = self.last_received + device.delay;
        if now >= silent_at && stray.unwrap_or_default().is_empty() {
            return Ok(true);
        }
        if now > since + device.delay + device.timeout {
            return Err(Failure::Busy);
        }

        self.waiting_since = Some(since);
        wakeup.within(silent_at.saturating_sub(now));
        Ok(false)
    }

    fn close(&mut self) {
        self.link.close();
        self.is_reused = false;
    }
}
