//! The API server's backend for container logs, exec, attach, port forwarding, metrics and pod timelines.

mod logs;

use async_trait::async_trait;
use bytes::Bytes;
use husk_apiserver::{
    ApiError, Attached, Backend, BoxFuture, Exit, LogSource, LogTail, NodeUsage, PodUsage, Streams, Target, Usage,
    node_pod_uid,
};
use husk_core::io::PodUid;
use husk_engine::{Container, Detached};
use husk_node::container::logs::{Logs, Output};
use husk_node::net::NodeNetwork;
use husk_node::stats::histories::Histories;
use husk_node::{Kubelet, Metrics, Tail};
use husk_timeline::Document;
use jiff::Timestamp;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// Exit code for a command that cannot be started, as in a shell.
const NOT_STARTED: i32 = 126;

/// Access to the logs and processes of the agent's containers.
#[derive(Clone, Debug)]
pub struct Containers {
    logs: Logs,
    metrics: Metrics,
    histories: Histories,
    network: NodeNetwork,
}

impl Containers {
    /// Creates the backend for the containers of a kubelet.
    pub fn new(node: &Kubelet) -> Self {
        Self {
            logs: node.logs().clone(),
            metrics: node.metrics().clone(),
            histories: node.histories().clone(),
            network: node.network().clone(),
        }
    }

    fn output(&self, target: Target<'_>) -> Option<Output> {
        self.logs.output(&PodUid::from(target.uid()), target.container)
    }

    /// Returns the running instance, or the kubelet's error message if there is none.
    fn running(&self, target: Target<'_>) -> Result<Container, ApiError> {
        let running = self.output(target).and_then(|output| output.instances.borrow().running().cloned());
        running.ok_or_else(|| ApiError::internal(format!("container not found (\"{}\")", target.container)))
    }
}

#[async_trait]
impl Backend for Containers {
    fn metrics(&self) -> Option<husk_apiserver::Metrics> {
        Some(husk_apiserver::Metrics { content_type: Metrics::CONTENT_TYPE, text: self.metrics.text() })
    }

    fn time(&self) -> Option<Value> {
        crate::time::document()
    }

    fn set_time(&self, now: Timestamp) -> Result<(), ApiError> {
        crate::time::set(now)
    }

    fn usage(&self) -> Option<NodeUsage> {
        let sample = self.metrics.usage()?;
        let pods = sample.pods.iter().map(|(uid, pod)| {
            let containers = pod.containers.iter().map(|container| {
                (container.name.clone(), Usage { cpu: container.cpu.cpu, memory: container.memory.used })
            });
            let total = Usage { cpu: pod.cpu.cpu, memory: pod.memory() };
            PodUsage { uid: uid.to_string(), total, containers: containers.collect() }
        });
        Some(NodeUsage {
            time: Timestamp::try_from(sample.time).ok()?,
            machine: sample.machine.map(|machine| Usage { cpu: machine.cpu, memory: machine.memory }),
            pods: pods.collect(),
        })
    }

    fn timeline(&self, namespace: &str, name: &str, previous: bool) -> Option<Value> {
        let timeline = self.histories.find(namespace, name, previous)?;
        serde_json::to_value(Document::of(&timeline)).ok()
    }

    async fn logs(&self, target: Target<'_>, previous: bool, follow: bool) -> Result<LogSource, ApiError> {
        logs::read(&self.logs, target, previous, follow, Tail::ALL).await
    }

    async fn log_tail(
        &self,
        target: Target<'_>,
        previous: bool,
        follow: bool,
        tail: LogTail,
    ) -> Result<LogSource, ApiError> {
        logs::read(&self.logs, target, previous, follow, Tail::new(tail.lines, tail.since.map(Into::into))).await
    }

    async fn exec(
        &self,
        target: Target<'_>,
        command: Vec<String>,
        tty: bool,
        streams: Streams,
    ) -> Result<BoxFuture<Exit>, ApiError> {
        let container = self.running(target)?;
        let Streams { stdin, stdout, stderr, .. } = streams;
        // The stream on which the node reports a failure.
        let error_stream = if tty { stdout.clone() } else { stderr.clone() };
        let streams = husk_engine::Streams { stdin, stdout, stderr, tty };
        let started = container.spawn(&command, streams).await;
        Ok(Box::pin(async move {
            let mut process = match started {
                Ok(process) => process,
                Err(error) => {
                    let name = command.first().map(String::as_str).unwrap_or_default();
                    let message = format!("exec failed: unable to start container process: exec: {name:?}: {error}");
                    return exit_with_message(error_stream, message, NOT_STARTED).await;
                }
            };
            match process.wait().await {
                (outcome, None) => Exit::Code(outcome.exit_code()),
                (outcome, Some(detail)) => {
                    // The client's terminal is in raw mode.
                    let message = if tty { detail.replace('\n', "\r\n") + "\r" } else { detail };
                    exit_with_message(error_stream, message, outcome.exit_code()).await
                }
            }
        }))
    }

    async fn port_forward(&self, pod: &Value, port: u16) -> Result<TcpStream, ApiError> {
        let connected = self.network.connect(&PodUid::from(node_pod_uid(pod)), port).await;
        connected.map_err(|error| {
            ApiError::bad_request(format!("failed to connect to localhost:{port} inside the pod: {error}"))
        })
    }

    async fn dial(&self, pod: &Value, port: u16) -> Result<TcpStream, ApiError> {
        let connected = self.network.connect_exposed(&PodUid::from(node_pod_uid(pod)), port).await;
        connected.map_err(|error| {
            ApiError::bad_request(format!("failed to connect to port {port} of the pod's IP address: {error}"))
        })
    }

    async fn attach(&self, target: Target<'_>, tty: bool, streams: Streams) -> Result<Attached, ApiError> {
        let container = self.running(target)?;
        let Streams { stdin, stdout, stderr, .. } = streams;
        let streams = husk_engine::Streams { stdin, stdout, stderr, tty };
        let attached = container.attach(streams, has_stdin_once(target));
        let exit = Box::pin(async move {
            match attached.wait_or_detach().await {
                // The exit code is reported in the container's status.
                None | Some(Detached::Ended) => Exit::Code(0),
                Some(Detached::Stuck) => {
                    Exit::Failed("detached: the container had to wait too long for its output to be read".into())
                }
            }
        });
        Ok(Attached { container_id: container.id().to_owned(), exit })
    }
}

/// Returns whether the container's stdin closes when the first attached client disconnects.
fn has_stdin_once(target: Target<'_>) -> bool {
    let spec = &target.pod["spec"];
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let mut all = lists.iter().flat_map(|list| spec[*list].as_array().into_iter().flatten());
    all.any(|container| container["name"] == target.container && container["stdinOnce"] == true)
}

/// Writes the node's error message to the client and returns the exit code.
async fn exit_with_message(error_stream: Option<mpsc::Sender<Bytes>>, mut message: String, code: i32) -> Exit {
    message.push('\n');
    if let Some(error_stream) = error_stream {
        // An error means that the client has gone.
        let _ = error_stream.send(message.into()).await;
    }
    Exit::Code(code)
}
