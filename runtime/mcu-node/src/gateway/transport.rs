//! The byte streams to a board: a serial port, a serial bridge, or the board's own encrypted connection.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use husk_mcu_wire::frame::MAX_FRAME;
use husk_mcu_wire::node::channel::{MAX_MESSAGE, Session};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;

const BAUD: u32 = 115_200;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The way to a board.
pub enum Connection {
    /// A serial port.
    Serial(PathBuf),
    /// The address of a serial bridge or of an emulator.
    Tcp(String),
    /// The board connects to a [`Listener`](super::Listener).
    Ethernet(Incoming),
}

/// The connections that one board has opened.
pub struct Incoming(pub(super) mpsc::Receiver<Transport>);

impl Connection {
    pub(super) async fn open(&mut self) -> Result<Transport> {
        match self {
            Self::Serial(path) => {
                let open = || {
                    let port = husk_node::serial_port(path, BAUD)?;
                    port.try_lock().map_err(|_| io::Error::other("it is in use by another program"))?;
                    // These types take any descriptor that does not block.
                    let receiver = pipe::Receiver::from_file_unchecked(port.try_clone()?)?;
                    Ok::<_, io::Error>(Transport::Serial(pipe::Sender::from_file_unchecked(port)?, receiver))
                };
                open().with_context(|| format!("cannot open {}", path.display()))
            }
            Self::Tcp(address) => {
                let connect = async {
                    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&**address)).await??;
                    stream.set_nodelay(true).map(|()| stream)
                };
                Ok(Transport::Tcp(connect.await.with_context(|| format!("cannot connect to {address}"))?))
            }
            Self::Ethernet(_) => Ok(self.replacement().await),
        }
    }

    /// Waits until the board opens a connection.
    pub(super) async fn replacement(&mut self) -> Transport {
        if let Self::Ethernet(Incoming(incoming)) = self
            && let Some(transport) = incoming.recv().await
        {
            return transport;
        }
        std::future::pending().await
    }
}

pub(super) enum Transport {
    Serial(pipe::Sender, pipe::Receiver),
    Tcp(TcpStream),
    Secure(Messages, Session),
}

impl Transport {
    pub(super) async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        match self {
            Self::Serial(port, _) => port.write_all(frame).await,
            Self::Tcp(stream) => stream.write_all(frame).await,
            Self::Secure(messages, session) => {
                messages.send(session.seal(frame, &mut [0; _]).ok_or(io::ErrorKind::InvalidInput)?).await
            }
        }
    }

    /// Returns the next bytes. It is cancel safe.
    pub(super) async fn receive<'a>(&mut self, buffer: &'a mut [u8; MAX_FRAME]) -> io::Result<&'a [u8]> {
        let length = match self {
            Self::Serial(_, port) => port.read(buffer).await?,
            Self::Tcp(stream) => stream.read(buffer).await?,
            Self::Secure(messages, session) => {
                let message = messages.receive().await?;
                return session.open(&message, buffer).ok_or_else(|| io::Error::other("a message has been altered"));
            }
        };
        (length > 0).then_some(&buffer[..length]).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// A stream of messages that follow their lengths.
pub(super) struct Messages {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Messages {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true).map(|()| Self { stream, received: Vec::new() })
    }

    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
    }

    /// Returns the next message. It is cancel safe.
    pub(super) async fn receive(&mut self) -> io::Result<Vec<u8>> {
        loop {
            if let Some((prefix, rest)) = self.received.split_first_chunk() {
                let length = usize::from(u16::from_be_bytes(*prefix));
                if length > MAX_MESSAGE {
                    return Err(io::Error::other("a message is too long"));
                }
                if rest.len() >= length {
                    return Ok(self.received.drain(..2 + length).skip(2).collect());
                }
            }

            self.received.reserve(MAX_MESSAGE);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
