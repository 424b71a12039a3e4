//! The configuration with which a container instance is started.

use std::path::PathBuf;
use std::sync::Arc;

use husk_core::memory::Throttle;
use husk_core::spec::Resources;
use husk_engine::{
    ContainerConfig, ContainerOptions, Conventions, FilePrivileges, Image, Mailboxes, MemoryDir, StartError,
};
use k8s_openapi::api::core::v1::{Container, LinuxContainerUser, Pod};

use crate::container::logs::Output;
use crate::findings::ObjectName;
use crate::host::peripherals::add_serial_variable;
use crate::net::{PodNetwork, node_files, own_hosts, server, tls, udp};
use crate::pod::env_sources::Sources;
use crate::pod::sandbox::{NodeDeps, Sandbox};
use crate::pod::target_view::TargetView;
use crate::pod::variables::Variables;
use crate::pod::{annotations, tls_volumes, user_file};
use crate::process::Process;
use crate::references::revision;
use crate::{security, shares, volumes};

/// Maximum number of times that a start reads objects which change meanwhile.
const MAX_READINGS: u32 = 3;

/// The inputs for starting an instance.
pub(crate) struct Start {
    /// The pod, with its address in the status.
    pub(crate) pod: Arc<Pod>,
    /// The container's definition.
    pub(crate) container: Container,
    /// The container's image.
    pub(crate) image: Image,
    /// The pod's sandbox.
    pub(crate) sandbox: Arc<Sandbox>,
    /// The pod's network.
    pub(crate) network: Arc<PodNetwork>,
    /// The resources that the node allocated to the container.
    pub(crate) allocated: Option<Resources>,
    /// The container's memory throttle.
    pub(crate) throttle: Option<Throttle>,
    /// The pod-level CPU and memory account.
    pub(crate) share: Option<husk_engine::Pod>,
    /// The target container, if this is an ephemeral container that has one.
    pub(crate) target: Option<Target>,
    /// Number of earlier instances of the container in its pod.
    pub(crate) attempt: u32,
}

/// The resolved configuration of an instance.
pub(crate) struct Prepared {
    pub(crate) config: ContainerConfig,
    pub(crate) options: ContainerOptions,
    /// An ephemeral container's view of its target.
    pub(crate) view: Option<TargetView>,
    /// The user that the container runs as, as shown in its status.
    pub(crate) user: LinuxContainerUser,
    /// The ConfigMaps and Secrets in its environment.
    pub(crate) variables: Variables,
}

/// The target of an ephemeral container.
pub(crate) struct Target {
    pub(crate) container: Container,
    pub(crate) output: Output,
    /// Directory for the files that expose the target.
    pub(crate) dir: PathBuf,
}

impl Start {
    /// Returns whether [`config`](Self::config) may wait for a disk, and is therefore worth a change of thread.
    pub(crate) fn may_block(&self) -> bool {
        let Container { volume_mounts, env_from, env, .. } = &self.container;
        volume_mounts.is_some()
            || env_from.is_some()
            || env.iter().flatten().any(|variable| variable.value_from.is_some())
            || self.target.is_some()
            || !self.sandbox.volumes.deferred.is_empty()
            || self.sandbox.account.as_ref().is_some_and(|account| account.is_stale())
    }

    /// Resolves the configuration.
    pub(crate) fn config(self, deps: &NodeDeps) -> Result<Prepared, StartError> {
        self.resolve(deps).map_err(StartError::Config)
    }

