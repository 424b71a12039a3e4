//! SPDY frames that `kubectl` does not send.

use bytes::{Bytes, BytesMut};
use http_body_util::Full;
use husk_spdy::{Decoder, Encoder, Frame, ResetStatus, StreamId};
use husk_test_support::async_wait::{until, within};
use hyper::Request;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{PODS, accept, create_pod, listen, server_with_pod};
use crate::it::server::Server;

struct Session {
    connection: TokioIo<Upgraded>,
    encoder: Encoder,
    decoder: Decoder,
    input: BytesMut,
}

impl Session {
    async fn open(server: &Server) -> Self {
        let request = Request::post(format!("{PODS}/web/portforward"))
            .header("host", "localhost")
            .header("connection", "Upgrade")
            .header("upgrade", "SPDY/3.1")
            .header("x-stream-protocol-version", "portforward.k8s.io");
        let response = server.client().open(request.body(Full::default()).expect("a request")).await;
        let connection = TokioIo::new(hyper::upgrade::on(response).await.expect("an upgrade"));
        let (encoder, decoder, input) = Default::default();
        Self { connection, encoder, decoder, input }
    }

    async fn send(&mut self, frame: Frame) {
        let mut bytes = BytesMut::new();
        self.encoder.encode(&frame, &mut bytes);
        self.connection.write_all(&bytes).await.expect("a connection");
    }

    /// Returns the next frame, or `None` at the end of the connection.
    async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.input).expect("a valid frame") {
                return Some(frame);
            }
            if within("a frame", self.connection.read_buf(&mut self.input)).await.ok()? == 0 {
                return None;
            }
        }
    }

    /// Opens a stream and returns the server's response.
    async fn open_stream(&mut self, id: StreamId, headers: &[(&str, &str)]) -> Option<Frame> {
        self.send(Frame::SynStream { id, headers: headers.iter().copied().collect(), fin: false }).await;
        self.next().await
    }

    /// Opens the error stream 1 and the data stream 3, without a request ID.
    async fn connect(&mut self, port: u16) {
        for (id, kind) in [(1, "error"), (3, "data")] {
            let reply = self.open_stream(id, &[("streamtype", kind), ("port", &port.to_string())]).await;
            assert!(matches!(reply, Some(Frame::SynReply { .. })), "{reply:?}");
        }
    }
}

#[tokio::test]
async fn client_can_send_after_the_pod_has_finished() {
    let (server, (listener, port)) = (server_with_pod().await, listen().await);
    let mut session = Session::open(&server).await;
    session.connect(port).await;
    let mut pod = accept(&listener).await;
    pod.shutdown().await.expect("a connection");
    assert_eq!(session.next().await, Some(Frame::Data { id: 3, data: Bytes::new(), fin: true }));
    session.send(Frame::Data { id: 3, data: "late".into(), fin: true }).await;
    let mut received = String::new();
    within("the end", pod.read_to_string(&mut received)).await.expect("text");
    assert_eq!(received, "late");
}

#[tokio::test]
async fn invalid_streams_are_refused() {
    let (server, (listener, port)) = (server_with_pod().await, listen().await);
    let mut session = Session::open(&server).await;
    session.connect(port).await;
    let port = port.to_string();
    let first_half = [("streamtype", "error"), ("port", &port), ("requestid", "a")];
    assert!(matches!(session.open_stream(5, &first_half).await, Some(Frame::SynReply { .. })));
    let table: [&[_]; 5] = [
        &first_half,
        &[("streamtype", "data")],
        &[("streamtype", "data"), ("port", "0")],
        &[("streamtype", "stdin"), ("port", &port)],
        &[("port", &port)],
    ];
    for (headers, id) in table.into_iter().zip((7..).step_by(2)) {
        let refusal = Frame::RstStream { id, status: ResetStatus::REFUSED_STREAM };
        assert_eq!(session.open_stream(id, headers).await, Some(refusal), "{headers:?}");
    }
    accept(&listener).await.write_all(b"x").await.expect("a connection");
    assert_eq!(session.next().await, Some(Frame::Data { id: 3, data: "x".into(), fin: false }));
}

#[tokio::test]
async fn malformed_frames_end_the_session() {
    let (server, (listener, port)) = (server_with_pod().await, listen().await);
    let table: [&[u8]; 4] = [
        b"\x80\x02\0\x06\0\0\0\0",
        b"\x80\x03\0\x01\0\xff\xff\xff",
        b"\x80\x03\0\x01\0\0\0\x01x",
        b"\x80\x03\0\x01\0\0\0\x0c\0\0\0\x05\0\0\0\0\0\0\xff\xff",
    ];
    for bytes in table {
        let mut session = Session::open(&server).await;
        session.connect(port).await;
        let mut pod = accept(&listener).await;
        session.connection.write_all(bytes).await.expect("a connection");
        assert_eq!(session.next().await, Some(Frame::GoAway { last_id: 3, status: 1 }), "{bytes:?}");
        assert_eq!(session.next().await, None);
        assert_eq!(within("the end", pod.read(&mut [0])).await.expect("a connection"), 0);
    }
}

#[tokio::test]
async fn session_does_not_reach_a_replacement_pod() {
    let (server, (_listener, port)) = (server_with_pod().await, listen().await);
    let (mut session, client, web) = (Session::open(&server).await, server.client(), format!("{PODS}/web"));
    client.delete(&format!("{web}?gracePeriodSeconds=0")).await.ok();
    until("the pod is deleted", async || (client.get(&web).await.code == 404).then_some(())).await;
    create_pod(&server, "web", "exec sleep 600", "Running").await;
    session.connect(port).await;
    let mut message = String::new();
    while let Some(Frame::Data { id: 1, data, fin: false }) = session.next().await {
        message.push_str(&String::from_utf8_lossy(&data));
    }
    assert!(message.ends_with(": pod does not exist"), "{message}");
}
