//! `husk:net`: outgoing TCP and UDP for core modules. `husk-net.h` describes the functions.
//!
//! A gateway performs the calls of a microcontroller's guests with the same [`Dialer`].

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use husk_util::SmallMap;
use husk_util::payer::paid_by;
use rustix::io::Errno;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::timeout;
use wasmtime::Caller;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use super::abi::{STREAM_BUFFER, guest_bytes, memory_of};
use super::net::tls::Secured;
use super::net::{DatagramSocket, Interface, LookupError, Resolution};
use crate::limits::account::{Account, Charge};
use crate::limits::interrupt::interruptible;

pub(crate) const MODULE: &str = "husk:net";
/// Maximum number of open sockets of an instance.
const MAX_SOCKETS: usize = 8;
/// A memory limit below this number of bytes is meant for a microcontroller. No board has more.
const SMALL_LIMIT: u64 = 1 << 20;
/// Maximum time for `open` and for `send`, and for one address of a host that has more.
const TIMEOUT: Duration = Duration::from_secs(30);
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for the end of a TLS session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const TCP: i32 = 0;
const UDP: i32 = 1;

/// The errors of `husk-net.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the header describes them")]
pub enum NetError {
    BadSocket = -1,
    Invalid = -2,
    UnknownHost = -3,
    Unreachable = -4,
    Denied = -5,
    Refused = -6,
    Timeout = -7,
    TooLong = -8,
    TooMany = -9,
}

impl From<io::Error> for NetError {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            Some(Errno::ACCESS | Errno::PERM) => Self::Denied,
            Some(Errno::CONNREFUSED) => Self::Refused,
            Some(Errno::MSGSIZE) => Self::TooLong,
            Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Self::TooMany,
            _ => Self::Unreachable,
        }
    }
}

enum Socket {
    Tcp(TcpStream),
    Tls(Box<Secured<TcpStream>>),
    Udp(Box<DatagramSocket>, SocketAddr),
}

/// The sockets of one instance.
pub struct Dialer {
    interface: Arc<Interface>,
    memory: Arc<Account>,
    threads: Handle,
    sockets: SmallMap<i32, (Socket, Charge)>,
    last: i32,
}

impl Dialer {
    /// Creates a dialer whose handles follow `last`.
    pub(crate) fn new(interface: Arc<Interface>, memory: Arc<Account>, threads: Handle, last: u16) -> Self {
        Self { interface, memory, threads, sockets: SmallMap::default(), last: i32::from(last) << 8 }
    }

    /// Connects to a host, with TLS if the pod declares it. Returns the socket's handle.
    pub async fn open(&mut self, protocol: i32, host: &[u8], port: u32) -> Result<i32, NetError> {
        let port = u16::try_from(port).ok().filter(|port| *port != 0 && [TCP, UDP].contains(&protocol));
        let (Some(port), Ok(host)) = (port, String::from_utf8(host.to_vec())) else { return Err(NetError::Invalid) };
        if !self.interface.is_enabled {
            return Err(NetError::Denied);
        }

        // A microcontroller's limit has no room for buffers or TLS, so the node is charged, as a board's gateway is.
        let is_small = self.memory.effective_limit() < SMALL_LIMIT;
        let memory = Arc::clone(if is_small { self.memory.root() } else { &self.memory });
        let mut charge = Charge::new(memory.clone());
        let bytes = if self.sockets.is_empty() { 0 } else { 3 * self.interface.socket_buffer };
        if self.sockets.len() >= MAX_SOCKETS || !memory.has_room(bytes) || charge.set(bytes).is_err() {
            return Err(NetError::TooMany);
        }

        // The engine's own threads can read the resolver's files and the credentials, whatever the container's user is.
        let interface = self.interface.clone();
        let connecting = Box::pin(timeout(TIMEOUT, connect(interface, memory, protocol, host, port)));
        let connecting = self.threads.spawn(paid_by(Some(self.interface.payer.clone()), connecting));
        let mut connecting = AbortOnDropJoinHandle::from(connecting);
        let joined = interruptible(pin!(&mut *connecting)).await.ok_or(NetError::Timeout)?;
        let socket = joined.map_err(|_| NetError::Unreachable)?.map_err(|_| NetError::Timeout)??;

        self.last = self.last.checked_add(1).unwrap_or(1);
        self.sockets.insert(self.last, (socket, charge));
        Ok(self.last)
    }

