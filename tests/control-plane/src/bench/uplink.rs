//! A network namespace for one device, whose only link is counted by the kernel.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use husk_control_plane::{Process, wait_for};

use crate::cluster::run;

/// The address at which devices reach the control plane and the relay.
pub(crate) const SERVER: &str = "192.0.2.1";
/// The variable that is set once this program runs in its own namespace.
const ISOLATED: &str = "HUSK_BENCH_ISOLATED";
/// Bytes of the Ethernet header, which the interface counts but a mobile carrier does not.
const ETHERNET_HEADER: u32 = 14;
/// The settings of both ends. With one MAC address they need no ARP, and each segment is counted with its own headers.
const INTERFACE: &str = "address 02:00:00:00:00:01 gso_max_segs 1";

/// Restarts this program in new user and network namespaces, so that it changes nothing in the machine's network.
pub(crate) fn isolate() {
    if env::var_os(ISOLATED).is_none() {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--net"]).arg(env::current_exe().expect("a path"));
        // No proxy is reachable from there.
        for name in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
            unshare.env_remove(name).env_remove(name.to_lowercase());
        }
        let error = unshare.args(env::args_os().skip(1)).env(ISOLATED, "1").exec();
        panic!("cannot start unshare: {error}; install util-linux");
    }
    ip(Command::new("ip"), "link set lo up");
    ip(Command::new("ip"), &format!("address add {SERVER} dev lo"));
}

/// A namespace with a veth link to [`SERVER`].
pub(crate) struct Uplink {
    interface: String,
    /// A process that keeps the namespace alive while the agent restarts.
    holder: Process,
}

impl Uplink {
    /// Creates the namespace of the device with the given number, which starts at 0.
    pub(crate) fn new(number: usize, dir: &Path) -> Self {
        let (interface, address) = (format!("device{number}"), format!("192.0.2.{}", number + 2));
        let mut command = Command::new("unshare");
        command.args(["--net", "sleep", "infinity"]);
        let uplink = Self { holder: Process::spawn(command, &dir.join(format!("{interface}.log"))), interface };
        let (name, pid) = (&uplink.interface, uplink.holder.id());
        let own = fs::read_link("/proc/self/ns/net").expect("a namespace");
        wait_for("a namespace", || fs::read_link(format!("/proc/{pid}/ns/net")).ok().filter(|other| *other != own));
        let (outside, inside) = (|args: &str| ip(Command::new("ip"), args), |args: &str| ip(uplink.enter("ip"), args));
        outside(&format!("link add name {name} {INTERFACE} type veth peer name uplink {INTERFACE} netns {pid}"));
        outside(&format!("link set {name} arp off addrgenmode none"));
        outside(&format!("link set {name} up"));
        outside(&format!("route add {address} dev {name} src {SERVER}"));
        inside("link set lo up");
        inside("link set uplink arp off addrgenmode none");
        inside("link set uplink up");
        inside(&format!("address add {address}/24 dev uplink"));
        inside(&format!("route add default via {SERVER}"));
        uplink
    }

    /// Returns a command that runs a program in the namespace.
    pub(crate) fn enter(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.holder.id().to_string()]).arg(program.as_ref());
        command
    }

    /// Returns the bytes of the IP packets that the device has sent and received.
    pub(crate) fn bytes(&self) -> [f64; 2] {
        let table = fs::read_to_string("/proc/self/net/dev").expect("interface counters");
        let prefix = format!("{}:", self.interface);
        let row = table.lines().find_map(|line| line.trim_start().strip_prefix(&prefix)).expect("the interface");
        let counters: Vec<f64> = row.split_whitespace().map(|count| count.parse().expect("a number")).collect();
        // The columns for bytes and packets start at 0 for what this end has received, and at 8 for what it has sent.
        [0, 8].map(|column| counters[column] - f64::from(ETHERNET_HEADER) * counters[column + 1])
    }
}

fn ip(mut command: Command, args: &str) {
    run(command.args(args.split_whitespace()));
}
