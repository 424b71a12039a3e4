//! An open tunnel at the relay: pairs the connections to a node's port with the streams that the device opens.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use husk_apiserver::Payload;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Port;
use super::device::{Exchange, response};
use super::protocol::{CONNECTION_ID, MAX_CONNECTIONS, Notice};
use crate::inbound::socket;

/// The cause of a tunnel's end when the device has closed it.
pub(super) const DISCONNECTED: &str = "the device disconnected";

/// Timeout for a device to accept a connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which one direction of a connection may continue after the other has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Forwards connections until the tunnel ends, and returns the cause.
pub(super) async fn run(
    mut port: Port,
    notices: mpsc::Sender<Bytes>,
    mut requests: mpsc::Receiver<Exchange>,
    forwarded: &Arc<Semaphore>,
) -> &'static str {
    let mut announced = HashMap::<u64, oneshot::Sender<OnUpgrade>>::new();
    let mut connections = JoinSet::new();
    let mut id = 0;
    loop {
        tokio::select! {
            biased;
            _ = &mut port.replaced => {
                return "the node opened another; if this repeats, two devices use the same node name";
            }
            () = notices.closed() => return DISCONNECTED,
            Some(_) = connections.join_next() => announced.retain(|_, stream| !stream.is_closed()),
            Some((mut request, respond)) = requests.recv() => {
                let id = request.headers().get(CONNECTION_ID).and_then(|id| id.to_str().ok()?.parse::<u64>().ok());
                let caller = id.filter(|_| request.method() == Method::CONNECT).and_then(|id| announced.remove(&id));
                let is_paired = caller.is_some_and(|caller| caller.send(hyper::upgrade::on(&mut request)).is_ok());
                let status = if is_paired { StatusCode::OK } else { StatusCode::NOT_FOUND };
                // The device may have reset the stream.
                let _ = respond.send(response(status, Payload::Whole(None)));
            }
            (caller, from) = socket::accept(&port.listener) => {
                id += 1;
                // A connection over a limit is dropped, which closes it.
                if connections.len() < MAX_CONNECTIONS as usize
                    && let Ok(permit) = forwarded.clone().try_acquire_owned()
                    && notices.try_send(Notice { id, from }.to_line().into()).is_ok()
                {
                    let (sender, stream) = oneshot::channel();
                    announced.insert(id, sender);
                    connections.spawn(forward(caller, stream, permit));
                }
            }
        }
    }
}

async fn forward(mut caller: TcpStream, stream: oneshot::Receiver<OnUpgrade>, _permit: OwnedSemaphorePermit) {
    let Ok(Some(device)) = timeout(ACCEPT_TIMEOUT, async { stream.await.ok()?.await.ok() }).await else { return };
    let (mut from_caller, mut to_caller) = caller.split();
    let (mut from_device, mut to_device) = tokio::io::split(TokioIo::new(device));
    let mut upload = pin!(copy(&mut from_caller, &mut to_device));
    let mut download = pin!(copy(&mut from_device, &mut to_caller));
    let remaining = tokio::select! {
        () = &mut upload => download,
        () = &mut download => upload,
    };
    let _ = timeout(CLOSE_TIMEOUT, remaining).await;
}

/// Copies one direction and closes it. An error only ends the direction early, which TLS reveals to both ends.
async fn copy(reader: &mut (dyn AsyncRead + Send + Unpin), writer: &mut (dyn AsyncWrite + Send + Unpin)) {
    let _ = tokio::io::copy(reader, writer).await;
    let _ = writer.shutdown().await;
}
