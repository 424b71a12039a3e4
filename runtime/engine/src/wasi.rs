//! Building the WASI context of an instance: arguments, environment, directories, output, network permissions.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::sockets::SocketAddrUse;
use wasmtime_wasi::{FsPerms, WasiCtxBuilder};

use crate::mount::Mount;
use crate::net::{Egress, PodAddress};
use crate::stdio::{Input, Output, Stdio};

/// Settings for an instance's WASI context.
pub(crate) struct WasiConfig<'a> {
    pub(crate) argv: &'a [String],
    pub(crate) env: &'a [(String, String)],
    pub(crate) working_dir: Option<&'a str>,
    pub(crate) mounts: &'a [Mount],
    /// The pod's network view, or `None` if networking is disabled.
    pub(crate) address: Option<&'a PodAddress>,
    pub(crate) stdio: Stdio,
}

/// Error returned when a directory cannot be mounted.
#[derive(Debug, thiserror::Error)]
#[error("mount {guest}: {}: {source}", host.display())]
pub(crate) struct MountError {
    guest: String,
    host: PathBuf,
    source: wasmtime::Error,
}

/// Builds the WASI context of an instance, for both modules and components.
pub(crate) fn context(config: WasiConfig<'_>) -> Result<WasiP1Ctx, MountError> {
    let mut builder = WasiCtxBuilder::new();
    builder.args(config.argv).envs(config.env).max_random_size(crate::random::MAX_REQUEST);
    if let Some(directory) = config.working_dir {
        builder.initial_cwd(directory);
    }
    for mount in config.mounts {
        let permissions = if mount.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
        builder.preopened_dir(&mount.host, &mount.guest, permissions).map_err(|source| MountError {
            guest: mount.guest.clone(),
            host: mount.host.clone(),
            source,
        })?;
    }
    let Stdio { stdin, stdout, stderr, is_terminal } = config.stdio;
    if let Some(stdin) = stdin {
        builder.stdin(Input::new(stdin, is_terminal));
    }
    builder.stdout(Output { sink: stdout, is_terminal }).stderr(Output { sink: stderr, is_terminal });
    let network = config.address.map(|address| (address.ip, address.egress));
    builder.socket_addr_check(move |address, purpose| {
        let allowed = network.is_some_and(|(ip, egress)| is_allowed(ip, egress, address, purpose));
        Box::pin(async move { allowed })
    });
    // IP literals also go through name lookup. `sockets` decides which names resolve.
    let has_network = network.is_some();
    builder.allow_tcp(has_network).allow_udp(has_network).allow_ip_name_lookup(has_network);
    Ok(builder.build_p1())
}

/// Checks an address that `sockets` has already translated, as a second line of defence.
fn is_allowed(ip: Ipv4Addr, egress: Egress, address: SocketAddr, purpose: SocketAddrUse) -> bool {
    let IpAddr::V4(requested) = address.ip() else { return false };
    let is_allowed_egress = !requested.is_loopback() && egress == Egress::Allow;
    match purpose {
        SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => {
            requested == ip || (requested.is_unspecified() && is_allowed_egress)
        }
        SocketAddrUse::TcpListen => requested == ip,
        SocketAddrUse::TcpConnect | SocketAddrUse::UdpSend => requested.is_loopback() || is_allowed_egress,
        // Access is controlled on the connecting side. The agent's probes and proxies connect from the host's
        // addresses.
        SocketAddrUse::TcpAccept | SocketAddrUse::UdpReceive => true,
    }
}

/// Returns an interface name with the version that wasmtime-wasi uses. With a different version the overrides would
/// have no effect, which the hostile guest tests detect.
pub(crate) fn interface(name: &str) -> String {
    format!("wasi:{name}@0.2.12")
}
