//! Capacity and usage of the mounted PersistentVolumeClaims.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use husk_engine::{FileThreads, Quota};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::volumes::MountedClaims;

/// Minimum interval between the measurements that scrapes start. It matches the kubelet's period.
const PERIOD: Duration = Duration::from_secs(60);

/// The name, the help text and the accessor of a gauge.
type Gauge = (&'static str, &'static str, fn(&Quota) -> Option<u64>);

const GAUGES: [Gauge; 3] = [
    ("kubelet_volume_stats_capacity_bytes", "Capacity in bytes of the volume", |quota| Some(quota.limit())),
    ("kubelet_volume_stats_used_bytes", "Number of used bytes in the volume", Quota::used),
    ("kubelet_volume_stats_available_bytes", "Number of available bytes in the volume", |quota| {
        Some(quota.limit().saturating_sub(quota.used()?))
    }),
];

/// The collector of the claims' gauges. A scrape starts a measurement in the background, for the next scrape.
#[derive(Debug)]
pub(super) struct ClaimCollector {
    claims: MountedClaims,
    /// Start of the last measurement.
    measured_at: Mutex<Option<Instant>>,
}

impl ClaimCollector {
    pub(super) fn new(claims: MountedClaims) -> Self {
        Self { claims, measured_at: Mutex::default() }
    }
}

impl Collector for ClaimCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let claims = self.claims.all();
        if claims.is_empty() {
            return Ok(());
        }
        for (name, help, value) in GAUGES {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (namespace, claim, quota) in &claims {
                let Some(value) = value(quota).map(|value| i64::try_from(value).unwrap_or(i64::MAX)) else { continue };
                let labels = vec![("namespace", namespace.as_str()), ("persistentvolumeclaim", claim.as_str())];
                ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
            }
        }

        let mut measured_at = self.measured_at.lock().unwrap_or_else(PoisonError::into_inner);
        if measured_at.is_none_or(|time| time.elapsed() >= PERIOD) {
            *measured_at = Some(Instant::now());
            // A hung claim stops only one round, because later ones skip a claim that is being measured.
            let quotas = Vec::from_iter(claims.iter().map(|(_, _, quota)| Arc::downgrade(quota)));
            let measure = move || quotas.iter().filter_map(Weak::upgrade).for_each(|quota| quota.remeasure());
            husk_util::task::spawn(FileThreads::default().run(measure));
        }
        Ok(())
    }
}
