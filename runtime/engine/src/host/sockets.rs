//! The `wasi:sockets` interfaces, implemented on a container's [`Interface`].
//!
//! They replace those of wasmtime-wasi, whose sockets can neither adopt an accepted connection nor choose their address
//! family after routing. Only the generated bindings are shared: a handle that they type as one of wasmtime-wasi's
//! sockets refers to one of this module's in the resource table.

mod handshake;
mod lookup;
#[cfg(feature = "wasi-p3-runtime")]
pub(crate) mod p3;
mod streams;
mod tcp;
mod udp;

use std::any::Any;
use std::sync::Arc;

use wasmtime::component::{HasData, Linker, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::sockets::{self as wit, network};
use wasmtime_wasi::p2::{SocketError, SocketResult};
use wasmtime_wasi::sockets::WasiSocketsCtxView;

use self::network::ErrorCode;
use crate::host::buffers::{Buffers, SocketUse};
use crate::host::net::{Interface, Options};
use crate::limits::handles::{Lease, Margin};

/// The TTL that is reported for a socket on which the guest has set none. It is Linux's default.
const DEFAULT_HOP_LIMIT: u8 = 64;

/// The state that the socket functions of one instance use.
pub(crate) struct Sockets<'a> {
    pub(crate) inner: WasiSocketsCtxView<'a>,
    pub(crate) interface: &'a Arc<Interface>,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) handles: &'a mut Lease,
    pub(crate) threads: &'a tokio::runtime::Handle,
    #[cfg(feature = "wasi-p3-runtime")]
    pub(crate) p3: &'a mut crate::host::p3::State,
}

/// Store data that has the state of the socket functions.
pub(crate) trait SocketsView: Send + 'static {
    fn socket_state(&mut self) -> Sockets<'_>;
}

struct HasSockets;

impl HasData for HasSockets {
    type Data<'a> = Sockets<'a>;
}

/// Adds the interfaces for TCP, UDP and name lookups.
pub(crate) fn add_to_linker<G: SocketsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    wit::tcp::add_to_linker::<G, HasSockets>(linker, G::socket_state)?;
    wit::udp::add_to_linker::<G, HasSockets>(linker, G::socket_state)?;
    wit::tcp_create_socket::add_to_linker::<G, HasSockets>(linker, G::socket_state)?;
    wit::udp_create_socket::add_to_linker::<G, HasSockets>(linker, G::socket_state)?;
    lookup::add_to_linker(linker)
}

/// Returns the kernel resources of a table entry, or `None` if it is not a socket.
pub(crate) fn socket_use(resource: &dyn Any) -> Option<SocketUse> {
    match resource.downcast_ref::<tcp::Socket>() {
        Some(socket) => Some(if socket.is_listening() { SocketUse::Listener } else { SocketUse::Tcp }),
        None => resource.downcast_ref::<udp::Socket>().map(|socket| SocketUse::Udp(socket.held_bytes())),
    }
}

/// Changes the type of a handle, from that of the bindings to that of the table entry or back.
fn cast<From: 'static, To: 'static>(handle: Resource<From>) -> Resource<To> {
    if handle.owned() { Resource::new_own(handle.rep()) } else { Resource::new_borrow(handle.rep()) }
}

impl Sockets<'_> {
    fn table(&mut self) -> &mut ResourceTable {
        self.inner.table
    }

    fn entry<Bindings: 'static, Entry: Any>(&mut self, handle: Resource<Bindings>) -> wasmtime::Result<&mut Entry> {
        Ok(self.inner.table.get_mut(&cast(handle))?)
    }

    /// Returns the options of a new socket, or an error if the container may not open one.
    fn new_options(&mut self) -> SocketResult<Options> {
        if !self.interface.is_enabled {
            return Err(ErrorCode::AccessDenied.into());
        }

        Margin::new(self.inner.table, &self.buffers.account).check().map_err(|_| ErrorCode::NewSocketLimit)?;
        Ok(self.interface.options())
    }

    /// Returns the kernel buffer size for a guest's request, which WASI permits clamping. The result is doubled, as in
    /// Linux.
    fn buffer_size(&self, requested: u64) -> SocketResult<u64> {
        Ok(non_zero(requested)?.saturating_mul(2).min(self.interface.socket_buffer))
    }
}

/// Rejects zero, which is invalid for every numeric socket option.
fn non_zero<N: Copy + Into<u64>>(value: N) -> SocketResult<N> {
    if value.into() == 0 { Err(ErrorCode::InvalidArgument.into()) } else { Ok(value) }
}

fn family(is_v6: bool) -> network::IpAddressFamily {
    if is_v6 { network::IpAddressFamily::Ipv6 } else { network::IpAddressFamily::Ipv4 }
}

impl network::Host for Sockets<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<ErrorCode> {
        network::Host::convert_error_code(&mut self.inner, error)
    }

    fn network_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<ErrorCode>> {
        network::Host::network_error_code(&mut self.inner, error)
    }
}

impl network::HostNetwork for Sockets<'_> {
    fn drop(&mut self, this: Resource<network::Network>) -> wasmtime::Result<()> {
        network::HostNetwork::drop(&mut self.inner, this)
    }
}

#[cfg(test)]
mod tests;
