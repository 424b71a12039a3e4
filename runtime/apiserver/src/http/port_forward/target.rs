//! Connections to the pod of a port-forward session.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustix::net::sockopt;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::http::api::Api;
use crate::resources::PODS;
use crate::storage::Key;

/// Timeout for connecting to a pod. It is shorter than [`husk_spdy::STALL_TIMEOUT`], so that the client receives the
/// actual cause.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of a socket's send buffer. The kernel would grow it to megabytes and report it as writable only after a third
/// has drained, so a pod that reads slowly would count as stalled.
const SEND_BUFFER: usize = 128 << 10;

/// The pod for which a session was opened. A later pod with the same name is a different target.
pub(super) struct PodTarget {
    api: Api,
    key: Key,
    /// `NAME_NAMESPACE`, as in the kubelet's messages.
    full_name: String,
    uid: String,
}

impl PodTarget {
    pub(super) fn new(api: &Api, pod: &Value) -> Arc<Self> {
        let [namespace, name] = ["namespace", "name"].map(|field| pod["metadata"][field].as_str().unwrap_or_default());
        Arc::new(Self {
            api: api.clone(),
            key: PODS.key(namespace, name),
            full_name: format!("{name}_{namespace}"),
            uid: pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned(),
        })
    }

    /// Connects to a port of the pod, or returns the cause of the failure.
    pub(super) async fn connect(&self, port: u16) -> Result<TcpStream, String> {
        let stored = self.api.objects().get(&self.key).await.map_err(|error| error.to_string())?;
        let pod = stored.filter(|pod| pod["metadata"]["uid"] == *self.uid).ok_or("pod does not exist")?;
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, self.api.backend().port_forward(&pod, port)).await;
        let socket = connected.map_err(|_| "connection timed out")?.map_err(|error| error.message)?;
        // The connection also works without these options.
        let _ = socket.set_nodelay(true);
        let _ = sockopt::set_socket_send_buffer_size(&socket, SEND_BUFFER);
        Ok(socket)
    }

    /// Returns the kubelet's message for a connection that failed.
    pub(super) fn error_message(&self, port: u16, cause: impl Display) -> Bytes {
        format!("error forwarding port {port} to pod {}, uid {}: {cause}", self.full_name, self.uid).into()
    }
}
