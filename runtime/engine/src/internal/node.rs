//! The internal items that run guests.

use tokio::sync::watch;

pub use crate::ahead::{AheadCompiler, PendingModule};
pub use crate::conventions::{Conventions, InvalidOrder, Warning};
pub use crate::debugging::{Profiler, enable_debugging, profile_container};
pub use crate::devices::{Drain, can_driver as can, serial_with_hang_up, with_connection_check};
pub use crate::log::{RawLine, next_raw_line, raw_lines};
pub use crate::net::grants::{Ingress, LinkAddress, UDP_ANNOTATION, UdpAccess, UdpGrant, UdpHostPort};
pub use crate::net::tls::{TlsCredentials, TlsDestination, TlsVolume};
use crate::net::{Attachment, Standalone};
use crate::{Container, ContainerConfig, Engine, Line, Log, StartError};

/// Returns the number of root directories that the engine has created on the disk since the last call.
pub fn take_new_roots(engine: &Engine) -> u32 {
    engine.scratch().take_new_roots()
}

/// Like [`Engine::create_attached`], or [`Engine::create`] without an attachment, with the pod's conventions.
pub async fn create_container(
    engine: &Engine,
    config: ContainerConfig,
    attachment: Option<Attachment>,
    conventions: Conventions,
    log: Log,
) -> Result<Container, StartError> {
    let attachment =
        attachment.unwrap_or_else(|| Attachment::new(std::sync::Arc::new(Standalone::from_config(&config))));
    Container::create(engine.clone(), config, attachment, conventions, log).await
}

/// Like [`Container::lines`], without the backtrace that the engine appends after a trap.
pub fn guest_lines(container: &Container) -> Vec<Line> {
    let end = container.0.context.backtrace_start.get().copied().unwrap_or(u64::MAX);
    container.lines().into_iter().filter(|line| line.seq < end).collect()
}

/// Returns whether a container has had its first time slice, or has exited.
pub fn had_first_slice(container: &Container) -> bool {
    container.0.context.first_slice.remaining().is_zero() || container.outcome().is_some()
}

/// Waits until [`had_first_slice`] is true, but not longer than `timeout`.
pub async fn wait_for_first_slice(container: &Container, timeout: std::time::Duration) {
    tokio::select! {
        () = container.0.context.first_slice.wait() => {}
        _ = container.wait() => {}
        () = tokio::time::sleep(timeout) => {}
    }
}

/// Subscribes to the warnings of a container. The list only grows.
pub fn warnings(container: &Container) -> watch::Receiver<Vec<Warning>> {
    container.0.context.warnings.subscribe()
}

/// Lets a container use broadcast and multicast.
pub fn grant_udp(attachment: &mut Attachment, access: UdpAccess) {
    attachment.udp = Some(access);
}

/// Makes the node speak TLS on a container's connections to these destinations.
pub fn originate_tls(attachment: &mut Attachment, destinations: Vec<TlsDestination>) {
    attachment.tls = destinations;
}
