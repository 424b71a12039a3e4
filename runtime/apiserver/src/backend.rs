//! The interface to the node: container logs, exec, attach, port forwarding, metrics and pod timelines.

use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use jiff::Timestamp;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::status::ApiError;

/// A boxed, sendable future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Access to the containers of the node that runs the pods.
///
/// Like a kubelet, the node receives pods by watching the storage, and it writes their statuses through
/// [`crate::Objects`]. This trait covers only the operations that need direct access to the node.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Returns the logs of a container, or of its previous instance if `previous` is set.
    async fn logs(&self, target: Target<'_>, previous: bool, follow: bool) -> Result<LogSource, ApiError>;

    /// Like [`logs`](Self::logs), but may leave out the lines before `tail`.
    async fn log_tail(
        &self,
        target: Target<'_>,
        previous: bool,
        follow: bool,
        _tail: LogTail,
    ) -> Result<LogSource, ApiError> {
        self.logs(target, previous, follow).await
    }

    /// Starts a process in a container. Dropping the returned future terminates the process.
    async fn exec(
        &self,
        target: Target<'_>,
        command: Vec<String>,
        tty: bool,
        streams: Streams,
    ) -> Result<BoxFuture<Exit>, ApiError>;

    /// Returns the node's metrics, if it provides any.
    fn metrics(&self) -> Option<Metrics> {
        None
    }

    /// Returns the latest sample of CPU and memory usage, if the node has taken one.
    fn usage(&self) -> Option<NodeUsage> {
        None
    }

    /// Returns the timeline (the recorded lifecycle history) of the named pod or, if `previous` is set, of the earlier
    /// pod with that name. The pod may already be deleted.
    fn timeline(&self, namespace: &str, name: &str, previous: bool) -> Option<Value> {
        let _ = (namespace, name, previous);
        None
    }

    /// Returns the state of the node's clock as a JSON object, if the node reports it.
    fn time(&self) -> Option<Value> {
        None
    }

    /// Sets the node's clock.
    fn set_time(&self, now: Timestamp) -> Result<(), ApiError> {
        let _ = now;
        Err(ApiError::bad_request("setting the clock is not supported on this node"))
    }

    /// Attaches to a container's main process. Dropping the returned future does not terminate the process.
    async fn attach(&self, target: Target<'_>, tty: bool, streams: Streams) -> Result<Attached, ApiError>;

    /// Connects to a TCP port of a pod. `pod` is the stored object.
    ///
    /// The message of an error is sent to the client, after the kubelet's prefix `error forwarding port …`.
    async fn port_forward(&self, pod: &Value, port: u16) -> Result<TcpStream, ApiError> {
        let _ = (pod, port);
        Err(ApiError::bad_request("port forwarding is not supported on this node"))
    }

    /// Connects to a TCP port at the IP address of a pod, for the `proxy` subresource. Unlike
    /// [`port_forward`](Self::port_forward), it must refuse a port that is bound to localhost only.
    async fn dial(&self, pod: &Value, port: u16) -> Result<TcpStream, ApiError> {
        let _ = (pod, port);
        Err(ApiError::bad_request("proxying is not supported on this node"))
    }
}

/// Metrics in a Prometheus exposition format.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// `Content-Type` of the text.
    pub content_type: &'static str,
    /// The response body.
    pub text: String,
}

/// A sample of the resource usage of a node and its pods.
#[derive(Clone, Debug)]
pub struct NodeUsage {
    /// Time at which the sample was taken.
    pub time: Timestamp,
    /// Usage of the whole machine, if it is known.
    pub machine: Option<Usage>,
    /// Usage of each pod.
    pub pods: Vec<PodUsage>,
}

/// The resource usage of a pod.
#[derive(Clone, Debug)]
pub struct PodUsage {
    /// The uid under which the node runs the pod.
    pub uid: String,
    /// Usage of all containers, including the CPU time of those that have exited.
    pub total: Usage,
    /// Name and usage of each running container.
    pub containers: Vec<(String, Usage)>,
}

/// CPU and memory usage.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Cumulative CPU time.
    pub cpu: Duration,
    /// Working set in bytes.
    pub memory: u64,
}

/// The container that a request targets.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The stored pod.
    pub pod: &'a Value,
    /// Name of a container that exists in the pod.
    pub container: &'a str,
}

impl<'a> Target<'a> {
    /// Returns the uid under which the node runs the pod.
    pub fn uid(&self) -> &'a str {
        crate::node_pod_uid(self.pod)
    }
}

/// A container's output.
#[derive(Debug, Default)]
pub struct LogSource {
    /// Lines written so far.
    pub lines: Vec<LogLine>,
    /// Subsequent lines, if the request follows the log. The channel closes when no more can be written.
    pub more: Option<mpsc::Receiver<LogLine>>,
}

/// The end of a log that a request selects.
#[derive(Clone, Copy, Debug)]
pub struct LogTail {
    /// The number of lines.
    pub lines: u64,
    /// The time before which lines do not count.
    pub since: Option<Timestamp>,
}

/// A line of output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Time at which the line was written.
    pub time: Timestamp,
    /// Content of the line, without the line terminator.
    pub text: Bytes,
    /// Whether the line is unterminated: it continues in the next entry, or the writer exited mid-line.
    pub partial: bool,
}

/// The streams of a process that the client requested.
#[derive(Debug, Default)]
pub struct Streams {
    /// Closed at the end of input.
    pub stdin: Option<mpsc::Receiver<Bytes>>,
    /// Standard output. Sending fails after the client disconnects.
    pub stdout: Option<mpsc::Sender<Bytes>>,
    /// Standard error. Sending fails after the client disconnects.
    pub stderr: Option<mpsc::Sender<Bytes>>,
    /// Terminal size changes, if the process has a terminal.
    pub resize: Option<mpsc::Receiver<TerminalSize>>,
}

/// Size of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// A connection to a container's main process.
pub struct Attached {
    /// `containerID` of the attached instance. The container may have restarted since the caller read the pod.
    pub container_id: String,
    /// Resolves when the process exits.
    pub exit: BoxFuture<Exit>,
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The process exited with this code.
    Code(i32),
    /// The process could not be started or was lost. The text gives the reason.
    Failed(String),
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A node without pods.
    pub(crate) struct Empty;

    #[async_trait]
    impl Backend for Empty {
        async fn logs(&self, _: Target<'_>, _: bool, _: bool) -> Result<LogSource, ApiError> {
            Err(ApiError::internal("the pod is not here"))
        }

        async fn exec(&self, _: Target<'_>, _: Vec<String>, _: bool, _: Streams) -> Result<BoxFuture<Exit>, ApiError> {
            Err(ApiError::internal("the pod is not here"))
        }

        async fn attach(&self, _: Target<'_>, _: bool, _: Streams) -> Result<Attached, ApiError> {
            Err(ApiError::internal("the pod is not here"))
        }
    }
}
