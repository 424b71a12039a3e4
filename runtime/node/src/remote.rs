//! What this node does for pods that run on a microcontroller: it pulls their images, resolves their variables, and
//! gives them its network.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use husk_api::EnvSources;
use husk_core::event::Event;
use husk_core::spec::{PullPolicy, ResourceList};
use husk_engine::net::ServerConfig;
use husk_engine::{Dialer, Engine, TlsVolume};
use husk_images::{ImageUnavailable, PullContext, ResolvedImage};
use k8s_openapi::api::core::v1::{ConfigMap, Container, KeyToPath, Pod, Secret, Service};
use tokio::sync::mpsc;

use crate::net::addresses::{Address, Addresses};
use crate::net::pod_info::PodInfo;
use crate::net::{NodeNetwork, PodNetwork, tls};
use crate::pod::sandbox::NodeDeps;
use crate::references::{References, references_for};
use crate::{Process, security};

/// The node's services for the pods of one microcontroller.
#[derive(Clone)]
pub struct Remote {
    /// The node's own, but with the objects of the microcontroller's API.
    pub(crate) deps: NodeDeps,
    pub(crate) engine: Engine,
    pub(crate) network: NodeNetwork,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) data_dir: PathBuf,
}

impl Remote {
    /// Returns an image, which is pulled if the policy says so.
    pub async fn image(&self, pod: &Pod, name: &str, policy: PullPolicy) -> Result<ResolvedImage, ImageUnavailable> {
        let context = PullContext::with(self.deps.pull_secrets(pod).0);
        let images = self.deps.images.for_workload(&pod.metadata, pod.spec.as_ref());
        images.ensure(name, None, &self.data_dir, policy, &context, &mut None).await
    }

    /// Returns the command line and the environment of a container. There are no variables for Services, which would
    /// not fit into a small guest.
    pub fn process(&self, pod: &Pod, container: &Container) -> Result<Process, String> {
        let sources = Referenced::new(self, pod);
        let mut process = Process::new(pod, container, &sources).map_err(|error| error.to_string())?;
        tls::add_variable(&mut process.env, &sources.destinations()?);
        Ok(process)
    }

    /// Gives an instance its sockets, or returns `None` if its security context allows none. Warnings go to `events`.
    pub fn attach(
        &self,
        pod: &Pod,
        container: &Container,
        events: mpsc::UnboundedSender<Event>,
    ) -> io::Result<Option<RemoteSockets>> {
        if !security::has_network(container) {
            return Ok(None);
        }
        let destinations = Referenced::new(self, pod).destinations().map_err(io::Error::other)?;
        let address = self.addresses.allocate()?;

        let uid = pod.metadata.uid.as_deref().unwrap_or_default().into();
        let network = self.network.add_pod(uid, pod, address.ip());
        network.events.get_or_init(|| events);
        let mut attachment = network.attachment(ServerConfig::default(), Vec::new());
        attachment.tls = destinations;

        // A guest outlives the agent, and must not find another socket under a handle of the previous one.
        let seed = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()) as u16;
        let dialer = self.engine.remote_dialer(&attachment, address.ip(), seed);
        Ok(Some(RemoteSockets { dialer, node: self.network.clone(), network, address }))
    }
}

/// The sockets of an instance on a microcontroller. The pod is in the node's routing table until they are dropped.
pub struct RemoteSockets {
    /// The sockets.
    pub dialer: Dialer,
    node: NodeNetwork,
    network: Arc<PodNetwork>,
    address: Address,
}

impl RemoteSockets {
    /// Makes the policies see the pod's current labels. It is never an endpoint, because it cannot listen.
    pub fn update(&self, pod: &Pod) {
        self.node.update_pod(PodInfo::new(pod, self.address.ip(), false, false));
    }
}

impl Drop for RemoteSockets {
    fn drop(&mut self) {
        self.node.remove_pod(&self.network);
    }
}

/// The ConfigMaps and Secrets that a pod can refer to.
#[derive(Clone)]
struct Referenced {
    references: Arc<dyn References>,
    pod: Arc<Pod>,
}

impl Referenced {
    fn new(remote: &Remote, pod: &Pod) -> Self {
        Self { references: remote.deps.references.clone(), pod: Arc::new(pod.clone()) }
    }

    fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    fn destinations(&self) -> Result<Vec<husk_engine::TlsDestination>, String> {
        let destinations = tls::destinations_with(&self.pod, &|name| Arc::new(Volume { name, sources: self.clone() }));
        destinations.map_err(|error| format!("annotation {}: {error}", tls::ANNOTATION))
    }
}

impl EnvSources for Referenced {
    fn config_map(&self, name: &str) -> Option<Arc<ConfigMap>> {
        references_for(&self.pod, &*self.references).config_map(self.namespace(), name)
    }

    fn secret(&self, name: &str) -> Option<Arc<Secret>> {
        references_for(&self.pod, &*self.references).secret(self.namespace(), name)
    }

    fn read_error(&self, resource: &str, name: &str) -> Option<String> {
        references_for(&self.pod, &*self.references).read_error(resource, self.namespace(), name)
    }

    fn file(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn services(&self) -> Arc<[Service]> {
        Arc::default()
    }

    fn allocatable(&self) -> &ResourceList {
        ().allocatable()
    }
}

/// A `secret` or `configMap` volume, which is read from its object.
struct Volume {
    name: String,
    sources: Referenced,
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Volume").field(&self.name).finish()
    }
}

impl Volume {
    fn content(&self, file: &str) -> Option<Vec<u8>> {
        let key = |items: &Option<Vec<KeyToPath>>| match items.as_deref() {
            None | Some([]) => Some(file.to_owned()),
            Some(items) => items.iter().find(|item| item.path == file).map(|item| item.key.clone()),
        };
        let volume = self.sources.pod.spec.as_ref()?.volumes.iter().flatten().find(|it| it.name == self.name)?;

        if let Some(source) = &volume.secret {
            let secret = self.sources.secret(source.secret_name.as_deref()?)?;
            return Some(secret.data.as_ref()?.get(&key(&source.items)?)?.0.clone());
        }
        let source = volume.config_map.as_ref()?;
        Some(self.sources.config_map(&source.name)?.data.as_ref()?.get(&key(&source.items)?)?.clone().into_bytes())
    }
}

impl TlsVolume for Volume {
    fn name(&self) -> &str {
        &self.name
    }

    fn read(&self, file: &str) -> io::Result<String> {
        Ok(husk_util::pem::normalize(&self.content(file).ok_or(io::ErrorKind::NotFound)?))
    }
}
