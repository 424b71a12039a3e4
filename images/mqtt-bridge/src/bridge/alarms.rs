//! Reports the bridge's lasting failures and its losses as events of the pod, and whether it does its job.

use std::fmt;
use std::time::Duration;

use guest_support::alarm::{Alarm, LASTING, Work};

use super::Bridge;

/// Time for which the bridge may reconnect without a report.
const RECONNECTION: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Alarms {
    broker: Alarm,
    parked: Alarm,
    blocked: Alarm,
    loss: Alarm,
    work: Work,
}

impl Bridge {
    pub(super) fn raise_alarms(&mut self, now: Duration) {
        let problem = self.upstream.problem(now);
        let cause = problem.unwrap_or_default();
        let message = format_args!("broker {}:{}: {cause}", self.settings.host, self.settings.port);
        self.alarms.broker.failure(now, problem.is_some(), message);

        let topic = self.upstream.backlog.breakers.topics().next();
        let remedy = "they are kept and retried; check the link, and the broker's limits and access rules";
        let message = format_args!("parked messages on {:.200} are not acknowledged; {remedy}", topic.unwrap_or(""));
        self.alarms.parked.failure(now, topic.is_some(), message);

        let cause = match self.queue.is_failing() {
            true => "cannot be written, so publishers wait; check the disk and the size of the claim",
            false => "is full, so publishers wait; restore the uplink or increase QUEUE_SIZE",
        };
        self.alarms.blocked.failure(now, !self.queue.has_room(), format_args!("the queue {cause}"));

        self.report_losses(now);
        self.report_work(now);
    }

    /// Reports two duties: to reach the broker, and to lose no topic, subscription or write to the queue.
    fn report_work(&mut self, now: Duration) {
        let is_delivering = self.upstream.is_delivering(now);
        if !is_delivering && self.upstream.counters.failures == 0 && now < LASTING {
            return;
        }

        let parked =
            self.upstream.backlog.breakers.topics().next().map(|_| "messages are parked; see the pod's events");
        let unwritable = self.queue.is_failing().then_some("the queue cannot be written");
        let problem = self.upstream.problem(now).or(parked).or(unwritable);

        let working = usize::from(is_delivering) + usize::from(problem.is_none());
        let delay = if self.upstream.is_rejected { Duration::ZERO } else { RECONNECTION };
        self.alarms.work.update(now, [working, 2], delay, format_args!("{}", problem.unwrap_or_default()));
    }

    pub(super) fn report_losses(&mut self, now: Duration) {
        let drops = self.drops();
        let list = fmt::from_fn(|f| {
            let mut found = drops.iter().filter(|(_, count, _)| *count > 0);
            found.try_for_each(|(reason, count, remedy)| write!(f, " {reason}={count} ({remedy})"))
        });

        let total = drops.iter().map(|(_, count, _)| count).sum();
        self.alarms.loss.loss(now, total, format_args!("messages dropped since the start:{list}"));
    }
}

impl Alarms {
    pub(super) fn next_timer(&self) -> Duration {
        let alarms = [&self.broker, &self.parked, &self.blocked, &self.loss];
        alarms.into_iter().filter_map(Alarm::due).chain(self.work.due()).fold(Duration::MAX, Duration::min)
    }
}
