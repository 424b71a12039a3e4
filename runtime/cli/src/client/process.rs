//! Streams a container process's I/O over a WebSocket.

use std::cell::Cell;
use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use husk_apiserver::websocket::{self, Message, Reader, Role, Writer};
use hyper::header::{CONNECTION, HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::connection::{Agent, failure_from_response};
use super::failure::{Failure, Status};
use super::output;
use super::query::Query;
use super::terminal::{RawMode, size_message, stdin};
use crate::out::err;

const PROTOCOL: &str = "v5.channel.k8s.io";
// Channel numbers of the protocol. Each message starts with one.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Close signal. The next byte is the number of the channel to close.
const CLOSE: u8 = 255;
/// Exit code after SIGTERM, by shell convention.
const TERMINATED: u8 = 128 + 15;
/// Maximum number of pings queued for a pong.
const MAX_PENDING_PINGS: usize = 4;

/// The streams that the user connects to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamOptions {
    /// Whether standard input is forwarded to the process.
    pub(crate) stdin: bool,
    /// Whether the process has a TTY.
    pub(crate) tty: bool,
}

/// Response header that identifies the container instance of an attach session.
const CONTAINER_ID: &str = "husk-container-id";

/// Connects to a process and relays its streams. A non-zero exit code is returned as a failure.
///
/// Returns the `containerID` if the process is a container's main process. Sets `has_output` if any is received.
pub(crate) async fn stream_process(
    agent: &Agent,
    path: &str,
    query: Query,
    options: StreamOptions,
    has_output: &Cell<bool>,
) -> Result<Option<String>, Failure> {
    let query = query
        .flag("stdin", options.stdin)
        .with("stdout", true)
        // A TTY merges stderr into stdout.
        .flag("stderr", !options.tty)
        .flag("tty", options.tty);
    let request = Request::builder()
        .uri(format!("{path}{query}"))
        .header(HOST, "localhost")
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, STANDARD.encode(Uuid::new_v4().as_bytes()))
        .header(SEC_WEBSOCKET_PROTOCOL, PROTOCOL)
        .body(Full::<Bytes>::default())
        .map_err(Failure::other)?;
    let mut response = agent.send(request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(failure_from_response(response).await);
    }
    let container_id = response.headers().get(CONTAINER_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
    let connection = hyper::upgrade::on(&mut response).await.map_err(Failure::other)?;
    let raw_mode = if options.tty && options.stdin { RawMode::enter() } else { None };
    let status = relay(TokioIo::new(connection), options, has_output).await;
    // Leave raw mode first, so that newlines in further output return to the first column.
    drop(raw_mode);
    exit_result(&status?)?;
    Ok(container_id)
}

/// Relays data in both directions until the process exits, and returns its `Status`.
async fn relay<C: AsyncRead + AsyncWrite + Send>(
    connection: C,
    options: StreamOptions,
    has_output: &Cell<bool>,
) -> Result<Value, Failure> {
    let (reader, writer) = tokio::io::split(connection);
    let (reader, writer) = (Reader::new(reader, Role::Client).await, Writer::new(writer, Role::Client).await);
    let (pings, pongs) = mpsc::channel(MAX_PENDING_PINGS);
    let input = if options.stdin { Some(stdin()?) } else { None };
    // Handle SIGTERM, so that the terminal is restored before exiting.
    let mut sigterm = signal(SignalKind::terminate())?;
    tokio::select! {
        status = receive(reader, pings, has_output) => status,
        // A send error is ignored: the process may exit before its input ends, and its output must still be read.
        // `receive` detects a broken connection.
        Ok(never) = send(writer, input, pongs, options.tty) => match never {},
        Some(()) = sigterm.recv() => Err(Failure::Exit(TERMINATED)),
    }
}

async fn receive(
    mut reader: Reader<'_>,
    pings: mpsc::Sender<Bytes>,
    has_output: &Cell<bool>,
) -> Result<Value, Failure> {
    let mut status = None;
    loop {
        let message = match reader.next().await {
            Ok(message) => message,
            // An error after the final status does not matter.
            Err(error) => return status.ok_or_else(|| Failure::other(error)),
        };
        let data = match message {
            Message::Data(data) => data,
            Message::Ping(data) => {
                // Dropping a ping is harmless, because another one follows.
                let _ = pings.try_send(data);
                continue;
            }
            Message::Close => {
                return status
                    .ok_or_else(|| Failure::other("the agent closed the connection before the process exited"));
            }
        };
        has_output.set(has_output.get() || matches!(*data, [STDOUT | STDERR, _, ..]));
        match data.split_first() {
            Some((&STDOUT, bytes)) => output::bytes(bytes)?,
            Some((&STDERR, bytes)) => {
                let mut stderr = std::io::stderr().lock();
                stderr.write_all(bytes)?;
                stderr.flush()?;
            }
            Some((&ERROR, bytes)) => status = Some(serde_json::from_slice(bytes).map_err(Failure::other)?),
            _ => {}
        }
    }
}

/// Sends input, terminal sizes and pongs. Returns only on error; the end of the session is detected by `receive`.
async fn send(
    mut writer: Writer<'_>,
    mut input: Option<mpsc::Receiver<Bytes>>,
    mut pongs: mpsc::Receiver<Bytes>,
    tty: bool,
) -> Result<std::convert::Infallible, websocket::Error> {
    let mut resized = if tty { signal(SignalKind::window_change()).ok() } else { None };
    if tty && let Some(size) = size_message() {
        writer.channel(RESIZE, size.as_bytes()).await?;
    }
    loop {
        tokio::select! {
            chunk = async { input.as_mut()?.recv().await }, if input.is_some() => match chunk {
                Some(bytes) => writer.channel(STDIN, &bytes).await?,
                None => {
                    input = None;
                    writer.channel(CLOSE, &[STDIN]).await?;
                }
            },
            Some(()) = async { resized.as_mut()?.recv().await }, if resized.is_some() => {
                if let Some(size) = size_message() {
                    writer.channel(RESIZE, size.as_bytes()).await?;
                }
            }
            Some(data) = pongs.recv() => writer.pong(&data).await?,
            else => std::future::pending::<()>().await,
        }
    }
}

/// Converts the process's final `Status` to a result.
fn exit_result(status: &Value) -> Result<(), Failure> {
    if status["status"] == "Success" {
        return Ok(());
    }
    let status = Status::from_json(status);
    let code =
        status.causes.iter().find(|cause| cause.reason == "ExitCode").and_then(|cause| cause.message.parse().ok());
    match code {
        Some(code) if status.reason == "NonZeroExitCode" => {
            err(format_args!("command terminated with exit code {code}"));
            Err(Failure::Exit(code))
        }
        _ => Err(Failure::Other(format!("Internal error occurred: {}", status.message))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncWriteExt as _, duplex, join};

    use super::*;

    #[tokio::test]
    async fn status_is_read_after_write_side_fails() {
        let ((from, mut server), (to, listener)) = (duplex(64), duplex(64));
        drop(listener);
        tokio::spawn(async move {
            // Send a ping whose pong cannot be written.
            server.write_all(&[0x89, 0]).await?;
            tokio::time::sleep(Duration::from_millis(20)).await;
            server.write_all(&[0x82, 2, ERROR, b'4']).await
        });
        assert_eq!(
            relay(join(from, to), StreamOptions { stdin: false, tty: false }, &Cell::default())
                .await
                .expect("a status"),
            4
        );
    }
}
