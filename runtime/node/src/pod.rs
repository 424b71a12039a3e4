//! The kubelet's state for one pod: the object and the resources created for it.

pub(crate) mod annotations;
pub(crate) mod conditions;
pub mod directory;
pub(crate) mod env_sources;
pub(crate) mod hung;
pub(crate) mod preflight;
pub(crate) mod preparation;
pub(crate) mod pull_secrets;
pub(crate) mod sandbox;
pub(crate) mod start;
pub(crate) mod target_view;
mod tls_volumes;
pub(crate) mod upkeep;
mod user_file;
pub(crate) mod variables;

use std::path::PathBuf;
use std::sync::Arc;

use husk_api::containers;
use husk_api::modules::MODULES_ANNOTATION;
use husk_api::static_pod::FILE_ANNOTATION;
use husk_api::trial::{KEPT, RESTORED};
use husk_core::io::{Hook, InstanceRef};
use husk_core::memory::Throttle;
use husk_core::spec::{ProbeKind, Resources};
use husk_engine::net::Published;
use husk_engine::{FileThreads, LoadedCode, Log};
use husk_images::{ModulePin, ResolvedImage};
use husk_util::{Interner, SmallMap};
use k8s_openapi::api::core::v1::{Container, HostIP, LifecycleHandler, LinuxContainerUser, Pod, PodIP, PodSpec, Probe};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::sync::Notify;

use crate::ephemeral::ephemeral_containers;
use crate::net::addresses::Address;
use crate::net::{NodeAddresses, PodNetwork};
use crate::pod::conditions::{GuestConditions, Restart};
use crate::pod::sandbox::Sandbox;
use crate::pod::start::{Start, Target};
use crate::pod::upkeep::RefreshTarget;
use crate::pod::variables::Variables;
use crate::pod_object::PodObject;
use crate::volumes::VolumeHistory;

/// A pod on this node.
pub(crate) struct LocalPod {
    /// The Pod object.
    pub(crate) pod: PodObject,
    /// The pod's ephemeral containers, converted to ordinary containers.
    ephemeral: Vec<Container>,
    /// The directory against which the pod's image paths are resolved.
    pub(crate) base: PathBuf,
    /// One log per container, shared by all its instances.
    pub(crate) logs: SmallMap<String, Log>,
    /// The resolved images, by container.
    pub(crate) images: SmallMap<String, ResolvedImage>,
    /// The code of each container, which stays loaded until the pod is torn down.
    pub(crate) code: SmallMap<String, LoadedCode>,
    /// The user of each container that this run of the agent has started.
    pub(crate) users: SmallMap<String, LinuxContainerUser>,
    /// The address that the pod had in the agent's previous run, or in a failed sandbox.
    pub(crate) reserved: Option<Arc<Address>>,
    /// The state of the volumes between setups.
    pub(crate) volume_history: VolumeHistory,
    /// The pod's sandbox, once it is set up.
    pub(crate) sandbox: Option<Arc<Sandbox>>,
    /// The pod's place in the network, from the setup of its sandbox until it has terminated.
    pub(crate) attached: Option<Attached>,
    /// The pod-level CPU and memory account in the engine. It exists for as long as the sandbox does.
    pub(crate) share: Option<husk_engine::Pod>,
    /// The parts of the pod whose last attempt to start has failed.
    pub(crate) waits: Vec<Wait>,
    /// The pod's share of the threads that use its volumes.
    pub(crate) file_threads: FileThreads,
    /// The sandbox operation in progress.
    pub(crate) operation: SandboxOperation,
    /// The running instances that have variables from ConfigMaps or Secrets.
    pub(crate) variables: Vec<(InstanceRef, Variables)>,
    /// The conditions about the guests, once there has been one.
    pub(crate) guest_conditions: Option<Box<GuestConditions>>,
}

/// A sandbox or a container that waits for another attempt.
pub(crate) struct Wait {
    /// The container's name, or `None` for the sandbox.
    pub(crate) container: Option<Box<str>>,
    /// The revisions of the required ConfigMaps and Secrets after the failure. A missing one has none.
    pub(crate) revisions: Vec<Option<u64>>,
}

impl Wait {
    pub(crate) fn lacks_object(&self) -> bool {
        self.revisions.contains(&None)
    }
}

