//! The configuration of a container.

use std::net::Ipv4Addr;
use std::sync::Arc;

use husk_core::cpu::CpuShare;
use husk_core::memory::Throttle;

use crate::code::image::Image;
use crate::host::net::{Attachment, Egress, Standalone};
use crate::host::peripherals::Peripheral;
use crate::limits::pod::Pod;
use crate::spec::mount::Mount;
use crate::spec::owner::Owner;

/// Configuration of a container. Start from [`ContainerConfig::new`].
#[derive(Clone, Debug)]
pub struct ContainerConfig {
    /// The image to run.
    pub image: Image,
    /// Overrides the image's command. If the first element names a module in the image, that module runs. Otherwise the
    /// entry module runs with the whole command, including the first element, as its arguments.
    pub command: Vec<String>,
    /// Arguments for `command`, or the replacement of the image's `Cmd` if `command` is empty.
    pub args: Vec<String>,
    /// Environment variables. The image's variables, `PATH`, `HOSTNAME` and, with a working directory, `PWD` are added
    /// unless set here.
    pub env: Vec<(String, String)>,
    /// Working directory, which defaults to the image's. Relative paths start there. It is created if missing, except in
    /// a read-only volume, where it must exist.
    pub working_dir: Option<String>,
    /// Mounted directories and files. Unless one is mounted at `/`, the container gets its own root directory, which
    /// starts with the files of a directory image. Anything written there is deleted when the container exits.
    pub mounts: Vec<Mount>,
    /// User and groups for file ownership and permission checks. Defaults to the agent's user.
    pub owner: Option<Owner>,
    /// Whether the root directory is read-only (`readOnlyRootFilesystem`).
    pub read_only_root: bool,
    /// The pod's IP address, in 127.0.0.0/8 ([`net`](crate::net)).
    pub ip: Ipv4Addr,
    /// The pod's hostname.
    pub hostname: String,
    /// Additional host names and the addresses they resolve to, unless the container has an
    /// [`Attachment`](crate::net::Attachment).
    pub hosts: Vec<(String, Ipv4Addr)>,
    /// Whether the guest may open sockets.
    pub network: bool,
    /// Policy for connections to addresses outside the node, unless the container has an
    /// [`Attachment`](crate::net::Attachment).
    pub egress: Egress,
    /// CPU weight and limit, shared by all instances of the container.
    pub cpu: CpuShare,
    /// The pod whose limits and CPU weight apply to the container. If `None`, the container forms its own pod with the
    /// same CPU share.
    pub pod: Option<Pod>,
    /// Memory limit for all instances together, in bytes. The instance that exceeds it is killed.
    pub memory_limit: Option<u64>,
    /// Throttle that slows memory growth before the limit is reached (RES-10).
    pub memory_throttle: Option<Throttle>,
    /// Peripherals that the container claims exclusively for its lifetime.
    pub devices: Vec<Peripheral>,
    /// Maximum fuel that an instance may consume in its lifetime.
    pub fuel_budget: Option<u64>,
    /// Absolute path of the termination message file (`terminationMessagePath`), read by
    /// [`Container::termination_message`](crate::Container::termination_message). The file exists and is empty when the
    /// guest starts, unless the path is in a read-only directory that has other files.
    pub last_words: Option<String>,
    /// Whether stdin stays open for writing through [`Container::stdin`](crate::Container::stdin). Otherwise it is
    /// empty.
    pub stdin: bool,
    /// Whether the guest's standard streams are a terminal, which merges stderr into stdout.
    pub tty: bool,
}

impl ContainerConfig {
    /// Creates a configuration that runs the image's entry module with its default arguments, no limits, no mounts and
    /// the address 127.0.0.1.
    pub fn new(image: Image) -> Self {
        Self {
            image,
            command: Vec::new(),
            args: Vec::new(),
            env: Vec::new(),
            working_dir: None,
            mounts: Vec::new(),
            owner: None,
            read_only_root: false,
            ip: Ipv4Addr::LOCALHOST,
            hostname: String::new(),
            hosts: Vec::new(),
            network: true,
            egress: Egress::Deny,
            cpu: CpuShare::default(),
            pod: None,
            memory_limit: None,
            memory_throttle: None,
            devices: Vec::new(),
            fuel_budget: None,
            last_words: None,
            stdin: false,
            tty: false,
        }
    }

    /// Returns an attachment to the network that this configuration describes.
    pub(crate) fn standalone_attachment(&self) -> Attachment {
        let own = ["localhost", &self.hostname].into_iter().filter(|name| !name.is_empty());
        let hosts = own.map(|name| (name.to_owned(), self.ip)).chain(self.hosts.clone()).collect();
        Attachment::new(Arc::new(Standalone::new(hosts, self.egress)))
    }
}
