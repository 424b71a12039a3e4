//! The stalls and restarts of the agent's loops.

use std::fmt;

use husk_util::{LoopStatus, Supervisor};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

#[derive(Debug)]
pub(super) struct LoopCollector(pub(super) Supervisor);

impl Collector for LoopCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let statuses = self.0.statuses();
        let mut counter = |metric, help, value: fn(&LoopStatus) -> u64| {
            let mut family = encoder.encode_descriptor(metric, help, None, MetricType::Counter)?;
            statuses.iter().try_for_each(|(name, status)| {
                ConstCounter::new(value(status)).encode(family.encode_family(&[("loop", *name)])?)
            })
        };

        counter("husk_loop_stalls", "Number of times that a loop made no progress in time.", |status| status.stalls)?;
        counter("husk_loop_restarts", "Number of times that a stalled loop was restarted.", |status| status.restarts)
    }
}
