//! The `wasi:sockets` interfaces of WASI 0.3. Each socket wraps one of WASI 0.2, which stays in the resource table.

/// Defines methods that get or set an option through the WASI 0.2 method of `$entry`'s socket.
macro_rules! options {
    ($entry:ident, $resource:ty; $($getter:ident = $p2_getter:ident, $setter:ident: $type:ty;)*) => {$(
        fn $getter(&mut self, this: Resource<$resource>) -> SocketResult<$type> {
            let socket = self.$entry(&this)?.socket.handle();
            self.p2().$p2_getter(socket).map_err(error)
        }

        fn $setter(&mut self, this: Resource<$resource>, value: $type) -> SocketResult<()> {
            let socket = self.$entry(&this)?.socket.handle();
            self.p2().$setter(socket, value).map_err(error)
        }
    )*};
}

mod accept;
mod tcp;
mod udp;

use std::any::Any;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use husk_util::payer::paid_by;
use wasmtime::component::{Accessor, HasData, Linker, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::sockets::network as p2;
use wasmtime_wasi::p3::bindings::sockets::ip_name_lookup;
use wasmtime_wasi::p3::bindings::sockets::types::{self, ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress};
use wasmtime_wasi::p3::sockets::{SocketError, SocketResult};
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use super::{Sockets, SocketsView};
use crate::host::net::{LookupError, Resolution};
use crate::host::p3::{Held, P3View, State};

type Store<G> = Accessor<G, HasView>;

/// The state that the socket functions of one instance use.
struct View<'a>(Sockets<'a>);

struct HasView;

impl HasData for HasView {
    type Data<'a> = View<'a>;
}

/// Adds `wasi:sockets` to the linker.
pub(crate) fn add_to_linker<G: SocketsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    types::add_to_linker::<G, HasView>(linker, |guest| View(guest.socket_state()))?;
    ip_name_lookup::add_to_linker::<G, HasView>(linker, |guest| View(guest.socket_state()))
}

impl P3View for View<'_> {
    fn p3(&mut self) -> (&mut State, &mut ResourceTable) {
        (self.0.p3, self.0.inner.table)
    }
}

impl<'a> View<'a> {
    fn p2(&mut self) -> &mut Sockets<'a> {
        &mut self.0
    }

    fn entry<Bindings: 'static, Entry: Any>(&mut self, handle: &Resource<Bindings>) -> SocketResult<&mut Entry> {
        self.0.table().get_mut(&Resource::new_borrow(handle.rep())).map_err(SocketError::trap)
    }
}

impl types::Host for View<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }
}

impl ip_name_lookup::Host for View<'_> {}

impl<G: SocketsView> ip_name_lookup::HostWithStore<G> for HasView {
    async fn resolve_addresses(
        store: &Store<G>,
        name: String,
    ) -> wasmtime::Result<Result<Vec<IpAddress>, ip_name_lookup::ErrorCode>> {
        use ip_name_lookup::ErrorCode;

        let interface = store.with(|mut store| store.get().0.interface.clone());
        if !interface.is_enabled {
            return Ok(Err(ErrorCode::PermanentResolverFailure));
        }
        let addresses = match interface.resolve(&name) {
            Resolution::Ready(addresses) => addresses,
            Resolution::Pending(query) => {
                // A query has a socket, so it counts as a handle.
                let (_handle, threads) = store.with(|mut store| {
                    let mut view = store.get();
                    Held::marker(&mut view, ()).map(|handle| (handle, view.0.threads.clone()))
                })?;
                // The engine's own threads can read the resolver's configuration, whatever the container's user is.
                AbortOnDropJoinHandle::from(threads.spawn(paid_by(Some(interface.payer.clone()), query))).await
            }
        };
        Ok(addresses.map(|all| all.into_iter().map(IpAddress::from).collect()).map_err(|error| match error {
            LookupError::Invalid => ErrorCode::InvalidArgument,
            LookupError::NotFound => ErrorCode::NameUnresolvable,
            LookupError::Unavailable => ErrorCode::TemporaryResolverFailure,
        }))
    }
}

/// Converts an error of WASI 0.2.
fn error(error: wasmtime_wasi::p2::SocketError) -> SocketError {
    use p2::ErrorCode as Old;
    match error.downcast() {
        Err(trap) => return SocketError::trap(trap),
        Ok(Old::AccessDenied) => ErrorCode::AccessDenied,
        Ok(Old::NotSupported) => ErrorCode::NotSupported,
        Ok(Old::InvalidArgument) => ErrorCode::InvalidArgument,
        Ok(Old::OutOfMemory) => ErrorCode::OutOfMemory,
        Ok(Old::Timeout) => ErrorCode::Timeout,
        Ok(Old::InvalidState | Old::ConcurrencyConflict | Old::NotInProgress) => ErrorCode::InvalidState,
        Ok(Old::AddressNotBindable) => ErrorCode::AddressNotBindable,
        Ok(Old::AddressInUse) => ErrorCode::AddressInUse,
        Ok(Old::RemoteUnreachable) => ErrorCode::RemoteUnreachable,
        Ok(Old::ConnectionRefused) => ErrorCode::ConnectionRefused,
        Ok(Old::ConnectionReset) => ErrorCode::ConnectionReset,
        Ok(Old::ConnectionAborted) => ErrorCode::ConnectionAborted,
        Ok(Old::DatagramTooLarge) => ErrorCode::DatagramTooLarge,
        Ok(other) => ErrorCode::Other(Some(other.name().into())),
    }
    .into()
}

fn would_block(error: &wasmtime_wasi::p2::SocketError) -> bool {
    matches!(error.downcast_ref(), Some(p2::ErrorCode::WouldBlock))
}

/// Returns the network argument of the WASI 0.2 functions, which ignore it.
fn network() -> Resource<p2::Network> {
    Resource::new_borrow(0)
}

fn p2_family(family: IpAddressFamily) -> p2::IpAddressFamily {
    super::family(matches!(family, IpAddressFamily::Ipv6))
}

fn p2_address(address: IpSocketAddress) -> p2::IpSocketAddress {
    SocketAddr::from(address).into()
}

fn address(address: p2::IpSocketAddress) -> IpSocketAddress {
    SocketAddr::from(address).into()
}

/// Returns the address to which a socket is bound implicitly.
fn any_address(family: IpAddressFamily) -> IpSocketAddress {
    let ip: IpAddr = match family {
        IpAddressFamily::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
        IpAddressFamily::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(ip, 0).into()
}
