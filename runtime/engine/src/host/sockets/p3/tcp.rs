//! The `tcp-socket` resource.

use std::future::poll_fn;
use std::net::Shutdown;
use std::sync::Arc;
use std::task::{Poll, ready};

use wasmtime::AsContextMut as _;
use wasmtime::component::{Access, Resource, StreamReader};
use wasmtime_wasi::p2::bindings::sockets::tcp::{self as p2, HostTcpSocket as _};
use wasmtime_wasi::p2::bindings::sockets::tcp_create_socket::Host as _;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};
use wasmtime_wasi::p3::bindings::sockets::types::{
    ErrorCode, HostTcpSocket, HostTcpSocketWithStore, IpAddressFamily, IpSocketAddress, TcpSocket,
};
use wasmtime_wasi::p3::sockets::{SocketError, SocketResult};

use super::accept::Acceptor;
use super::{HasView, Store, View, address, any_address, error, network, p2_address, p2_family};
use crate::host::p3::Held;
use crate::host::p3::streams::{self, Completion, Input, Output};
use crate::host::sockets::streams::Connection;
use crate::host::sockets::{SocketsView, cast, tcp};

/// A guest's TCP socket.
pub(super) struct Socket {
    /// The WASI 0.2 socket, which stays open until its streams are dropped too.
    socket: Arc<Held>,
    family: IpAddressFamily,
    /// The streams of the connection, until the guest takes them.
    input: Option<Input>,
    output: Option<Output>,
}

/// Shuts down one direction of a connection when its stream is dropped.
struct ShutdownGuard {
    connection: Arc<Connection>,
    how: Shutdown,
    _socket: Arc<Held>,
}

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.connection.shutdown(self.how);
    }
}

impl View<'_> {
    fn tcp(&mut self, this: &Resource<TcpSocket>) -> SocketResult<&mut Socket> {
        self.entry(this)
    }

    fn p2_tcp(&mut self, this: &Resource<TcpSocket>) -> SocketResult<Resource<p2::TcpSocket>> {
        Ok(self.tcp(this)?.socket.handle())
    }

    /// Wraps a WASI 0.2 socket.
    pub(super) fn add_tcp(
        &mut self,
        socket: Resource<p2::TcpSocket>,
        family: IpAddressFamily,
    ) -> wasmtime::Result<Resource<TcpSocket>> {
        let socket = Arc::new(Held::new::<tcp::Socket>(self, cast(socket)));
        Ok(cast(self.0.table().push(Socket { socket, family, input: None, output: None })?))
    }

    /// Moves the streams of a new connection into its socket.
    pub(super) fn add_streams(
        &mut self,
        this: &Resource<TcpSocket>,
        input: Resource<DynInputStream>,
        output: Resource<DynOutputStream>,
    ) -> wasmtime::Result<()> {
        let socket = self.tcp(this)?.socket.clone();
        let connection = self.p2().connection(socket.handle())?;
        let guard = |how| ShutdownGuard { connection: connection.clone(), how, _socket: socket.clone() };
        let input = Input::take(self, input)?.with_guard(guard(Shutdown::Read));
        let output = Output::take(self, output)?.with_guard(guard(Shutdown::Write));
        let entry = self.tcp(this)?;
        (entry.input, entry.output) = (Some(input), Some(output));
        Ok(())
    }
}

impl<G: SocketsView> HostTcpSocketWithStore<G> for HasView {
    async fn connect(store: &Store<G>, this: Resource<TcpSocket>, remote: IpSocketAddress) -> SocketResult<()> {
        store.with(|mut store| {
            let mut view = store.get();
            let socket = view.p2_tcp(&this)?;
            view.p2().start_connect(socket, network(), p2_address(remote)).map_err(error)
        })?;
        poll_fn(|context| {
            store.with(|mut store| {
                let mut view = store.get();
                let socket = view.tcp(&this)?.socket.clone();
                ready!(view.p2().poll_tcp(socket.handle(), context)).map_err(error)?;
                let (input, output) = view.p2().finish_connect(socket.handle()).map_err(error)?;
                Poll::Ready(view.add_streams(&this, input, output).map_err(SocketError::trap))
            })
        })
        .await
    }

