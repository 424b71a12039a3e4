//! `exec` and `attach` over WebSocket, where the first byte of each message selects a channel.

use bytes::Bytes;
use tokio::sync::mpsc;

use super::process::{Event, Input, Output, QUEUE_LENGTH};
use super::protocol::Protocol;
use crate::http::upgrade::Connection;
use crate::websocket::{self, Message, NORMAL_CLOSURE, Reader, Role, Writer};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Followed by the number of the channel that is closed (version 5).
const CLOSE: u8 = 255;

/// Relays data between a client and a process until either ends.
pub(super) async fn serve(connection: Connection, protocol: Protocol, input: Input, output: Output) {
    let (reader, writer) = tokio::io::split(connection);
    let (reader, writer) = (Reader::new(reader, Role::Server).await, Writer::new(writer, Role::Server).await);
    let (pings, pongs) = mpsc::channel(QUEUE_LENGTH);
    tokio::select! {
        // Reading ends when the client disconnects, which drops the process's future.
        error = receive(reader, protocol, input, pings) => tracing::debug!(%error, "a client is gone"),
        result = send(writer, protocol, output, pongs) => if let Err(error) = result {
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
    mut output: Output,
    mut pongs: mpsc::Receiver<Bytes>,
) -> Result<(), websocket::Error> {
    let exit = loop {
        tokio::select! {
            event = output.next() => match event {
                Event::Stdout(bytes) => protocol.send(&mut writer, STDOUT, &bytes).await?,
                Event::Stderr(bytes) => protocol.send(&mut writer, STDERR, &bytes).await?,
                Event::Exit(exit) => break exit,
            },
            Some(data) = pongs.recv() => writer.pong(&data).await?,
        }
    };
    if let Some(message) = protocol.exit_message(&exit) {
        protocol.send(&mut writer, ERROR, message.as_bytes()).await?;
    }
    writer.close(NORMAL_CLOSURE).await
}

#[cfg(test)]
mod tests {
    use super::super::process::DRAIN_TIMEOUT;
    use super::*;
    use crate::backend::{BoxFuture, Exit};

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
        let (writer, output) = (Writer::new(connection, Role::Server).await, Output::new(Some(pieces), None, exit));
        send(writer, Protocol::new("v5.channel.k8s.io"), output, pongs).await.expect("a client");
        let mut received = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut client, &mut received).await.expect("an end");
        assert_eq!(received.windows(4).filter(|frame| *frame == [0x82, 2, STDOUT, b'x']).count(), 4);
    }
}
