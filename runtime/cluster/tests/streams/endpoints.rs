//! The paths of the kubelet API.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::websocket::{Message, Reader, Role, Writer};
use husk_apiserver::{
    ApiError, Attached, Backend, BoxFuture, Exit, LogSource, NodeUsage, PodUsage, Streams, Target, Usage,
};
use husk_cluster::Identity;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use crate::streams::caller::{Caller, get};
use crate::streams::device::{Device, listen_on_loopback};
use crate::streams::reviews::Cluster;
use crate::streams::{until, within};

/// Starts a device with the pod `web` and the hidden pod `own`.
async fn start(backend: Option<Arc<dyn Backend>>) -> (Cluster, Device, u16) {
    let cluster = Cluster::start().await;
    let device = Device::start("n1", cluster.client(cluster.authority.node("n1")), backend, listen_on_loopback).await;
    let mut own = device.pod("own");
    own["metadata"]["labels"] = json!({"local": "true"});
    device.run(own).await;
    device.run(device.pod("web")).await;
    let port = device.port().await;
    (cluster, device, port)
}

/// Waits until the pod `web` has logged a line, and returns it.
pub(crate) async fn log(port: u16, identity: &Identity) -> String {
    let read = async || {
        let mut caller = Caller::try_connect(port, Some(identity.certified_key())).await?;
        let (code, text) = caller.text("GET", "/containerLogs/default/web/main?tailLines=1", &[]).await;
        assert_eq!(code, 200, "{text}");
        (!text.is_empty()).then_some(text)
    };
    until("the pod logs a line", read).await
}

/// Sends `input` through `cat` in the pod `web`, and checks that it returns unchanged.
pub(crate) async fn assert_echo(port: u16, identity: &Identity, input: &[u8]) {
    let caller = Caller::connect(port, Some(identity)).await;
    let session = caller.websocket("/exec/default/web/main?command=cat&input=1&output=1", "v5.channel.k8s.io").await;
    let (reader, writer) = tokio::io::split(session);
    let (mut reader, mut writer) = (Reader::new(reader, Role::Client).await, Writer::new(writer, Role::Client).await);
    let send = async {
        for chunk in input.chunks(32 << 10) {
            writer.channel(0, chunk).await.expect("a connection");
        }
        writer.channel(255, &[0]).await.expect("a connection");
    };
    let mut channels = vec![Vec::new(); 4];
    let receive = async {
        while let Message::Data(data) = reader.next().await.expect("a message") {
            channels[usize::from(data[0])].extend_from_slice(&data[1..]);
        }
    };
    within("the command ends", async { tokio::join!(send, receive) }).await;
    assert!(channels[1] == input, "{} of {} bytes", channels[1].len(), input.len());
    assert_eq!(serde_json::from_slice::<Value>(&channels[3]).expect("a status")["status"], "Success");
}

#[tokio::test]
async fn logs_and_exec_use_kubelet_paths() {
    let (cluster, _device, port) = start(None).await;
    assert_eq!(log(port, &cluster.admin()).await, "on n1\n");
    assert_echo(port, &cluster.admin(), b"hello").await;
}

#[tokio::test]
async fn port_forward_reads_the_port_parameter() {
    let (cluster, _device, port) = start(None).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let path = format!("/portForward/default/web/uid-web?port={}", listener.local_addr().expect("an address").port());
    let session = Caller::connect(port, Some(&cluster.admin())).await.websocket(&path, "v4.channel.k8s.io").await;
    let (mut socket, _) = within("a connection", listener.accept()).await.expect("a connection");
    socket.write_all(b"hello").await.expect("a connection");
    let mut reader = Reader::new(session, Role::Client).await;
    // Each of the two channels starts with the port.
    let mut last = Message::Close;
    for _ in 0..3 {
        last = within("a message", reader.next()).await.expect("a message");
    }
    assert_eq!(last, Message::Data("\0hello".into()));
}