    /// Sends a datagram, or all of the bytes of a stream. `length` is that of the guest's buffer, which may be more.
    pub async fn send(&mut self, handle: i32, bytes: &[u8], length: usize) -> Result<i32, NetError> {
        let written = match &mut self.sockets.get_mut(&handle).ok_or(NetError::BadSocket)?.0 {
            Socket::Udp(..) if length > bytes.len() => return Err(NetError::TooLong),
            Socket::Udp(socket, peer) => return Ok(socket.send(bytes, *peer).map(|()| bytes.len() as i32)?),
            Socket::Tcp(stream) => timeout(TIMEOUT, stream.write_all(bytes)).await,
            Socket::Tls(tls) => {
                let write = async {
                    tls.stream.write_all(bytes).await?;
                    tls.stream.flush().await
                };
                timeout(TIMEOUT, write).await
            }
        };

        // A part may have been sent, so the stream cannot continue.
        let written = written.inspect_err(|_| drop(self.sockets.remove(&handle)));
        written.map_err(|_| NetError::Unreachable)??;
        self.interface.count_sent(bytes.len());
        Ok(bytes.len() as i32)
    }

    /// Receives at most `room` bytes. The rest of a datagram is dropped. A negative timeout is endless.
    pub async fn receive(&mut self, handle: i32, room: usize, timeout_ms: i64) -> Result<Vec<u8>, NetError> {
        let (socket, _) = self.sockets.get_mut(&handle).ok_or(NetError::BadSocket)?;
        if room == 0 {
            return Err(NetError::Invalid);
        }

        let mut bytes = vec![0; room.min(STREAM_BUFFER as usize)];
        let receive = async {
            let length = match socket {
                Socket::Tcp(stream) => stream.read(&mut bytes).await?,
                Socket::Tls(tls) => tls.stream.read(&mut bytes).await?,
                Socket::Udp(socket, _) => {
                    bytes = poll_fn(|context| socket.poll_receive(context)).await?.0;
                    return Ok(room);
                }
            };
            self.interface.count_received(length);
            Ok::<_, io::Error>(length)
        };

        let limit = u64::try_from(timeout_ms).map_or(Duration::MAX, Duration::from_millis);
        let received = interruptible(pin!(timeout(limit, receive))).await;
        let length = received.and_then(Result::ok).ok_or(NetError::Timeout)??;
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Closes a socket.
    pub async fn close(&mut self, handle: i32) -> Result<i32, NetError> {
        if let (Socket::Tls(mut tls), _) = self.sockets.remove(&handle).ok_or(NetError::BadSocket)? {
            drop(timeout(CLOSE_TIMEOUT, tls.stream.shutdown()).await);
        }
        Ok(0)
    }
}

/// Connects to the first of a host's addresses that accepts.
async fn connect(
    interface: Arc<Interface>,
    memory: Arc<Account>,
    protocol: i32,
    host: String,
    port: u16,
) -> Result<Socket, NetError> {
    let addresses = match interface.resolve(&host) {
        Resolution::Ready(addresses) => addresses,
        Resolution::Pending(query) => query.await,
    };
    let addresses = addresses.map_err(|error| match error {
        LookupError::Invalid => NetError::Invalid,
        LookupError::NotFound => NetError::UnknownHost,
        LookupError::Unavailable => NetError::Unreachable,
    })?;

    let mut result = Err(NetError::UnknownHost);
    for (index, ip) in addresses.iter().enumerate() {
        let peer = SocketAddr::new(*ip, port);
        let limit = if index + 1 < addresses.len() { ADDRESS_TIMEOUT } else { TIMEOUT };
        result = match protocol {
            UDP => bind(&interface, peer).map_err(NetError::from),
            _ => timeout(limit, dial(&interface, &memory, &host, peer)).await.unwrap_or(Err(NetError::Timeout)),
        };
        if result.is_ok() {
            break;
        }
    }
    result
}

fn bind(interface: &Arc<Interface>, peer: SocketAddr) -> io::Result<Socket> {
    let any = (Ipv4Addr::UNSPECIFIED, 0).into();
    let mut socket = DatagramSocket::bind(interface.clone(), any, peer.is_ipv6(), interface.options())?;
    socket.connect(Some(peer))?;
    Ok(Socket::Udp(Box::new(socket), peer))
}

async fn dial(interface: &Interface, memory: &Arc<Account>, host: &str, peer: SocketAddr) -> Result<Socket, NetError> {
    let declared = interface.tls.as_ref().map(|tls| tls.select(host, peer.port())).transpose();
    let declared = declared.map_err(|_| NetError::Denied)?.flatten();

    let stream = interface.connect(peer, None, &interface.options())?;
    stream.writable().await?;
    stream.take_error()?.map_or(Ok(()), Err)?;

    match interface.tls.as_ref().zip(declared) {
        Some((tls, declared)) => {
            Ok(Socket::Tls(Box::new(tls.secure(&declared, stream, memory).await.map_err(io::Error::from)?)))
        }
        None => Ok(Socket::Tcp(stream)),
    }
}

/// Store data that has a [`Dialer`].
pub(crate) trait DialerView: Send + 'static {
    fn dialer(&mut self) -> wasmtime::Result<&mut Dialer>;
}

