//! `exec` and `attach` over SPDY. The client opens one stream for each standard stream, one for the exit status and,
//! with a terminal, one for its size.

use std::time::Duration;

use bytes::Bytes;
use husk_spdy::{NewStream, SendStream, StreamClosed};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use super::process::{Event, Input, Output};
use super::protocol::Protocol;
use crate::backend::TerminalSize;

/// Values of the header `streamType`.
const STREAM_TYPES: [&str; 5] = ["error", "stdin", "stdout", "stderr", "resize"];
/// Timeout for the client to open its streams, as in the kubelet.
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of one terminal size in JSON.
const MAX_SIZE_LENGTH: usize = 256;

/// Relays data between a client and a process until the client disconnects.
///
/// The client closes the connection when it has read all streams to their end. If the server closed it first, the
/// client's next ping would cause a TCP reset, which discards output that is still in transit.
pub(super) async fn serve(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    protocol: Protocol,
    input: Input,
    output: Output,
) {
    let (sender, new_streams) = mpsc::channel(1);
    let session = husk_spdy::serve_without_stall_timeout(reader, writer, 2 * STREAM_TYPES.len(), sender);
    tokio::select! {
        result = session => if let Err(error) = result {
            tracing::debug!(%error, "SPDY session ended with an error");
        },
        () = relay(new_streams, protocol, input, output) => {}
    }
}

/// Connects the client's streams to the process. Returns only if the client does not open them or resets one.
async fn relay(new_streams: mpsc::Receiver<NewStream>, protocol: Protocol, input: Input, output: Output) {
    let (has_stdout, has_stderr) = output.streams();
    let expected = [true, input.stdin.is_some(), has_stdout, has_stderr, input.resize.is_some() && protocol.has_resize];
    let Ok(Some((senders, [_, stdin, _, _, resize]))) =
        tokio::time::timeout(STREAM_CREATION_TIMEOUT, accept(new_streams, expected)).await
    else {
        return tracing::debug!("the client did not open its SPDY streams");
    };
    let receive = async {
        tokio::join!(forward_stdin(stdin, input.stdin), forward_sizes(resize, input.resize));
        std::future::pending().await
    };
    let [error, _, stdout, stderr, _] = senders.each_ref().map(Option::as_ref);
    let result = tokio::select! {
        result = send(output, protocol, error, stdout, stderr) => result,
        never = receive => never,
    };
    if result.is_ok() {
        senders.iter().flatten().for_each(SendStream::finish);
        std::future::pending::<()>().await;
    }
}

/// One optional value for each of the [`STREAM_TYPES`].
type PerStream<T> = [Option<T>; STREAM_TYPES.len()];

/// Accepts the expected streams and refuses all others. Returns `None` if the session ends first.
async fn accept(
    mut new_streams: mpsc::Receiver<NewStream>,
    mut missing: [bool; STREAM_TYPES.len()],
) -> Option<(PerStream<SendStream>, PerStream<mpsc::Receiver<Bytes>>)> {
    let (mut senders, mut receivers) = (PerStream::default(), PerStream::default());
    while missing.contains(&true) {
        let stream = new_streams.recv().await?;
        let index = STREAM_TYPES.iter().position(|name| stream.headers().get("streamType") == Some(*name));
        if let Some(index) = index.filter(|index| missing[*index]) {
            let (sender, receiver) = stream.accept();
            // Data on the other streams is discarded, so that it cannot block the connection.
            let is_input = matches!(STREAM_TYPES[index], "stdin" | "resize");
            (senders[index], receivers[index], missing[index]) = (Some(sender), is_input.then_some(receiver), false);
        }
    }
    Some((senders, receivers))
}

async fn forward_stdin(client: Option<mpsc::Receiver<Bytes>>, process: Option<mpsc::Sender<Bytes>>) {
    let (Some(mut client), Some(process)) = (client, process) else { return };
    while let Some(bytes) = client.recv().await {
        if process.send(bytes).await.is_err() {
            return;
        }
    }
}

