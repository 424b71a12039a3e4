//! `wasi:sockets/ip-name-lookup`.

use std::net::IpAddr;
use std::pin::{Pin, pin};

use async_trait::async_trait;
use husk_util::payer::paid_by;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::{self, Host as _, ResolveAddressStream};
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddress, Network};
use wasmtime_wasi::p2::{DynPollable, Pollable, SocketError, SocketResult, subscribe};
use wasmtime_wasi::runtime::{AbortOnDropJoinHandle, poll_noop};

use super::{HasSockets, Sockets, SocketsView, cast};
use crate::host::abi;
use crate::host::net::{Addresses, LookupError, Resolution};
use crate::limits::interrupt::interruptible;

/// Number of failed lookups that an instance may leave open before its further lookups block.
const MAX_LEAKED: usize = 4;

/// A name lookup. Dropping it cancels the query.
enum Lookup {
    Pending(AbortOnDropJoinHandle<Addresses>),
    Done(Result<std::vec::IntoIter<IpAddr>, LookupError>),
    /// The guest has received this error, and has no further use for the lookup.
    Reported(LookupError),
}

impl From<Addresses> for Lookup {
    fn from(addresses: Addresses) -> Self {
        Self::Done(addresses.map(Vec::into_iter))
    }
}

#[async_trait]
impl Pollable for Lookup {
    async fn ready(&mut self) {
        if let Self::Pending(task) = self
            && let Some(result) = interruptible(pin!(task)).await
        {
            *self = result.into();
        }
    }
}

fn error_code(error: LookupError) -> SocketError {
    match error {
        LookupError::Invalid => ErrorCode::InvalidArgument,
        LookupError::NotFound => ErrorCode::NameUnresolvable,
        LookupError::Unavailable => ErrorCode::TemporaryResolverFailure,
    }
    .into()
}

/// Adds the interface, with a `resolve-addresses` that can block.
pub(super) fn add_to_linker<G: SocketsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    ip_name_lookup::add_to_linker::<G, HasSockets>(linker, G::socket_state)?;

    linker.instance(&abi::interface("sockets/ip-name-lookup"))?.func_wrap_async(
        "resolve-addresses",
        |mut store: StoreContextMut<'_, G>, (network, name): (Resource<Network>, String)| {
            Box::new(async move {
                match store.data_mut().socket_state().start_lookup(network, name).await {
                    Ok(stream) => Ok((Ok(stream),)),
                    Err(error) => Ok((Err(error.downcast()?),)),
                }
            })
        },
    )
}

impl Sockets<'_> {
    /// Starts a lookup. For an instance that leaks failed lookups, it also waits, and returns an error without a handle.
    ///
    /// The `getaddrinfo` of the wasi-libc in Rust 1.100 drops neither the stream nor its pollable after an error, so a
    /// long DNS outage would use up the instance's handles. That function blocks anyway.
    async fn start_lookup(
        &mut self,
        network: Resource<Network>,
        name: String,
    ) -> SocketResult<Resource<ResolveAddressStream>> {
        let stream = self.resolve_addresses(network, name)?;

        let leaked = self.table().iter_mut().filter(|entry| matches!(entry.downcast_ref(), Some(Lookup::Reported(_))));
        if leaked.count() < MAX_LEAKED {
            return Ok(stream);
        }

        let stream: Resource<Lookup> = cast(stream);
        let lookup = self.table().get_mut(&stream)?;
        lookup.ready().await;
        let Lookup::Done(Err(error)) = *lookup else { return Ok(cast(stream)) };

        self.table().delete(stream)?;
        Err(error_code(error))
    }
}

impl ip_name_lookup::Host for Sockets<'_> {
    fn resolve_addresses(
        &mut self,
        _: Resource<Network>,
        name: String,
    ) -> SocketResult<Resource<ResolveAddressStream>> {
        if !self.interface.is_enabled {
            return Err(ErrorCode::PermanentResolverFailure.into());
        }
        let lookup = match self.interface.resolve(&name) {
            Resolution::Ready(Err(error)) => return Err(error_code(error)),
            Resolution::Ready(addresses) => addresses.into(),
            // The engine's own threads can read the resolver's configuration, whatever the container's user is.
            Resolution::Pending(query) => {
                Lookup::Pending(self.threads.spawn(paid_by(Some(self.interface.payer.clone()), query)).into())
            }
        };
        Ok(cast(self.table().push(lookup)?))
    }
}

impl ip_name_lookup::HostResolveAddressStream for Sockets<'_> {
    fn resolve_next_address(&mut self, this: Resource<ResolveAddressStream>) -> SocketResult<Option<IpAddress>> {
        let lookup: &mut Lookup = self.entry(this).map_err(SocketError::trap)?;
        if let Lookup::Pending(task) = lookup {
            *lookup = poll_noop(Pin::new(task)).ok_or(ErrorCode::WouldBlock)?.into();
        }
        match *lookup {
            Lookup::Done(Ok(ref mut addresses)) => Ok(addresses.next().map(IpAddress::from)),
            Lookup::Done(Err(error)) | Lookup::Reported(error) => {
                *lookup = Lookup::Reported(error);
                Err(error_code(error))
            }
            Lookup::Pending(_) => Err(ErrorCode::WouldBlock.into()),
        }
    }

    fn subscribe(&mut self, this: Resource<ResolveAddressStream>) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe::<Lookup>(self.table(), cast(this))
    }

    fn drop(&mut self, this: Resource<ResolveAddressStream>) -> wasmtime::Result<()> {
        self.table().delete::<Lookup>(cast(this))?;
        Ok(())
    }
}