/// Returns the start of a buffer in the guest's memory.
fn read<G: DialerView>(caller: &mut Caller<'_, G>, at: u32, length: u32) -> wasmtime::Result<Vec<u8>> {
    let bytes = guest_bytes(memory_of(caller)?.data_mut(caller), at, length)?;
    Ok(bytes[..bytes.len().min(STREAM_BUFFER as usize)].to_vec())
}

fn code(result: Result<i32, NetError>) -> wasmtime::Result<i32> {
    Ok(result.unwrap_or_else(|error| error as i32))
}

/// Adds the functions to the core module linker.
pub(crate) fn add_to_modules<G: DialerView>(linker: &mut wasmtime::Linker<G>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        MODULE,
        "open",
        |mut caller: Caller<'_, G>, (protocol, at, length, port): (i32, u32, u32, u32)| {
            Box::new(async move {
                let host = read(&mut caller, at, length)?;
                code(caller.data_mut().dialer()?.open(protocol, &host, port).await)
            })
        },
    )?;
    linker.func_wrap_async(MODULE, "send", |mut caller: Caller<'_, G>, (handle, at, length): (i32, u32, u32)| {
        Box::new(async move {
            let bytes = read(&mut caller, at, length)?;
            code(caller.data_mut().dialer()?.send(handle, &bytes, length as usize).await)
        })
    })?;
    linker.func_wrap_async(
        MODULE,
        "receive",
        |mut caller: Caller<'_, G>, (handle, at, room, timeout): (i32, u32, u32, i64)| {
            Box::new(async move {
                let memory = memory_of(&mut caller)?;
                guest_bytes(memory.data_mut(&mut caller), at, room)?;

                let received = caller.data_mut().dialer()?.receive(handle, room as usize, timeout).await;
                if let Ok(bytes) = &received {
                    guest_bytes(memory.data_mut(&mut caller), at, bytes.len() as u32)?.copy_from_slice(bytes);
                }
                code(received.map(|bytes| bytes.len() as i32))
            })
        },
    )?;
    linker.func_wrap_async(MODULE, "close", |mut caller: Caller<'_, G>, (handle,): (i32,)| {
        Box::new(async move { code(caller.data_mut().dialer()?.close(handle).await) })
    })?;
    Ok(())
}
