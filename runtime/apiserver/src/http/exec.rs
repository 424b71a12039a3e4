//! The `exec` and `attach` subresources, over WebSocket.

mod protocol;

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use self::protocol::Protocol;
use crate::backend::{Attached, BoxFuture, Exit, Streams, Target, TerminalSize};
use crate::http::api::Api;
use crate::http::container;
use crate::http::query::Query;
use crate::http::respond::Response;
use crate::http::route::Location;
use crate::http::upgrade::{self, Handshake};
use crate::resource::Endpoint;
use crate::status::ApiError;
use crate::websocket::{self, Message, NORMAL_CLOSURE, Reader, Role, Writer};

/// Response header with the ID of the attached container instance. It is a Husk extension that other clients ignore.
const CONTAINER_ID: HeaderName = HeaderName::from_static("husk-container-id");

// Channel numbers. The first byte of each WebSocket message selects the channel.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Followed by the number of the channel that is closed (version 5).
const CLOSE: u8 = 255;

/// Number of chunks buffered in each direction.
const QUEUE_LENGTH: usize = 16;
/// Idle timeout for output after the process has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles an exec or attach request by upgrading the connection.
pub(crate) async fn respond(
    api: &Api,
    location: &Location,
    query: &Query,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let pod = container::pod(api, location).await?;
    let name = container::resolve_name(&pod, query.get("container"))?;
    let requested = ["stdin", "stdout", "stderr"].map(|stream| query.flag(stream));
    if requested == [false; 3] {
        return Err(ApiError::bad_request("you must specify at least one of stdin, stdout, stderr"));
    }
    let command: Vec<String> = query.all("command").map(str::to_owned).collect();
    let is_exec = location.subresource.is_some_and(|subresource| subresource.door == Endpoint::Exec);
    if is_exec && command.is_empty() {
        return Err(ApiError::bad_request("you must specify at least 1 command for the container"));
    }
    container::check_running(&pod, &name)?;
    if upgrade::is_spdy(request) {
        return Err(ApiError::bad_request("SPDY is not supported: use kubectl 1.30 or newer"));
    }
    let handshake = Handshake::websocket(request, &protocol::NAMES)?;
    let protocol = Protocol::new(handshake.protocol);
    let tty = query.flag("tty");
    let (streams, ends) = pipes(requested, tty);
    let target = Target { pod: &pod, container: &name };
    let (container_id, exit) = if is_exec {
        (None, api.backend().exec(target, command, tty, streams).await?)
    } else {
        let Attached { container_id, exit } = api.backend().attach(target, tty, streams).await?;
        (Some(container_id), exit)
    };
    upgrade::spawn(api, request, move |connection| serve(connection, protocol, ends, exit));
    let mut response = handshake.response();
    if let Some(Ok(id)) = container_id.as_deref().map(HeaderValue::from_str) {
        response.headers_mut().insert(CONTAINER_ID, id);
    }
    Ok(response)
}

/// The client side of a process's streams.
struct ClientStreams {
    input: Input,
    stdout: Option<mpsc::Receiver<Bytes>>,
    stderr: Option<mpsc::Receiver<Bytes>>,
}

struct Input {
    stdin: Option<mpsc::Sender<Bytes>>,
    resize: Option<mpsc::Sender<TerminalSize>>,
}

fn pipes([stdin, stdout, stderr]: [bool; 3], tty: bool) -> (Streams, ClientStreams) {
    fn pipe<T>(requested: bool) -> (Option<mpsc::Sender<T>>, Option<mpsc::Receiver<T>>) {
        let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
        if requested { (Some(sender), Some(receiver)) } else { (None, None) }
    }
    let (stdin, stdin_end) = pipe(stdin);
    let (stdout_end, stdout) = pipe(stdout);
    // A terminal merges stderr into stdout.
    let (stderr_end, stderr) = pipe(stderr && !tty);
    let (resize, resize_end) = pipe(tty);
    let streams = Streams { stdin: stdin_end, stdout: stdout_end, stderr: stderr_end, resize: resize_end };
    (streams, ClientStreams { input: Input { stdin, resize }, stdout, stderr })
}

/// Relays data between a client and a process until either ends.
async fn serve<C: AsyncRead + AsyncWrite + Send>(
    connection: C,
    protocol: Protocol,
    ends: ClientStreams,
    exit: BoxFuture<Exit>,
) {
    let (reader, writer) = tokio::io::split(connection);
    let (reader, writer) = (Reader::new(reader, Role::Server).await, Writer::new(writer, Role::Server).await);
    let (pings, pongs) = mpsc::channel(QUEUE_LENGTH);
    let ClientStreams { input, stdout, stderr } = ends;
    tokio::select! {
        // Reading ends when the client disconnects, which drops the process's future.
        error = receive(reader, protocol, input, pings) => tracing::debug!(%error, "a client is gone"),
        result = send(writer, protocol, stdout, stderr, pongs, exit) => if let Err(error) = result {
            tracing::debug!(%error, "a client is gone");
        },
    }
}

