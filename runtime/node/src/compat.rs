//! Deprecated items that programs written against a release still use.

use husk_api::EnvSources;
use husk_api::k8s::{Container, Pod};

use crate::{Peripherals, Process};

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