/// A pod's network and the listeners of its host ports.
pub(crate) struct Attached {
    pub(crate) network: Arc<PodNetwork>,
    pub(crate) _host_ports: Vec<Published>,
}

/// A sandbox operation that has not completed yet.
#[derive(Debug, Default)]
pub(crate) enum SandboxOperation {
    /// No operation is in progress.
    #[default]
    None,
    /// The sandbox is being set up. If a teardown is requested meanwhile, it runs after the setup completes.
    SettingUp {
        /// The attempt number of the requested teardown.
        then_tear_down: Option<u32>,
        /// Notified when a teardown is requested, to end the wait for images and volumes.
        cancelled: Arc<Notify>,
    },
    /// The sandbox is being torn down.
    TearingDown,
}

impl LocalPod {
    /// Creates the state of a pod that has no resources yet.
    pub(crate) fn new(
        mut pod: Pod,
        base: PathBuf,
        node_name: &str,
        logs: SmallMap<String, Log>,
        specs: &Interner<PodSpec>,
    ) -> Self {
        if let Some(spec) = &mut pod.spec {
            spec.node_name.get_or_insert_with(|| node_name.to_owned());
        }
        let ephemeral = ephemeral_containers(pod.spec.as_ref()).collect();
        Self {
            pod: PodObject::new(pod, specs),
            ephemeral,
            base,
            logs,
            images: SmallMap::default(),
            code: SmallMap::default(),
            users: SmallMap::default(),
            reserved: None,
            volume_history: VolumeHistory::default(),
            sandbox: None,
            attached: None,
            share: None,
            waits: Vec::new(),
            file_threads: FileThreads::default(),
            operation: SandboxOperation::None,
            variables: Vec::new(),
            guest_conditions: None,
        }
    }

    /// Replaces the object, keeping the pod's resources.
    pub(crate) fn update(&mut self, new: Self) {
        self.pod.update(new.pod);
        (self.ephemeral, self.base, self.logs) = (new.ephemeral, new.base, new.logs);
    }

    /// Forgets the last failure of a container or, without one, of the sandbox.
    pub(crate) fn end_wait(&mut self, container: Option<&str>) {
        self.waits.retain(|wait| wait.container.as_deref() != container);
    }

    /// Returns the manifest file of a static pod.
    pub(crate) fn file(&self) -> Option<&str> {
        self.pod.metadata.annotations.as_ref()?.get(FILE_ANNOTATION).map(String::as_str)
    }

    /// Returns whether the pod belongs to a cluster that the node has joined.
    pub(crate) fn is_replica(&self) -> bool {
        husk_api::replica::is_replica_metadata(&self.pod.metadata)
    }