    async fn listen(
        mut store: Access<'_, G, Self>,
        this: Resource<TcpSocket>,
    ) -> SocketResult<StreamReader<Resource<TcpSocket>>> {
        let mut view = store.get();
        let entry = view.tcp(&this)?;
        let (socket, family) = (entry.socket.clone(), entry.family);
        if view.p2().local_address(socket.handle()).is_err() {
            HostTcpSocket::bind(&mut view, this, any_address(family)).await?;
        }
        view.p2().start_listen(socket.handle()).await.map_err(error)?;
        view.p2().finish_listen(socket.handle()).map_err(error)?;
        StreamReader::new(&mut store, Acceptor::new(socket, family)).map_err(SocketError::trap)
    }

    fn send(
        mut store: Access<'_, G, Self>,
        this: Resource<TcpSocket>,
        data: StreamReader<u8>,
    ) -> wasmtime::Result<Completion<ErrorCode>> {
        let output = store.get().tcp(&this)?.output.take().ok_or(ErrorCode::InvalidState);
        streams::write(store.as_context_mut(), data, output, ErrorCode::from)
    }

    fn receive(
        mut store: Access<'_, G, Self>,
        this: Resource<TcpSocket>,
    ) -> wasmtime::Result<(StreamReader<u8>, Completion<ErrorCode>)> {
        let input = store.get().tcp(&this)?.input.take().ok_or(ErrorCode::InvalidState);
        streams::read(store.as_context_mut(), input, ErrorCode::from)
    }
}

impl HostTcpSocket for View<'_> {
    options! {
        tcp, TcpSocket;
        get_keep_alive_enabled = keep_alive_enabled, set_keep_alive_enabled: bool;
        get_keep_alive_idle_time = keep_alive_idle_time, set_keep_alive_idle_time: u64;
        get_keep_alive_interval = keep_alive_interval, set_keep_alive_interval: u64;
        get_keep_alive_count = keep_alive_count, set_keep_alive_count: u32;
        get_hop_limit = hop_limit, set_hop_limit: u8;
        get_receive_buffer_size = receive_buffer_size, set_receive_buffer_size: u64;
        get_send_buffer_size = send_buffer_size, set_send_buffer_size: u64;
    }

    fn create(&mut self, family: IpAddressFamily) -> SocketResult<Resource<TcpSocket>> {
        let socket = self.p2().create_tcp_socket(p2_family(family)).map_err(error)?;
        self.add_tcp(socket, family).map_err(SocketError::trap)
    }

    async fn bind(&mut self, this: Resource<TcpSocket>, local: IpSocketAddress) -> SocketResult<()> {
        let socket = self.tcp(&this)?.socket.clone();
        self.p2().start_bind(socket.handle(), network(), p2_address(local)).await.map_err(error)?;
        self.p2().finish_bind(socket.handle()).map_err(error)
    }

    fn get_local_address(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.p2_tcp(&this)?;
        self.p2().local_address(socket).map(address).map_err(error)
    }

    fn get_remote_address(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.p2_tcp(&this)?;
        self.p2().remote_address(socket).map(address).map_err(error)
    }

    fn get_is_listening(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<bool> {
        let socket = self.p2_tcp(&this)?;
        self.p2().is_listening(socket)
    }

    fn get_address_family(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<IpAddressFamily> {
        Ok(self.tcp(&this)?.family)
    }

    fn set_listen_backlog_size(&mut self, this: Resource<TcpSocket>, backlog: u64) -> SocketResult<()> {
        let socket = self.p2_tcp(&this)?;
        self.p2().set_listen_backlog_size(socket, backlog).map_err(error)
    }

    fn drop(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<()> {
        self.0.table().delete::<Socket>(cast(this))?;
        Ok(())
    }
}
