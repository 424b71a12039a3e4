//! The control plane that all seeds share, and the uplink of each job.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;

use husk_control_plane::{ControlPlane, Options};
use husk_prerequisites::{LOOP_DEVICE, MOUNTS, Prerequisite};
use husk_test_support::hosts::{CLUSTER, Host, Link, has_tun, ip, public_address};
use husk_test_support::husk::root;

use crate::soak::disk::output_of;
use crate::soak::fuse;

pub(crate) const FUSE: Prerequisite = Prerequisite { name: fuse::DEVICE, remedy: "load the module fuse" };

pub(crate) struct Cluster {
    pub(crate) plane: ControlPlane,
    pub(crate) token: String,
}

impl Cluster {
    /// Moves this thread to new network and mount namespaces, and starts a control plane there.
    pub(crate) fn start() -> Option<Self> {
        // SAFETY: The call takes no pointers, and affects only this thread and what it starts.
        let is_isolated = unsafe { libc::unshare(libc::CLONE_NEWNET | libc::CLONE_NEWNS) } == 0;
        if !MOUNTS.check(is_isolated)
            || !LOOP_DEVICE.check(Path::new("/dev/loop-control").exists())
            || !FUSE.check(Path::new(fuse::DEVICE).exists())
            || !has_tun()
        {
            return None;
        }
        output_of(Command::new("mount").args(["--make-rprivate", "/"]));
        ip("link set lo up");
        ip(&format!("address add {CLUSTER}/32 dev lo"));

        // The control plane runs in real time, and must still notice the outages of fast agents.
        let controller_args = vec!["--node-monitor-grace-period=20s".into(), "--kube-api-qps=200".into()];
        let options = Options { address: Some(CLUSTER.into()), controller_args, ..Options::default() };
        let plane = ControlPlane::try_start(options)?;
        output_of(
            plane.kubectl().args(["create", "--validate=false", "-f"]).arg(root().join("deploy/runtimeclass.yaml")),
        );

        Some(Self { token: plane.create_token(), plane })
    }

    /// Returns the host and port at which nodes reach the API server.
    pub(crate) fn address(&self) -> String {
        format!("{CLUSTER}:{}", self.plane.port())
    }
}

/// A network namespace that runs one agent at a time, and its link to the cluster.
pub(crate) struct Site {
    pub(crate) host: Host,
    pub(crate) link: Link,
    /// The last byte of the current address.
    number: Cell<u8>,
}

impl Site {
    /// The bit in which the two addresses of a site differ.
    const ALTERNATE: u8 = 128;

    pub(crate) fn new(number: u8) -> Self {
        let (host, link) = Host::public(number);
        ip(&format!("route add {} dev site{number} src {CLUSTER}", public_address(number ^ Self::ALTERNATE)));
        Self { host, link, number: Cell::new(number) }
    }

    pub(crate) fn address(&self) -> String {
        public_address(self.number.get())
    }

    /// Replaces the address, which silences all connections.
    pub(crate) fn change_address(&self) {
        self.host.enter(|| ip("-4 address flush dev wan"));
        self.number.update(|number| number ^ Self::ALTERNATE);
        self.host.connect("wan", &self.address());
    }
}
