//! The file system work at the start and at the exit of a container.

use std::sync::Arc;
use std::time::Duration;

use husk_util::task::spawn_blocking_on;
use tokio::time::timeout;

use crate::host::fs::preopens::Layout;
use crate::host::fs::{Credentials, Directories, Namespace, NamespaceConfig, wait_until_closed};
use crate::instance::config::ContainerConfig;
use crate::instance::context::ExecContext;
use crate::instance::engine_state::EngineState;
use crate::instance::options::ContainerOptions;
use crate::instance::scratch::ContainerDirs;
use crate::instance::start_error::StartError;
use crate::instance::termination_message::TerminationMessageFile;
use crate::limits::file_threads::FileThreads;
use crate::spec::conventions::Warnings;
use crate::spec::owner::Owner;

/// Maximum time for which each use of a volume delays the report of a container's exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The file system of a new container.
pub(crate) struct Mounted {
    pub(crate) owner: Option<Arc<Owner>>,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) warnings: Warnings,
    /// The directories in the usual layout, which spare most starts a second change of thread.
    pub(crate) directories: Directories,
    pub(crate) files: ContainerFiles,
}

/// The files that end with a container. Dropping the value removes them in the background.
pub(crate) struct ContainerFiles {
    engine: Arc<EngineState>,
    pub(crate) scratch: Option<ContainerDirs>,
    message_file: Option<TerminationMessageFile>,
}

/// Creates a container's root and opens its mounts. This blocks.
pub(crate) fn mount(
    engine: Arc<EngineState>,
    threads: &FileThreads,
    config: &mut ContainerConfig,
    options: &ContainerOptions,
) -> Result<Mounted, StartError> {
    let owner = config.owner.as_ref().map(Owner::check).transpose()?;
    let mut credentials = Credentials::from_agent(options.privileges);
    if let Some(owner) = &owner {
        credentials = credentials.with_ids(owner.user, owner.group, &owner.groups);
    }

    let (mut scratch, message_file) = ContainerDirs::create(engine.scratch(), config, options.memory_dir.as_deref())?;
    if let Some(quota) = config.pod.iter().flat_map(|pod| &pod.quotas).find(|quota| quota.is_scratch()) {
        scratch.charge_to(quota);
    }

    let paths = NamespaceConfig {
        credentials: Arc::new(credentials),
        threads,
        mounts: &config.mounts,
        devices: &config.devices,
        image_root: config.image.root(),
        working_dir: config.working_dir.as_deref(),
        deferred_files: &options.deferred_files,
        deferred_dir: options.deferred_dir.as_ref(),
    };
    let warnings = Warnings::default();
    let namespace = Arc::new(Namespace::new(&paths, scratch.has_private_root, scratch.root.clone(), warnings.clone())?);
    let directories = Directories::open(namespace.clone(), Layout::USUAL)?;

    // The namespace has the mounts now, but their descriptors must stay open.
    config.mounts.retain(|mount| mount.held.is_some());
    config.mounts.shrink_to_fit();

    let files = ContainerFiles { engine, scratch: Some(scratch), message_file };
    Ok(Mounted { owner, namespace, warnings, directories, files })
}

impl ContainerFiles {
    /// Reads the termination message of a container that has exited, calls `report`, and removes the files.
    pub(crate) async fn finish(mut self, context: Arc<ExecContext>, report: impl FnOnce() + Send + 'static) {
        let _ = timeout(EXIT_TIMEOUT, wait_until_closed(&context.file_threads)).await;

        let mut message = None;
        if let Some(file) = self.message_file.take_if(|file| file.is_in_volume) {
            let root = context.namespace.root.clone();
            let threads = context.file_threads.with_share(context.namespace.share_of_source(&file.host));
            message = timeout(EXIT_TIMEOUT, threads.run(move || file.read(&root))).await.ok().flatten();
        }

        // The rest is in the data directory, and must not wait for a share that a hung volume has used up.
        let message_file = self.message_file.take();
        let scratch = self.scratch.take();
        drop(spawn_blocking_on(self.engine.threads(), move || {
            if let Some(message) = message.or_else(|| message_file?.read(&context.namespace.root)) {
                context.termination_message.get_or_init(|| message);
            }
            drop(context);

            report();
            scratch.into_iter().for_each(ContainerDirs::release);
        }));
    }
}

impl Drop for ContainerFiles {
    fn drop(&mut self) {
        if let Some(scratch) = self.scratch.take() {
            drop(spawn_blocking_on(self.engine.threads(), move || drop(scratch)));
        }
    }
}