async fn receive(
    mut reader: Reader<'_>,
    protocol: Protocol,
    mut input: Input,
    pings: mpsc::Sender<Bytes>,
) -> websocket::Error {
    loop {
        let data = match reader.next().await {
            Ok(Message::Data(data)) => data,
            Ok(Message::Ping(data)) => {
                // It is safe to drop a pong if the queue is full.
                let _ = pings.try_send(data);
                continue;
            }
            Ok(Message::Close) => return websocket::Error::Closed,
            Err(error) => return error,
        };
        match protocol.decode(&data) {
            Some((STDIN, bytes)) if !bytes.is_empty() => {
                if let Some(stdin) = &input.stdin
                    && stdin.send(bytes).await.is_err()
                {
                    // The process has closed its stdin.
                    input.stdin = None;
                }
            }
            Some((RESIZE, size)) => {
                if let (Some(resize), Ok(size)) = (&input.resize, serde_json::from_slice(&size)) {
                    // Drop the size if the queue is full. The next change sends a current one.
                    let _ = resize.try_send(size);
                }
            }
            Some((CLOSE, channel)) if *channel == [STDIN] => input.stdin = None,
            _ => {}
        }
    }
}

async fn send(
    mut writer: Writer<'_>,
    protocol: Protocol,
    mut stdout: Option<mpsc::Receiver<Bytes>>,
    mut stderr: Option<mpsc::Receiver<Bytes>>,
    mut pongs: mpsc::Receiver<Bytes>,
    mut exit: BoxFuture<Exit>,
) -> Result<(), websocket::Error> {
    let mut outcome = None;
    let drain_timeout = tokio::time::sleep(DRAIN_TIMEOUT);
    tokio::pin!(drain_timeout);
    loop {
        if outcome.is_some() && stdout.is_none() && stderr.is_none() {
            break;
        }
        tokio::select! {
            piece = next_chunk(&mut stdout) => match piece {
                Some(bytes) => protocol.send(&mut writer, STDOUT, &bytes).await?,
                None => stdout = None,
            },
            piece = next_chunk(&mut stderr) => match piece {
                Some(bytes) => protocol.send(&mut writer, STDERR, &bytes).await?,
                None => stderr = None,
            },
            Some(data) = pongs.recv() => {
                writer.pong(&data).await?;
                // Do not reset the timeout: clients ping for as long as they are connected.
                continue;
            }
            ended = &mut exit, if outcome.is_none() => outcome = Some(ended),
            () = &mut drain_timeout, if outcome.is_some() => break,
        }
        drain_timeout.as_mut().reset(tokio::time::Instant::now() + DRAIN_TIMEOUT);
    }
    if let Some(message) = protocol.exit_message(&outcome.unwrap_or(Exit::Code(0))) {
        protocol.send(&mut writer, ERROR, message.as_bytes()).await?;
    }
    writer.close(NORMAL_CLOSURE).await
}

/// Receives the next chunk of a stream. Never resolves if the stream is absent.
async fn next_chunk(stream: &mut Option<mpsc::Receiver<Bytes>>) -> Option<Bytes> {
    match stream {
        Some(stream) => stream.recv().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn output_after_exit_is_drained() {
        let (connection, mut client) = tokio::io::duplex(1 << 10);
        let (stdout, pieces) = mpsc::channel(1);
        let (_pings, pongs) = mpsc::channel(1);
        tokio::spawn(async move {
            for _ in 0..4 {
                tokio::time::sleep(DRAIN_TIMEOUT / 2).await;
                stdout.send(Bytes::from_static(b"x")).await.expect("the receiver is open");
            }
            // Keep the stream open, as a leftover process would. The server must not wait for it.
            std::future::pending::<()>().await;
        });
        let exit: BoxFuture<Exit> = Box::pin(std::future::ready(Exit::Code(0)));
        send(
            Writer::new(connection, Role::Server).await,
            Protocol::new("v5.channel.k8s.io"),
            Some(pieces),
            None,
            pongs,
            exit,
        )
        .await
        .expect("a client");
        let mut received = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut client, &mut received).await.expect("an end");
        assert_eq!(received.windows(4).filter(|frame| *frame == [0x82, 2, STDOUT, b'x']).count(), 4);
    }
}
