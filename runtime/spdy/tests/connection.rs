//! A served connection over an in-memory transport, in virtual time.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use husk_spdy::{
    Decoder, Encoder, Frame, Headers, MAX_CHUNK, NewStream, ResetStatus, STALL_TIMEOUT, SendStream, StreamClosed,
    StreamId,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const MAX_STREAMS: usize = 2;
/// Virtual time after which an operation counts as blocked.
const BLOCKED: Duration = Duration::from_secs(1);

/// A client and the application side of the server that it is connected to.
struct Fixture {
    transport: DuplexStream,
    encoder: Encoder,
    decoder: Decoder,
    input: BytesMut,
    streams: mpsc::Receiver<NewStream>,
    server: JoinHandle<io::Result<()>>,
}

impl Fixture {
    fn start() -> Self {
        let (transport, server_end) = tokio::io::duplex(1 << 10);
        let (sender, streams) = mpsc::channel(1);
        let server = tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(server_end);
            husk_spdy::serve(&mut reader, &mut writer, MAX_STREAMS, sender).await
        });
        let (encoder, decoder, input) = Default::default();
        Self { transport, encoder, decoder, input, streams, server }
    }

    async fn send(&mut self, frame: Frame) {
        let mut bytes = BytesMut::new();
        self.encoder.encode(&frame, &mut bytes);
        timeout(2 * STALL_TIMEOUT, self.transport.write_all(&bytes)).await.expect("progress").expect("a connection");
    }

    async fn next(&mut self) -> Frame {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.input).expect("a valid frame") {
                return frame;
            }
            let read = timeout(BLOCKED, self.transport.read_buf(&mut self.input)).await.expect("a frame");
            assert_ne!(read.expect("a connection"), 0);
        }
    }

    async fn open(&mut self, id: StreamId) -> (SendStream, mpsc::Receiver<Bytes>) {
        self.send(syn(id)).await;
        let stream = self.streams.recv().await.expect("a stream").accept();
        assert_eq!(self.next().await, Frame::SynReply { id, headers: Headers::default(), fin: false });
        stream
    }
}

fn syn(id: StreamId) -> Frame {
    Frame::SynStream { id, headers: Headers::default(), fin: false }
}

fn data(id: StreamId, data: impl Into<Bytes>, fin: bool) -> Frame {
    Frame::Data { id, data: data.into(), fin }
}

fn reset(id: StreamId, status: ResetStatus) -> Frame {
    Frame::RstStream { id, status }
}

#[tokio::test(start_paused = true)]
async fn directions_close_independently() {
    let mut fixture = Fixture::start();
    let (sender, mut receiver) = fixture.open(1).await;
    fixture.send(data(1, "request", true)).await;
    assert_eq!((receiver.recv().await, receiver.recv().await), (Some("request".into()), None));
    sender.send("response".into()).await.expect("an open stream");
    sender.finish();
    drop(sender);
    assert_eq!([fixture.next().await, fixture.next().await], [data(1, "response", false), data(1, "", true)]);

    let (sender, mut receiver) = fixture.open(3).await;
    sender.finish();
    assert_eq!(fixture.next().await, data(3, "", true));
    fixture.send(data(3, "late", false)).await;
    assert_eq!(receiver.recv().await, Some("late".into()));
}

#[tokio::test(start_paused = true)]
async fn streams_count_until_released() {
    let mut fixture = Fixture::start();
    let (first, _second) = (fixture.open(1).await, fixture.open(3).await);
    fixture.send(reset(1, ResetStatus::CANCEL)).await;
    fixture.send(syn(5)).await;
    assert_eq!(fixture.next().await, reset(5, ResetStatus::REFUSED_STREAM));
    assert_eq!(first.0.send("x".into()).await, Err(StreamClosed));
    drop(first);
    tokio::time::sleep(BLOCKED).await;
    drop(fixture.open(7).await);
    assert_eq!(fixture.next().await, reset(7, ResetStatus::CANCEL));
}

#[tokio::test(start_paused = true)]
async fn stalled_stream_is_reset_and_others_continue() {
    let mut fixture = Fixture::start();
    let ((stalled, queued), (_sender, mut receiver)) = (fixture.open(1).await, fixture.open(3).await);
    fixture.send(data(1, vec![0; 1 << 20], false)).await;
    fixture.send(data(3, "alive", false)).await;
    assert_eq!(receiver.recv().await, Some("alive".into()));
    assert_eq!(fixture.next().await, reset(1, ResetStatus::CANCEL));
    assert_eq!(stalled.send("x".into()).await, Err(StreamClosed));
    assert_eq!(queued.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn slow_stream_is_not_reset() {
    let mut fixture = Fixture::start();
    let (_sender, mut receiver) = fixture.open(1).await;
    for _ in 0..10 {
        fixture.send(data(1, "x", false)).await;
    }
    for _ in 0..10 {
        tokio::time::sleep(STALL_TIMEOUT / 2).await;
        assert_eq!(receiver.recv().await, Some("x".into()));
    }
}

#[tokio::test(start_paused = true)]
async fn unread_output_blocks_senders_but_not_input() {
    let mut fixture = Fixture::start();
    let (sender, mut receiver) = fixture.open(1).await;
    assert!(timeout(BLOCKED, sender.send(vec![0; 8 * MAX_CHUNK].into())).await.is_err());
    fixture.send(data(1, "x", false)).await;
    assert_eq!(receiver.recv().await, Some("x".into()));
}

#[tokio::test(start_paused = true)]
async fn unread_ping_replies_block_input() {
    let mut fixture = Fixture::start();
    let mut pings = BytesMut::new();
    (0..10_000).for_each(|_| fixture.encoder.encode(&Frame::Ping(1), &mut pings));
    assert!(timeout(BLOCKED, fixture.transport.write_all(&pings)).await.is_err());
    assert_eq!(fixture.next().await, Frame::Ping(1));
}

#[tokio::test(start_paused = true)]
async fn data_after_fin_resets_the_stream() {
    let mut fixture = Fixture::start();
    let _stream = fixture.open(1).await;
    fixture.send(data(1, "", true)).await;
    fixture.send(data(1, "x", false)).await;
    assert_eq!(fixture.next().await, reset(1, ResetStatus::STREAM_ALREADY_CLOSED));
}

#[tokio::test(start_paused = true)]
async fn invalid_stream_id_ends_the_session() {
    for id in [1, 3, 4] {
        let mut fixture = Fixture::start();
        let (sender, _receiver) = fixture.open(3).await;
        fixture.send(syn(id)).await;
        assert_eq!(fixture.next().await, Frame::GoAway { last_id: 3, status: 1 });
        let error = fixture.server.await.expect("no panic").expect_err("a protocol error");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert_eq!(sender.send("x".into()).await, Err(StreamClosed));
    }
}