/// Forwards terminal sizes, which are JSON objects that may be split across frames.
async fn forward_sizes(client: Option<mpsc::Receiver<Bytes>>, process: Option<mpsc::Sender<TerminalSize>>) {
    let (Some(mut client), Some(process)) = (client, process) else { return };
    let mut text = Vec::new();
    while let Some(bytes) = client.recv().await {
        text.extend_from_slice(&bytes);
        while let Some(end) = text.iter().position(|byte| *byte == b'}') {
            if let Ok(size) = serde_json::from_slice(&text[..=end]) {
                // Drop the size if the queue is full. The next change sends a current one.
                let _ = process.try_send(size);
            }
            text.drain(..=end);
        }
        if text.len() > MAX_SIZE_LENGTH {
            return;
        }
    }
}

async fn send(
    mut output: Output,
    protocol: Protocol,
    error: Option<&SendStream>,
    stdout: Option<&SendStream>,
    stderr: Option<&SendStream>,
) -> Result<(), StreamClosed> {
    loop {
        let (stream, bytes) = match output.next().await {
            Event::Stdout(bytes) => (stdout, bytes),
            Event::Stderr(bytes) => (stderr, bytes),
            Event::Exit(exit) => {
                let message = protocol.exit_message(&exit).unwrap_or_default();
                return error.ok_or(StreamClosed)?.send(message.into()).await;
            }
        };
        stream.ok_or(StreamClosed)?.send(bytes).await?;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use husk_spdy::{Encoder, Frame, Headers, STALL_TIMEOUT};
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn input_waits_for_a_slow_process() {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let (mut encoder, mut bytes) = (Encoder::default(), BytesMut::new());
        for (id, name) in [(1, "error"), (3, "stdin")] {
            let headers = Headers::from_iter([("streamtype", name)]);
            encoder.encode(&Frame::SynStream { id, headers, fin: false }, &mut bytes);
        }
        for index in 0..100 {
            encoder.encode(&Frame::Data { id: 3, data: "x".into(), fin: index == 99 }, &mut bytes);
        }
        client.write_all(&bytes).await.expect("a connection");
        let (stdin, mut process) = mpsc::channel(1);
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(server);
            let input = Input { stdin: Some(stdin), resize: None };
            let output = Output::new(None, None, Box::pin(std::future::pending()));
            serve(&mut reader, &mut writer, Protocol::new("v4.channel.k8s.io"), input, output).await;
        });
        tokio::time::sleep(10 * STALL_TIMEOUT).await;
        let mut length = 0;
        while let Some(bytes) = process.recv().await {
            length += bytes.len();
        }
        assert_eq!(length, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn session_without_streams_ends() {
        let (_client, server) = tokio::io::duplex(1 << 10);
        let (mut reader, mut writer) = tokio::io::split(server);
        let input = Input { stdin: None, resize: None };
        let output = Output::new(None, None, Box::pin(std::future::pending()));
        let session = serve(&mut reader, &mut writer, Protocol::new("v4.channel.k8s.io"), input, output);
        assert!(tokio::time::timeout(2 * STREAM_CREATION_TIMEOUT, session).await.is_ok());
    }

    #[tokio::test]
    async fn sizes_may_span_frames() {
        let ((frames, client), (process, mut sizes)) = (mpsc::channel(4), mpsc::channel(4));
        for frame in ["{\"Width\":80,", "\"Height\":24}\n{\"Width\":1,\"Height\":2}\n{"] {
            frames.send(Bytes::from(frame)).await.expect("a receiver");
        }
        drop(frames);
        forward_sizes(Some(client), Some(process)).await;
        assert_eq!(sizes.recv().await, Some(TerminalSize { width: 80, height: 24 }));
        assert_eq!(sizes.recv().await, Some(TerminalSize { width: 1, height: 2 }));
        assert_eq!(sizes.recv().await, None);
    }
}
