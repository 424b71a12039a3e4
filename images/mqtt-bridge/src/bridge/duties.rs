//! Reports to the node whether the bridge does its job.

use std::time::Duration;

use guest_support::alarm::LASTING;
use guest_support::duties::{Debounced, Reporter, State};

use super::Bridge;

/// Time for which the bridge may reconnect without a report.
const RECONNECTION: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Duties {
    pub(crate) reporter: Reporter,
    broker: Debounced,
    subscriptions: Debounced,
    status: Debounced,
    messages: Debounced,
    queue: Debounced,
    /// Number of messages that were parked before the start, until one of them is delivered.
    inherited: Option<u64>,
}

impl Duties {
    pub(super) fn new(parked: u64) -> Self {
        Self { inherited: (parked > 0).then_some(parked), ..Self::default() }
    }

    pub(super) fn next_timer(&self) -> Duration {
        let duties = [&self.broker, &self.subscriptions, &self.status, &self.messages, &self.queue];
        duties.into_iter().filter_map(Debounced::due).fold(Duration::MAX, Duration::min)
    }
}

impl Bridge {
    /// Reports the named duties, and counts two tasks: to reach the broker, and to lose no topic, subscription or write.
    pub(super) fn report_duties(&mut self, now: Duration) {
        let Self { upstream, duties, .. } = self;
        if !upstream.is_delivering(now) && upstream.counters.failures == 0 && now < LASTING {
            return;
        }

        let observe = |duty: &mut Debounced, state, delay| {
            duty.update(now, state, delay);
            duty.get(now).unwrap_or(state)
        };
        let failing_if = |condition, symptom| if condition { State::Failing(symptom) } else { State::Ok };

        let delay = if upstream.is_rejected { Duration::ZERO } else { RECONNECTION };
        let broker = observe(&mut duties.broker, upstream.state(now), delay);

        // A restart must not look like a cure, or the node would blame every new version for a topic that is denied.
        duties.inherited.take_if(|count| upstream.backlog.parked.len() < *count);
        let is_parked = upstream.backlog.breakers.topics().next().is_some() || duties.inherited.is_some();

        // These have their own names, so that a lasting one cannot excuse a wrong login or filter.
        let details = [
            ("broker/subscriptions", &mut duties.subscriptions, failing_if(upstream.is_denied(), "denied")),
            ("broker/status", &mut duties.status, failing_if(upstream.is_status_failing(), "timeout")),
            ("broker/messages", &mut duties.messages, failing_if(is_parked, "parked")),
        ];
        let details = details.map(|(name, duty, state)| (name, observe(duty, state, RECONNECTION)));
        let details = details.into_iter().filter(|(_, state)| broker == State::Ok && *state != State::Ok);

        // A queue is full for moments while a backlog drains.
        let is_unwritable = self.queue.is_failing();
        let queue = match is_unwritable {
            true => observe(&mut duties.queue, State::Failing("unwritable"), RECONNECTION),
            false => observe(&mut duties.queue, failing_if(!self.queue.has_room(), "full"), LASTING),
        };

        let is_unmatched = self.local.forwarding.unmatched(now).is_some();
        let cause = (upstream.problem(now))
            .or(is_parked.then_some("messages are parked; see the pod's events"))
            .or(is_unwritable.then_some("the queue cannot be written"))
            .or(is_unmatched.then_some("no message matches MQTT_FORWARD; see the pod's events"));

        let has_loss = details.clone().next().is_some() || queue == State::Failing("unwritable") || is_unmatched;
        let working = if broker == State::Ok { 2 - usize::from(has_loss) } else { 0 };

        let main = [("broker", broker), ("forwarding", failing_if(is_unmatched, "unmatched")), ("queue", queue)];
        duties.reporter.report(main.into_iter().chain(details), [working, 2], format_args!("{}", cause.unwrap_or("")));
    }
}
