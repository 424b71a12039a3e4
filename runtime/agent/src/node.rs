//! The kubelet as the API server and the pod sources use it.

use std::ops::Deref;

use husk_node::{Kubelet, KubeletConfig, KubeletError, RestoredState};

use crate::backend::Containers;

/// A [`Kubelet`] whose containers can be served by an API server. It dereferences to the kubelet.
pub struct LocalNode(Kubelet);

impl LocalNode {
    /// Starts a kubelet without pods, as [`Kubelet::start`] does.
    pub fn start(config: KubeletConfig) -> Result<Self, KubeletError> {
        Kubelet::start(config).map(Self)
    }

    /// Starts a kubelet with the pods of its previous run, as [`Kubelet::restore`] does.
    pub fn restore(config: KubeletConfig, state: RestoredState) -> Result<Self, KubeletError> {
        Kubelet::restore(config, state).map(Self)
    }

    /// Returns the API server's backend for logs, `exec`, `attach` and port forwarding.
    pub fn containers(&self) -> Containers {
        Containers::new(self.logs().clone(), self.metrics().clone(), self.histories().clone(), self.network().clone())
    }

    /// Kills all containers and waits until the kubelet has stopped.
    pub async fn shutdown(self) -> Result<(), KubeletError> {
        self.0.shutdown().await
    }
}

impl From<Kubelet> for LocalNode {
    fn from(kubelet: Kubelet) -> Self {
        Self(kubelet)
    }
}

impl Deref for LocalNode {
    type Target = Kubelet;

    fn deref(&self) -> &Kubelet {
        &self.0
    }
}
