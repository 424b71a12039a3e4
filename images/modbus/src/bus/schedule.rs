//! Chooses the next request of a bus.

use std::rc::Rc;
use std::time::Duration;

use super::frame::Request;
use super::{Bus, Poller, Unit};
use crate::map::Device;

/// The purpose of a request.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Poll,
    /// See [`outstanding`](super::outstanding).
    Barrier,
    /// The waiting write with this index.
    Write(usize),
    /// A read that settles an unconfirmed write, so that an equal one can follow.
    WriteProbe,
    /// A request that shows whether the adapter has an echo, which would pass for the confirmation of a write.
    EchoTest,
    /// The query of this session.
    Query(u64),
}

pub(super) struct Job {
    pub(super) purpose: Purpose,
    pub(super) device: Rc<Device>,
    pub(super) request: Request,
}

impl Job {
    /// Returns the time for the request and its whole response.
    pub(super) fn timeout(&self) -> Duration {
        let characters = self.request.bytes.len() + self.request.response_length();
        let timeout = if self.purpose == Purpose::EchoTest { ECHO_TIMEOUT } else { Duration::MAX };
        self.device.timeout.min(timeout) + self.device.character_time * characters as u32
    }
}

const ECHO_TIMEOUT: Duration = Duration::from_secs(1);

/// The highest unit ID that the specification of serial lines assigns.
const MAX_UNIT: u8 = 247;

/// A job that can start, or else the time at which to check again.
type Next = Result<Job, Duration>;

impl Bus {
    pub(super) fn next_job(&self, now: Duration) -> Next {
        if now < self.quiet_until {
            return Err(self.quiet_until);
        }

        let poll = self.next_poll(now);

        // Writes and reads alternate, so that neither starves the other.
        let has_written = matches!(self.previous, Purpose::Write(_) | Purpose::WriteProbe);
        if (!has_written || poll.is_err())
            && let Some(write) = self.next_write(now)
        {
            return Ok(write);
        }

        let poll_at = poll.as_ref().err().copied().unwrap_or(now);
        self.next_query(poll_at, now).or_else(|query_at| poll.map_err(|poll_at| poll_at.min(query_at)))
    }

    /// Returns the time before which a device that does not respond must leave the bus to the others.
    fn reserved_against(&self, device: &Device) -> Duration {
        let is_shared = self.pollers.iter().any(|other| other.device.unit != device.unit && other.is_up == Some(true));
        if is_shared { self.reserved_until } else { Duration::ZERO }
    }

    fn next_poll(&self, now: Duration) -> Next {
        let times = |poller: &Poller| {
            let due = poller.due()?;
            Some((if poller.is_unresponsive() { due.max(self.reserved_against(&poller.device)) } else { due }, due))
        };

        // Among the dead devices, whose earliest times are equal, the one that has waited longest goes first.
        let mut candidates: Vec<_> = self.pollers.iter().filter_map(|poller| Some((times(poller)?, poller))).collect();
        candidates.sort_by_key(|(times, _)| *times);

        let mut next = Duration::MAX;
        for ((earliest, _), poller) in candidates {
            let Some(span) = poller.next_span().filter(|_| earliest <= now) else { return Err(next.min(earliest)) };

            let request = Request::read(&poller.device, span, self.transaction_id);
            let job = Job { purpose: Purpose::Poll, device: poller.device.clone(), request };
            match self.synchronized(job, now) {
                Ok(job) => return Ok(job),
                Err(time) => next = next.min(time),
            }
        }
        Err(next)
    }

    /// Returns the read, or the barrier or the pause that spares it repetitions.
    fn synchronized(&self, job: Job, now: Duration) -> Next {
        let Some(Unit { outstanding, .. }) = self.units.get(&job.device.unit) else { return Ok(job) };
        let until = outstanding.doubtful_until(&job.request, now);
        if until <= now {
            return Ok(job);
        }

        if !outstanding.uses_barriers(now) {
            // A pause within a poll would separate its values, and the time between two polls is usually free.
            let is_free = |poller: &Poller| poller.device.unit == job.device.unit && poller.is_between_polls;
            let pauses =
                outstanding.needs_pause() || (job.purpose == Purpose::Poll && self.pollers.iter().any(is_free));
            return if pauses { Err(until) } else { Ok(job) };
        }

        if !outstanding.is_responding || self.line.has_echo.is_none() {
            return Ok(job);
        }

        let request = job.request.barrier(&job.device, outstanding.total_failed_barriers, self.transaction_id);
        Ok(Job { purpose: Purpose::Barrier, request, ..job })
    }

    fn next_write(&self, now: Duration) -> Option<Job> {
        self.writes.iter().enumerate().find_map(|(position, write)| {
            let device = &write.device;
            let unit = self.units.get(&device.unit);
            let job = |purpose, request| Some(Job { purpose, device: device.clone(), request });

            // The writes to one unit keep their order. The back-off of its reads does not apply to them.
            let is_first = self.writes[..position].iter().all(|other| other.device.unit != device.unit);
            let retry_at = unit.and_then(|unit| unit.write_retry_at);
            if !is_first || retry_at.is_some_and(|time| now < time.max(self.reserved_against(device))) {
                return None;
            }
            if self.line.has_echo.is_none() {
                let unused = (1..=MAX_UNIT).rfind(|&unit| !self.is_in_use(unit, now)).unwrap_or(MAX_UNIT + 1);
                return job(Purpose::EchoTest, Request::echo_test(device, unused));
            }

            let request = Request::write(write, self.transaction_id);
            if unit.is_none_or(|unit| unit.outstanding.doubtful_until(&request, now) <= now) {
                return job(Purpose::Write(position), request);
            }

            let span = self.pollers.iter().find(|poller| poller.device.unit == device.unit)?.answered?;
            job(Purpose::WriteProbe, Request::read(device, span, self.transaction_id))
        })
    }

    /// Returns a query if it ends before the next poll. On a bus without such gaps, queries get a fifth of the time.
    fn next_query(&self, poll_at: Duration, now: Duration) -> Next {
        let query = self.queries.first().ok_or(Duration::MAX)?;
        let request = Request::read(&query.device, query.span, self.transaction_id);
        let job = Job { purpose: Purpose::Query(query.session), device: query.device.clone(), request };

        let turn = self.query_turn;
        if now + job.timeout() <= poll_at || turn <= now { self.synchronized(job, now) } else { Err(turn) }
    }
}
