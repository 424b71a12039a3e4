//! The settings of a container that only the kubelet makes.

use std::sync::Arc;

use super::toolbox::ToolboxSource;
use crate::host::fs::{DeferredFile, MemoryDir};
use crate::host::mailbox::Mailbox;
use crate::host::net::Attachment;
use crate::spec::conventions::Conventions;
use crate::spec::privileges::FilePrivileges;

/// The settings that only the kubelet makes. The engine drops them once the container exists.
#[derive(Clone, Debug, Default)]
pub struct ContainerOptions {
    /// The source of the container's routes and names. Without it, the configuration's `hosts` and `egress` apply.
    pub attachment: Option<Attachment>,
    /// The conventions that the pod specifies.
    pub conventions: Conventions,
    /// The container's rights to change modes and owners.
    pub privileges: FilePrivileges,
    /// The toolbox, if it is to run a `command` that names a shell or another basic command that the image lacks.
    pub command_source: Option<Arc<dyn ToolboxSource>>,
    /// The container's access to the mailboxes of its pod.
    pub mailbox: Option<Mailbox>,
    /// Number of earlier instances of the container in its pod.
    pub attempt: u32,
    /// The files that mounts name, and that need not exist.
    pub deferred_files: Vec<Arc<DeferredFile>>,
    /// The directory behind the mount whose host path is [`DEFERRED_DIR`](crate::host::fs::DEFERRED_DIR).
    pub deferred_dir: Option<Arc<dyn MemoryDir>>,
    /// The place for the container's initial root while the disk accepts no files. Without it, the container waits.
    pub memory_dir: Option<Arc<dyn MemoryDir>>,
}
