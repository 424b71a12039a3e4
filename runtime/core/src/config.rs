//! The settings of a node.

use alloc::string::String;

use crate::backoff::BackoffConfig;
use crate::time::Instant;

/// Settings that apply to every pod of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Name of the node, for events.
    pub node_name: String,
    /// Delays of the crash-loop back-off (RESTART-02, RESTART-05).
    pub crash_loop: BackoffConfig,
    /// Delays of the image pull back-off.
    pub image_pull: BackoffConfig,
    /// `terminated-pod-gc-threshold`: terminal pods beyond this number are deleted, oldest first; 0 disables this
    /// (TERM-09).
    pub terminated_pod_gc_threshold: usize,
    /// Time at which the node started all its pods together. Probes that start within one probe period of it are spread
    /// over that period, so that they do not all run at once (PROBE-14).
    pub spread_probes_after: Option<Instant>,
    /// Maximum number of event series kept per pod. The least recently seen one is dropped first.
    pub event_series: usize,
}

impl Default for NodeConfig {
    /// Returns upstream's defaults: a back-off of 10 s to 300 s for restarts and image pulls.
    fn default() -> Self {
        Self {
            node_name: String::from("husk"),
            crash_loop: BackoffConfig::standard(None),
            image_pull: BackoffConfig::standard(None),
            terminated_pod_gc_threshold: 12_500,
            spread_probes_after: None,
            event_series: 64,
        }
    }
}
