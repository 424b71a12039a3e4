//! Runs a [`Session`] on a Tokio transport.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;

use crate::stream::Command;
use crate::{Event, MAX_CHUNK, NewStream, SendStream, Session, StreamId};

/// Maximum time for which a stream with a full receive queue may block its connection. The stream is then reset.
///
/// Without flow control, the only way to slow one stream down is to stop reading the whole connection. The timeout is
/// shorter than the 30 seconds for which client-go waits for a new stream to be accepted.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Number of received chunks that are queued per stream.
const RECEIVE_QUEUE: usize = 2;
/// Number of chunks that all streams together may queue for sending.
const SEND_QUEUE: usize = 4;
/// Size of the output at which commands are no longer processed.
const PAUSE_COMMANDS: usize = 2 * MAX_CHUNK;
/// Size of the output at which input is no longer read. Stream data alone never reaches it, so a client that does not
/// read can still send.
const PAUSE_INPUT: usize = 4 * MAX_CHUNK;
/// Timeout for writing the remaining output when the session ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a connection until the client closes it, and passes each stream that the client opens to `streams`.
///
/// At most `max_streams` streams exist at a time; further ones are refused. Dropping the future closes all streams.
///
/// # Errors
/// Returns the error of the transport, or a [`ProtocolError`](crate::ProtocolError) with the kind `InvalidData`.
pub async fn serve(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    max_streams: usize,
    streams: mpsc::Sender<NewStream>,
) -> io::Result<()> {
    run(reader, writer, max_streams, streams, STALL_TIMEOUT).await
}

/// Serves a connection like [`serve`], but lets a stream with a full receive queue block it indefinitely.
///
/// This suits a connection whose streams all belong to one process, which may read its input at any later time.
///
/// # Errors
/// Returns the same errors as [`serve`].
pub async fn serve_without_stall_timeout(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    max_streams: usize,
    streams: mpsc::Sender<NewStream>,
) -> io::Result<()> {
    run(reader, writer, max_streams, streams, Duration::MAX).await
}

async fn run(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    max_streams: usize,
    streams: mpsc::Sender<NewStream>,
    stall_timeout: Duration,
) -> io::Result<()> {
    let (commands, mut pending_commands) = mpsc::unbounded_channel();
    let mut connection = Connection {
        session: Session::new(max_streams),
        routes: BTreeMap::new(),
        new_streams: streams,
        commands,
        send_permits: Arc::new(Semaphore::new(SEND_QUEUE)),
        stall_timeout,
    };
    let mut input = BytesMut::new();
    let mut delivery: Option<Delivery> = None;
    let mut is_flushed = true;
    let result = loop {
        if delivery.is_none() {
            match connection.next_delivery(&mut input) {
                Ok(next) => delivery = next,
                Err(error) => break Err(error),
            }
        }
        let output = connection.session.output();
        let can_read = delivery.is_none() && output.len() < PAUSE_INPUT;
        tokio::select! {
            read = read_chunk(reader, &mut input), if can_read => if read? == 0 {
                break Ok(());
            },
            written = write_or_flush(writer, output), if !output.is_empty() || !is_flushed => {
                let written = written?;
                is_flushed = written == 0;
                connection.session.consume_output(written);
            }
            Some((id, command)) = pending_commands.recv(), if output.len() < PAUSE_COMMANDS => {
                connection.execute(id, command);
            }
            Some(result) = async { Some(delivery.as_mut()?.await) } => {
                delivery = None;
                if let Err(Stalled(id)) = result {
                    connection.session.reset(id);
                    connection.routes.remove(&id);
                }
            }
        }
    };
    connection.routes.clear();
    let close = async {
        writer.write_all(connection.session.output()).await?;
        writer.shutdown().await
    };
    // The client may already be gone.
    let _ = timeout(CLOSE_TIMEOUT, close).await;
    result
}

async fn read_chunk(reader: &mut (dyn AsyncRead + Send + Unpin), input: &mut BytesMut) -> io::Result<usize> {
    input.reserve(MAX_CHUNK);
    reader.read_buf(&mut input.limit(MAX_CHUNK)).await
}

/// Writes part of `output` and returns its length, or flushes the writer and returns 0 if `output` is empty.
async fn write_or_flush(writer: &mut (dyn AsyncWrite + Send + Unpin), output: &[u8]) -> io::Result<usize> {
    if output.is_empty() {
        return writer.flush().await.map(|()| 0);
    }
    match writer.write(output).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        written => Ok(written),
    }
}

/// A pending transfer of an event to the application. No input is processed until it completes.
type Delivery = Pin<Box<dyn Future<Output = Result<(), Stalled>> + Send>>;

/// The error for a stream that exceeded [`STALL_TIMEOUT`].
struct Stalled(StreamId);

struct Connection {
    session: Session,
    routes: BTreeMap<StreamId, Route>,
    new_streams: mpsc::Sender<NewStream>,
    commands: mpsc::UnboundedSender<(StreamId, Command)>,
    send_permits: Arc<Semaphore>,
    stall_timeout: Duration,
}

/// The connection's end of a stream's channels. Dropping it closes the stream's handles.
struct Route {
    /// The receive queue, or `None` after the client has closed its direction.
    data: Option<mpsc::Sender<Bytes>>,
    _open: watch::Sender<()>,
}

impl Connection {
    /// Processes input up to the next event that must be delivered to the application.
    fn next_delivery(&mut self, input: &mut BytesMut) -> io::Result<Option<Delivery>> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        while let Some(event) = self.session.receive(input).map_err(invalid)? {
            match event {
                Event::Opened { id, headers, fin } => {
                    let (sender, receiver) = self.add_route(id, fin);
                    let streams = self.new_streams.clone();
                    return Ok(Some(Box::pin(async move {
                        // If the receiver is gone, the stream is dropped and thereby refused.
                        let _ = streams.send(NewStream { headers, sender, receiver }).await;
                        Ok(())
                    })));
                }
                Event::Data { id, data, fin } => {
                    let route = self.routes.get_mut(&id);
                    let queue = route.and_then(|route| if fin { route.data.take() } else { route.data.clone() });
                    let Some(queue) = queue.filter(|_| !data.is_empty()) else { continue };
                    let stall_timeout = self.stall_timeout;
                    return Ok(Some(Box::pin(async move {
                        // If the receiver is gone, the data is discarded.
                        timeout(stall_timeout, queue.send(data)).await.map(drop).map_err(|_| Stalled(id))
                    })));
                }
                Event::Reset { id } => drop(self.routes.remove(&id)),
            }
        }
        Ok(None)
    }

    fn add_route(&mut self, id: StreamId, fin: bool) -> (SendStream, mpsc::Receiver<Bytes>) {
        let (data, receiver) = mpsc::channel(RECEIVE_QUEUE);
        let (open_sender, open) = watch::channel(());
        self.routes.insert(id, Route { data: (!fin).then_some(data), _open: open_sender });
        let (commands, send_permits) = (self.commands.clone(), self.send_permits.clone());
        (SendStream { id, commands, send_permits, open, finished: Once::new() }, receiver)
    }

    fn execute(&mut self, id: StreamId, command: Command) {
        match command {
            Command::Accept => self.session.accept(id),
            Command::Data(data, _permit) => self.session.send(id, data, false),
            Command::Finish => self.session.send(id, Bytes::new(), true),
            Command::Release => {
                self.session.release(id);
                self.routes.remove(&id);
            }
        }
    }
}
