//! The latest release of each bundle, and the one that runs.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use husk_images::bundle::Release;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

/// The labels of one series. Names and versions have no character that needs escaping.
type Labels = [(&'static str, String); 4];

/// Clones share their series.
#[derive(Clone, Debug, Default)]
pub(super) struct ReleaseCollector(Arc<Mutex<Vec<Labels>>>);

impl ReleaseCollector {
    pub(super) fn set(&self, releases: &[Release]) {
        let labels = |release: &Release| {
            [
                ("bundle", release.name.clone()),
                ("version", release.label()),
                ("state", release.state.as_str().to_owned()),
                ("running", release.running.clone().unwrap_or_default()),
            ]
        };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = releases.iter().map(labels).collect();
    }
}

impl Collector for ReleaseCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.is_empty() {
            return Ok(());
        }

        let help = "The latest release of a bundle with its state, and the release that runs";
        let mut metric = encoder.encode_descriptor("husk_bundle_release", help, None, MetricType::Gauge)?;
        for labels in all.iter() {
            let labels = labels.each_ref().map(|(name, value)| (*name, value.as_str()));
            ConstGauge::new(1_i64).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