    fn resolve(self, deps: &NodeDeps) -> Result<Prepared, String> {
        let Self { pod, container, image, sandbox, network, allocated, throttle, share, target, attempt } = self;
        if let Some(mistake) = annotations::new_mistake(&pod, &*deps.references) {
            return Err(format!("{}: {}", mistake.field, mistake.message));
        }

        sandbox.volumes.deferred.open_for(&container, deps.volume_context(&pod, &sandbox.images))?;

        let references = deps.references_for(&pod);
        let range = sandbox.users.map(|range| volumes::container_range(&pod, &container, range, references));
        let run_as = deps.users.run_as(&pod, &container, image.user(), range)?;
        let (nodename, _) = node_files::identity(&pod)?;
        let grants = udp::grants(&pod).map_err(|error| format!("annotation {}: {error}", udp::ANNOTATION))?;
        let mut attachment = network.attachment(server::config(&pod, &container)?, grants);
        let destinations = tls_volumes::destinations(&pod, &Arc::downgrade(&sandbox));
        let destinations = destinations.map_err(|error| format!("annotation {}: {error}", tls::ANNOTATION))?;
        let annotations = pod.metadata.annotations.as_ref();
        let conventions = annotations.map(|all| Conventions::from_annotations(all, &container.name)).transpose();
        let conventions = conventions.map_err(|error| error.to_string())?.unwrap_or_default();
        let sources = Sources::new(&pod, deps, Some(&sandbox.volumes));
        let (process, variables) = resolve_process(&container, &sources)?;
        let mut mounts = sandbox.volumes.mounts(&container, &process.env)?;
        attachment.network = own_hosts::apply(attachment.network, &mounts);
        if let Some(account) = &sandbox.account {
            account.update(&pod);
            mounts.extend(account.mounts(&mounts));
        }
        mounts.extend(sandbox.files.mounts(&mounts, security::has_read_only_root(&container)));
        mounts.extend(user_file::mount(&run_as.requested).map_err(|error| format!("can't expose the user: {error}"))?);
        let view = target.map(|Target { container, output, dir }| {
            // A target whose environment cannot be resolved is not running, so it has no process to show.
            let process = Process::new(&pod, &container, &sources).unwrap_or_default();
            TargetView::create(dir, &container.name, process, output)
        });
        let view = view.transpose().map_err(|error| format!("can't expose the target container: {error}"))?;
        mounts.extend(view.iter().flat_map(|view| view.mounts(&mounts)).collect::<Vec<_>>());
        let mut config = ContainerConfig::new(image);
        config.mounts = mounts;
        config.owner = run_as.owner;
        config.command = process.command;
        config.args = process.args;
        config.env = process.env;
        config.working_dir = container.working_dir.clone().filter(|dir| !dir.is_empty());
        config.read_only_root = security::has_read_only_root(&container);
        config.network = security::has_network(&container);
        config.ip = sandbox.address.ip();
        config.hostname = nodename;
        config.last_words = container.termination_message_path.clone().filter(|path| !path.is_empty());
        config.stdin = container.stdin.unwrap_or(false);
        config.tty = container.tty.unwrap_or(false);
        config.cpu = allocated.as_ref().map(shares::of_container).unwrap_or_default();
        config.pod = share.map(|share| share.with_quotas(sandbox.quotas()));
        config.devices = deps.devices.claimed_by(&pod, &container)?;
        config.fuel_budget = allocated.as_ref().and_then(shares::fuel_budget);
        config.memory_limit = allocated.as_ref().and_then(shares::memory_limit);
        config.memory_throttle = throttle;

        deps.exemptions.add_variables(&mut config.env, &pod.metadata, pod.spec.as_ref(), &container);
        add_serial_variable(&mut config.env, &config.devices);
        tls::add_variable(&mut config.env, &destinations);
        attachment.tls = destinations;

        let privileges = FilePrivileges {
            ids: deps.users.id_map(&run_as.requested, range),
            has_chown: security::keeps_capability(&container, "CHOWN"),
            has_fowner: security::keeps_capability(&container, "FOWNER"),
        };
        let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let mailboxes = sandbox.mailboxes.get_or_init(|| Mailboxes::new(containers.map(|it| it.name.as_str())));
        let mailbox = Some(mailboxes.of(&container.name));

        // A pod that has only one attempt waits for the disk, unless it needs no writable root or may free the disk.
        let runs_once = pod.spec.as_ref().is_some_and(|spec| spec.restart_policy.as_deref() == Some("Never"));
        let starts_without_disk = !runs_once || config.read_only_root || volumes::may_free_space(&pod);
        let memory_dir = starts_without_disk.then(|| sandbox.roots.clone());

        let deferred_files = sandbox.files.deferred();
        let deferred_dir = sandbox.account.clone().map(|account| account as Arc<dyn MemoryDir>);
        let options = ContainerOptions {
            attachment: Some(attachment),
            conventions,
            privileges,
            command_source: None,
            mailbox,
            attempt,
            deferred_files,
            deferred_dir,
            memory_dir,
        };
        Ok(Prepared { config, options, view, user: run_as.shown, variables })
    }
}

/// Resolves a container's process, and notes the values that it has from ConfigMaps and Secrets.
fn resolve_process(container: &Container, sources: &Sources<'_>) -> Result<(Process, Variables), String> {
    let revisions = |object: &ObjectName| revision(&sources.pod.metadata, &*sources.deps.references, object);
    let mut attempts = 0;

    loop {
        let mut variables = Variables::new(container, &revisions);
        let process = Process::new(sources.pod, container, sources).map_err(|error| error.to_string())?;
        variables.start(container, sources);

        // The two must have read the same values.
        attempts += 1;
        if attempts == MAX_READINGS || !variables.needs_reading(&revisions) {
            return Ok((process, variables));
        }
    }
}