#[tokio::test]
async fn errors_are_plain_text() {
    let (cluster, _device, port) = start(None).await;
    let mut caller = Caller::connect(port, Some(&cluster.admin())).await;
    for (method, path, code, message) in [
        ("GET", "/containerLogs/default/none/main", 404, "pod \"none\" does not exist"),
        ("GET", "/containerLogs/default/web/x", 404, "container \"x\" not found in pod \"web\""),
        ("GET", "/containerLogs/default/web/main?previous=true", 400, "previous terminated container"),
        ("GET", "/containerLogs/default/web/main?tailLines=-1", 422, "PodLogOptions"),
        ("POST", "/containerLogs/default/web/main", 405, "the server does not allow"),
        ("POST", "/exec/default/web/main?command=ls", 400, "you must specify at least one"),
        ("POST", "/exec/default/web/main?command=ls&output=1", 400, "Upgrade request required"),
        ("POST", "/exec/default/web/old-uid/main?command=ls&output=1", 404, "pod does not exist"),
        ("POST", "/attach/default/web/x?output=1", 500, "container not found (\"x\")"),
        ("GET", "/portForward/default/web?port=x", 400, "unable to parse"),
        ("GET", "/api/v1/secrets", 404, "the server could not find"),
        ("GET", "/", 404, "the server could not find"),
    ] {
        let response = caller.text(method, path, &[]).await;
        assert!(response.0 == code && response.1.starts_with(message), "{method} {path}: {response:?}");
    }
}

#[tokio::test]
async fn local_pods_are_hidden() {
    let (cluster, _device, port) = start(None).await;
    for path in [
        "/containerLogs/default/own/main",
        "/exec/default/own/main?command=ls&output=1",
        "/attach/default/own/main?output=1",
        "/portForward/default/own",
    ] {
        assert_eq!(get(port, &cluster.admin(), path).await.0, 404, "{path}");
    }
    let pods: Value = serde_json::from_str(&get(port, &cluster.admin(), "/pods").await.1).expect("JSON");
    let names: Vec<_> = pods["items"].as_array().expect("a list").iter().map(|pod| &pod["metadata"]["name"]).collect();
    assert_eq!(names, ["web"]);
}

/// A node that only reports usage, sampled at this number of seconds since 1970.
struct Sampled(i64);

#[async_trait]
impl Backend for Sampled {
    fn usage(&self) -> Option<NodeUsage> {
        let usage = |millis, memory| Usage { cpu: Duration::from_millis(millis), memory };
        let containers = vec![("main".to_owned(), usage(250, 10))];
        let pod = |uid: &str| PodUsage { uid: uid.into(), total: usage(1500, 20), containers: containers.clone() };
        let time = Timestamp::from_second(self.0).ok()?;
        Some(NodeUsage { time, machine: Some(usage(9000, 30)), pods: vec![pod("uid-web"), pod("uid-own")] })
    }

    async fn logs(&self, _: Target<'_>, _: bool, _: bool) -> Result<LogSource, ApiError> {
        Err(ApiError::no_such_path())
    }

    async fn exec(&self, _: Target<'_>, _: Vec<String>, _: bool, _: Streams) -> Result<BoxFuture<Exit>, ApiError> {
        Err(ApiError::no_such_path())
    }

    async fn attach(&self, _: Target<'_>, _: bool, _: Streams) -> Result<Attached, ApiError> {
        Err(ApiError::no_such_path())
    }
}

#[tokio::test]
async fn resource_metrics_carry_the_sample_time() {
    let (cluster, _device, port) = start(Some(Arc::new(Sampled(9_000_000_000)))).await;
    let (_, text) = get(port, &cluster.admin(), "/metrics/resource").await;
    let mut series: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(
        series
            .remove(6)
            .starts_with(r#"container_start_time_seconds{container="main",namespace="default",pod="web"} "#)
    );
    let expected = [
        r#"container_cpu_usage_seconds_total{container="main",namespace="default",pod="web"} 0.25 9000000000000"#,
        r#"container_memory_working_set_bytes{container="main",namespace="default",pod="web"} 10 9000000000000"#,
        "node_cpu_usage_seconds_total 9 9000000000000",
        "node_memory_working_set_bytes 30 9000000000000",
        r#"pod_cpu_usage_seconds_total{namespace="default",pod="web"} 1.5 9000000000000"#,
        r#"pod_memory_working_set_bytes{namespace="default",pod="web"} 20 9000000000000"#,
        "resource_scrape_error 0",
    ];
    assert_eq!(series, expected);
}

#[tokio::test]
async fn sample_from_before_a_restart_is_omitted() {
    let (cluster, _device, port) = start(Some(Arc::new(Sampled(1)))).await;
    let (_, text) = get(port, &cluster.admin(), "/metrics/resource").await;
    assert!(text.contains("pod=\"web\"") && !text.contains("container=\""), "{text}");
}