    /// Returns whether the pod runs on until its successor can start, although the cluster has deleted it.
    pub(crate) fn is_held(&self) -> bool {
        self.pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(husk_api::replica::HELD))
    }

    /// Returns whether edits of ConfigMaps and Secrets are kept from the pod on purpose.
    pub(crate) fn is_pinned(&self) -> bool {
        let ObjectMeta { annotations, labels, .. } = &*self.pod.metadata;
        self.is_held()
            || annotations.as_ref().is_some_and(|all| all.contains_key(KEPT))
            || labels.as_ref().is_some_and(|all| all.contains_key(RESTORED))
    }

    /// Returns the way in which a user restarts the pod.
    pub(crate) fn restart(&self) -> Restart {
        let mut owners = self.pod.metadata.owner_references.iter().flatten();
        if self.file().is_some() {
            Restart::Manifest
        } else if owners.any(|owner| owner.controller == Some(true) && owner.kind != "Job") {
            Restart::Rollout
        } else {
            Restart::Recreate
        }
    }

    /// Sets the pod and host IPs in the object's status, for the downward API. Returns the pod IPs.
    pub(crate) fn set_addresses(&mut self, node: &NodeAddresses) -> Vec<String> {
        let host_ips: Vec<String> = node.internal().iter().map(ToString::to_string).collect();
        let pod_ips = match &self.attached {
            Some(_) if self.pod.spec().is_some_and(|spec| spec.host_network == Some(true)) => host_ips.clone(),
            attached => attached.iter().map(|attached| attached.network.ip.to_string()).collect(),
        };
        let mut status = self.pod.status().cloned().unwrap_or_default();
        (status.pod_ip, status.host_ip) = (pod_ips.first().cloned(), host_ips.first().cloned());
        status.pod_ips = Some(pod_ips.iter().map(|ip| PodIP { ip: ip.clone() }).collect());
        status.host_ips = Some(host_ips.into_iter().map(|ip| HostIP { ip }).collect());
        self.pod.set_status(status);
        pod_ips
    }

    /// Returns the image references of the pod's containers and volumes, as written in the spec.
    pub(crate) fn image_names(&self) -> impl Iterator<Item = String> {
        let spec = self.pod.spec();
        let all = containers(spec).chain(&self.ephemeral);
        let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
        let mounted = volumes.filter_map(|volume| volume.image.as_ref()?.reference.clone());
        all.filter_map(|container| container.image.clone()).chain(mounted)
    }

    /// Returns the pod and its sandbox if it has volumes that must be kept up to date.
    pub(crate) fn refresh_target(&self) -> Option<RefreshTarget> {
        let sandbox = self.sandbox.as_ref()?;
        let has_stale_token = sandbox.account.as_ref().is_some_and(|account| account.is_stale());
        (has_stale_token || sandbox.volumes.need_updates()).then(|| (self.pod.clone(), sandbox.clone()))
    }

    /// Returns the containers of every kind, in the order of the spec.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        containers(self.pod.spec()).chain(&self.ephemeral)
    }

    /// Returns the container with the given name.
    pub(crate) fn container(&self, name: &str) -> Option<&Container> {
        self.containers().find(|container| container.name == name)
    }

    /// Returns the target of an ephemeral container.
    pub(crate) fn target_of(&self, name: &str) -> Option<&Container> {
        let mut ephemeral = self.pod.spec().into_iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
        self.container(ephemeral.find(|container| container.name == name)?.target_container_name.as_deref()?)
    }

    /// Returns a container's probe of the given kind.
    pub(crate) fn probe(&self, name: &str, kind: ProbeKind) -> Option<&Probe> {
        let container = self.container(name)?;
        match kind {
            ProbeKind::Liveness => container.liveness_probe.as_ref(),
            ProbeKind::Readiness => container.readiness_probe.as_ref(),
            ProbeKind::Startup => container.startup_probe.as_ref(),
        }
    }

    /// Returns the handler of a container's hook.
    pub(crate) fn hook(&self, name: &str, hook: Hook) -> Option<&LifecycleHandler> {
        let lifecycle = self.container(name)?.lifecycle.as_ref()?;
        match hook {
            Hook::PostStart => lifecycle.post_start.as_ref(),
            Hook::PreStop => lifecycle.pre_stop.as_ref(),
        }
    }

    /// Collects everything needed to start an instance with its allocated resources. The error is a message for the
    /// user.
    pub(crate) fn start(
        &self,
        instance: &InstanceRef,
        allocated: Option<&Resources>,
        throttle: Option<Throttle>,
        target: Option<Target>,
    ) -> Result<Start, &'static str> {
        let name = &*instance.container;
        Ok(Start {
            pod: self.pod.to_pod(),
            container: self.container(name).ok_or("the pod has no such container")?.clone(),
            image: self.images.get(name).ok_or("the container's image is not present")?.image.clone(),
            sandbox: self.sandbox.clone().ok_or("the pod has no address yet")?,
            network: self.attached.as_ref().ok_or("the pod has no address yet")?.network.clone(),
            allocated: allocated.cloned(),
            throttle,
            share: self.share.clone(),
            target,
            attempt: instance.attempt,
        })
    }
}

/// Returns the copy that `husk apply` has stored for an image that is a path.
pub(crate) fn module_pin(metadata: &ObjectMeta, image: &str) -> Option<ModulePin> {
    let annotations = metadata.annotations.as_ref()?;
    let digests: serde_json::Value = serde_json::from_slice(annotations.get(MODULES_ANNOTATION)?.as_bytes()).ok()?;
    let digest = digests[image].as_str()?.parse().ok()?;

    let restart = annotations.get("kubectl.kubernetes.io/restartedAt");
    let restarted_at = restart.and_then(|time| time.parse().ok()).map(jiff::Timestamp::as_second);
    Some(ModulePin { digest, restarted_at })
}
