//! Replaces `http_client.rs` in a build without the feature `network`.

use std::sync::Arc;

use tokio_rustls::rustls::ClientConfig;

use super::HttpClientConfig;

/// The client for outgoing `wasi:http` requests, which this build does not support.
#[derive(Clone, Debug)]
pub struct HttpClient(());

impl HttpClient {
    /// Creates the client.
    pub fn new(_: HttpClientConfig) -> Self {
        Self(())
    }

    pub(crate) async fn tls_config(&self) -> Result<Arc<ClientConfig>, String> {
        Err("this build of the agent has no root certificates; provide ca.crt in a volume".into())
    }
}
