//! Reports the bridge's lasting failures and its losses as events of the pod.

use std::fmt;
use std::time::Duration;

use guest_support::alarm::Alarm;

use super::Bridge;

#[derive(Default)]
pub(super) struct Alarms {
    broker: Alarm,
    parked: Alarm,
    blocked: Alarm,
    unmatched: Alarm,
    loss: Alarm,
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

        let topic = self.local.forwarding.unmatched(now);
        let message = format_args!(
            "nothing is forwarded, and messages on {:.200} are discarded: they match no filter and have no local \
             subscriber; correct MQTT_FORWARD or MQTT_MAP_OUT, or the publisher's topic",
            topic.unwrap_or("")
        );
        self.alarms.unmatched.failure(now, topic.is_some(), message);

        self.report_losses(now);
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
        let alarms = [&self.broker, &self.parked, &self.blocked, &self.unmatched, &self.loss];
        alarms.into_iter().filter_map(Alarm::due).fold(Duration::MAX, Duration::min)
    }
}
