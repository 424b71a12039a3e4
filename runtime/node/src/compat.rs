//! Deprecated items that programs written against a release still use.

use husk_api::EnvSources;
use husk_api::k8s::{Container, Pod};

use crate::container::log_store::LogPolicy;
use crate::net::NetworkConfig;
use crate::{Kubelet, KubeletConfig, KubeletError, KubeletOptions, Peripherals, Process, RestoredState};

impl Kubelet {
    #[doc(hidden)]
    #[deprecated(note = "use `start_with_options`")]
    pub fn start_with(
        config: KubeletConfig,
        network: NetworkConfig,
        restored: Option<RestoredState>,
    ) -> Result<Self, KubeletError> {
        Self::start_with_options(config, network, restored, KubeletOptions::default())
    }

    #[doc(hidden)]
    #[deprecated(note = "use `start_with_options`")]
    pub fn start_with_logs(
        config: KubeletConfig,
        network: NetworkConfig,
        restored: Option<RestoredState>,
        logs: LogPolicy,
    ) -> Result<Self, KubeletError> {
        Self::start_with_options(config, network, restored, KubeletOptions { logs, ..KubeletOptions::default() })
    }
}

impl Process {
    #[doc(hidden)]
    #[deprecated(note = "use `new`, which returns a typed error")]
    pub fn of(pod: &Pod, container: &Container, sources: &impl EnvSources) -> Result<Self, String> {
        Self::new(pod, container, sources).map_err(|error| error.to_string())
    }
}

impl Peripherals {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `check`")]
    pub async fn look(&self) {
        self.check().await
    }
}
