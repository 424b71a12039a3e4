//! The stream of a listening socket's connections.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Sleep;
use wasmtime::StoreContextMut;
use wasmtime::component::{Destination, Resource, StreamProducer, StreamResult};
use wasmtime_wasi::p2::bindings::sockets::tcp::HostTcpSocket as _;
use wasmtime_wasi::p3::bindings::sockets::types::{IpAddressFamily, TcpSocket};

use super::{View, would_block};
use crate::host::p3::Held;
use crate::host::p3::streams::{Progress, blocked, poll_quantum};
use crate::host::sockets::SocketsView;

/// Delay after an error from `accept`, which typically means that the node is out of file descriptors. The stream has
/// no way to report it.
const ERROR_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Acceptor {
    listener: Arc<Held>,
    family: IpAddressFamily,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Acceptor {
    pub(super) fn new(listener: Arc<Held>, family: IpAddressFamily) -> Self {
        Self { listener, family, delay: None }
    }

    /// Waits for a connection, and accepts it unless the guest only tests for readiness.
    fn poll_accept(
        &mut self,
        mut view: View<'_>,
        context: &mut Context<'_>,
        is_test: bool,
    ) -> Poll<wasmtime::Result<Option<Resource<TcpSocket>>>> {
        loop {
            ready!(poll_quantum(context));
            if let Some(delay) = &mut self.delay {
                ready!(delay.as_mut().poll(context));
                self.delay = None;
            }
            ready!(view.p2().poll_tcp(self.listener.handle(), context))?;
            if is_test {
                return Poll::Ready(Ok(None));
            }
            let accepted = view.p2().accept(self.listener.handle());
            match accepted {
                Ok((socket, input, output)) => {
                    let socket = view.add_tcp(socket, self.family)?;
                    return Poll::Ready(view.add_streams(&socket, input, output).map(|()| Some(socket)));
                }
                // The connection did not fit into the container's limits.
                Err(error) if would_block(&error) => {}
                Err(error) => {
                    error.downcast()?;
                    self.delay = Some(Box::pin(tokio::time::sleep(ERROR_DELAY)));
                }
            }
        }
    }
}

impl<G: SocketsView> StreamProducer<G> for Acceptor {
    type Item = Resource<TcpSocket>;
    type Buffer = Option<Self::Item>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut store: StoreContextMut<'a, G>,
        mut destination: Destination<'a, Self::Item, Self::Buffer>,
        finish: bool,
    ) -> Progress {
        let is_test = destination.remaining(&mut store) == Some(0);
        let Poll::Ready(socket) = self.poll_accept(View(store.data_mut().socket_state()), context, is_test)? else {
            return blocked(finish);
        };
        destination.set_buffer(socket);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
