//! The agent's writes to flash, and its budget for them.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::host::clock::Clock;
use crate::write_budget::{WriteBudget, WriteSource};

#[derive(Debug)]
pub(super) struct WriteCollector(pub(super) WriteBudget, pub(super) Clock);

impl Collector for WriteCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Self(budget, clock) = self;
        for (name, help, bytes) in [
            ("husk_write_budget_bytes", "Bytes that the agent may write in a day", budget.bytes_per_day()),
            ("husk_write_budget_available_bytes", "Bytes left of the write budget", budget.available(clock.now())),
        ] {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX)).encode(metric)?;
        }

        let help = "Bytes that the agent has written, with an estimate for the file system";
        let mut metric = encoder.encode_descriptor("husk_written_bytes", help, None, MetricType::Counter)?;
        for (source, label) in WriteSource::ALL {
            ConstCounter::new(budget.written(source)).encode(metric.encode_family(&[("source", label)])?)?;
        }
        Ok(())
    }
}
