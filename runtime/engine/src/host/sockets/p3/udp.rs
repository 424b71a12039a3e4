//! The `udp-socket` resource.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};

use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::sockets::udp::HostUdpSocket as _;
use wasmtime_wasi::p2::bindings::sockets::udp_create_socket::Host as _;
use wasmtime_wasi::p3::bindings::sockets::types::{
    ErrorCode, HostUdpSocket, HostUdpSocketWithStore, IpAddressFamily, IpSocketAddress, UdpSocket,
};
use wasmtime_wasi::p3::sockets::{SocketError, SocketResult};

use super::{HasView, Store, View, address, any_address, error, p2_family};
use crate::host::net::{DatagramSocket, canonical};
use crate::host::p3::Held;
use crate::host::sockets::{SocketsView, cast, udp};

/// A guest's UDP socket. With the WASI 0.2 socket it has two handles, for at most two file descriptors.
struct Socket {
    socket: Held,
    family: IpAddressFamily,
    /// Lets one `receive` call wait at a time, because the socket stores one waker.
    receive_lock: Arc<tokio::sync::Mutex<()>>,
    /// The waker of the waiting `receive` call.
    receiver: Option<Waker>,
}

impl View<'_> {
    fn udp(&mut self, this: &Resource<UdpSocket>) -> SocketResult<&mut Socket> {
        self.entry(this)
    }

    /// Calls `work` with the kernel sockets of a socket, which must be bound.
    fn with_bound<R>(
        &mut self,
        this: &Resource<UdpSocket>,
        work: impl FnOnce(&mut DatagramSocket) -> R,
    ) -> SocketResult<R> {
        let socket = self.udp(this)?.socket.handle();
        self.p2().with_datagram_socket(socket, work).map_err(error)
    }

    /// Like `with_bound`, for work that may open a kernel socket. A waiting `receive` call then has to poll that one too.
    fn change<R>(
        &mut self,
        this: &Resource<UdpSocket>,
        work: impl FnOnce(&mut DatagramSocket) -> R,
    ) -> SocketResult<R> {
        self.udp(this)?.receiver.take().into_iter().for_each(Waker::wake);
        self.with_bound(this, work)
    }

    fn bind_udp(&mut self, this: &Resource<UdpSocket>, local: IpSocketAddress) -> SocketResult<()> {
        let socket = self.udp(this)?.socket.handle();
        self.p2().bind_udp(socket, local.into()).map_err(error)
    }

    fn bind_implicitly(&mut self, this: &Resource<UdpSocket>) -> SocketResult<()> {
        let family = self.udp(this)?.family;
        self.with_bound(this, |_| ()).or_else(|_| self.bind_udp(this, any_address(family)))
    }
}

/// Returns the address to which a datagram is sent.
fn destination(requested: Option<IpSocketAddress>, peer: Option<SocketAddr>) -> Result<SocketAddr, ErrorCode> {
    match (requested.map(|to| canonical(to.into())), peer) {
        (Some(to), Some(peer)) if to != peer => Err(ErrorCode::InvalidArgument),
        (Some(to), _) | (None, Some(to)) if to.port() != 0 => Ok(to),
        _ => Err(ErrorCode::InvalidArgument),
    }
}

impl<G: SocketsView> HostUdpSocketWithStore<G> for HasView {
    async fn send(
        store: &Store<G>,
        this: Resource<UdpSocket>,
        data: Vec<u8>,
        remote: Option<IpSocketAddress>,
    ) -> SocketResult<()> {
        store.with(|mut store| store.get().bind_implicitly(&this))?;
        loop {
            let send = |socket: &mut DatagramSocket| match socket.send(&data, destination(remote, socket.remote())?) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Some(socket.congested())),
                result => result.map(|()| None).map_err(ErrorCode::from),
            };
            let Some(congested) = store.with(|mut store| store.get().change(&this, send))?? else { return Ok(()) };
            let charge = store.with(|mut store| store.get().0.buffers.reserve(data.len() as u64));
            let _charge = charge.map_err(SocketError::trap)?;
            // A published port has no socket to wait for, so the datagram is dropped, as by a full queue on the way.
            let Some(socket) = congested else { return Ok(()) };
            // The next attempt reports any error.
            let _ = socket.writable().await;
            crate::limits::scheduler::yield_if_quantum_expired().await;
        }
    }

    async fn receive(store: &Store<G>, this: Resource<UdpSocket>) -> SocketResult<(Vec<u8>, IpSocketAddress)> {
        let lock = store.with(|mut store| store.get().udp(&this).map(|socket| socket.receive_lock.clone()))?;
        let _lock = lock.lock().await;
        poll_fn(|context| {
            store.with(|mut store| {
                let mut view = store.get();
                let received = view.with_bound(&this, |socket| socket.poll_receive(context))?;
                view.udp(&this)?.receiver = received.is_pending().then(|| context.waker().clone());
                let Poll::Ready(received) = received else { return Poll::Pending };
                Poll::Ready(received.map(|(data, from)| (data, from.into())).map_err(|e| ErrorCode::from(e).into()))
            })
        })
        .await
    }
}

impl HostUdpSocket for View<'_> {
    options! {
        udp, UdpSocket;
        get_unicast_hop_limit = unicast_hop_limit, set_unicast_hop_limit: u8;
        get_receive_buffer_size = receive_buffer_size, set_receive_buffer_size: u64;
        get_send_buffer_size = send_buffer_size, set_send_buffer_size: u64;
    }

    async fn create(&mut self, family: IpAddressFamily) -> SocketResult<Resource<UdpSocket>> {
        let socket = self.p2().create_udp_socket(p2_family(family)).await.map_err(error)?;
        let socket = Held::new::<udp::Socket>(self, cast(socket));
        let socket = Socket { socket, family, receive_lock: Arc::default(), receiver: None };
        self.0.table().push(socket).map(cast).map_err(SocketError::trap)
    }

    async fn bind(&mut self, this: Resource<UdpSocket>, local: IpSocketAddress) -> SocketResult<()> {
        self.bind_udp(&this, local)
    }

    async fn connect(&mut self, this: Resource<UdpSocket>, remote: IpSocketAddress) -> SocketResult<()> {
        let remote = destination(Some(remote), None)?;
        self.bind_implicitly(&this)?;
        Ok(self.change(&this, |socket| socket.connect(Some(remote)))?.map_err(ErrorCode::from)?)
    }

    fn disconnect(&mut self, this: Resource<UdpSocket>) -> SocketResult<()> {
        self.with_bound(&this, |socket| socket.remote())?.ok_or(ErrorCode::InvalidState)?;
        Ok(self.change(&this, |socket| socket.connect(None))?.map_err(ErrorCode::from)?)
    }

    fn get_local_address(&mut self, this: Resource<UdpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.udp(&this)?.socket.handle();
        self.p2().local_address(socket).map(address).map_err(error)
    }

    fn get_remote_address(&mut self, this: Resource<UdpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.udp(&this)?.socket.handle();
        self.p2().remote_address(socket).map(address).map_err(error)
    }

    fn get_address_family(&mut self, this: Resource<UdpSocket>) -> wasmtime::Result<IpAddressFamily> {
        Ok(self.udp(&this)?.family)
    }

    fn drop(&mut self, this: Resource<UdpSocket>) -> wasmtime::Result<()> {
        self.0.table().delete::<Socket>(cast(this))?;
        Ok(())
    }
}
