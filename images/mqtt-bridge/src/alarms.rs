//! Reports the bridge's lasting failures and its losses as events of the pod.

use std::fmt;
use std::time::Duration;

use guest_support::alarm::Alarm;

use crate::bridge::Bridge;

#[derive(Default)]
pub(crate) struct Alarms {
    broker: Alarm,
    parked: Alarm,
    blocked: Alarm,
    loss: Alarm,
}

impl Alarms {
    pub(crate) fn poll(&mut self, bridge: &Bridge, now: Duration) {
        let problem = bridge.upstream.problem(now);
        let cause = problem.unwrap_or_default();
        let message = format_args!("broker {}:{}: {cause}", bridge.settings.host, bridge.settings.port);
        self.broker.failure(now, problem.is_some(), message);

        let topic = bridge.upstream.backlog.breakers.topics().next();
        let remedy = "they are kept and retried; check the link, and the broker's limits and access rules";
        let message = format_args!("parked messages on {:.200} are not acknowledged; {remedy}", topic.unwrap_or(""));
        self.parked.failure(now, topic.is_some(), message);

        let cause = match bridge.queue.is_failing() {
            true => "cannot be written, so publishers wait; check the disk and the size of the claim",
            false => "is full, so publishers wait; restore the uplink or increase QUEUE_SIZE",
        };
        self.blocked.failure(now, !bridge.queue.has_room(), format_args!("the queue {cause}"));

        self.report_losses(bridge, now);
    }

    pub(crate) fn report_losses(&mut self, bridge: &Bridge, now: Duration) {
        let drops = bridge.drops();
        let list = fmt::from_fn(|f| {
            let mut found = drops.iter().filter(|(_, count, _)| *count > 0);
            found.try_for_each(|(reason, count, remedy)| write!(f, " {reason}={count} ({remedy})"))
        });

        let total = drops.iter().map(|(_, count, _)| count).sum();
        self.loss.loss(now, total, format_args!("messages dropped since the start:{list}"));
    }

    pub(crate) fn next_timer(&self) -> Duration {
        let alarms = [&self.broker, &self.parked, &self.blocked, &self.loss];
        alarms.into_iter().filter_map(Alarm::due).fold(Duration::MAX, Duration::min)
    }
}
