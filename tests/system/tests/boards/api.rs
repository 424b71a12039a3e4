//! Access to a board's API through a forwarded port.

use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use husk_test_support::client::{Response, send_request_over};
use husk_util::tls::crypto_provider;
use serde_json::Value;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::boards::board::{Board, READY, until};

pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(crate) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

impl Board {
    /// Sends one request with these header lines. Returns `None` if there is no response.
    pub(crate) fn request_with_headers(
        &self,
        headers: &str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Response> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.workstation.path("data/credentials/tls.crt")).ok()?).ok()?;
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config =
            config.with_safe_default_protocol_versions().ok()?.with_root_certificates(roots).with_no_client_auth();
        let tls = ClientConnection::new(Arc::new(config), "husk".try_into().ok()?).ok()?;
        let tcp = TcpStream::connect(self.address?).ok()?;
        tcp.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
        send_request_over(StreamOwned::new(tls, tcp), headers, method, path, body)
    }

    /// Sends one request with the kubeconfig's token. Returns `None` if there is no response.
    pub(crate) fn try_request(&self, method: &str, path: &str, body: Option<&Value>) -> Option<Response> {
        let config: Value = std::fs::read_to_string(self.workstation.path("kubeconfig")).ok()?.parse().ok()?;
        let token = config["users"][0]["user"]["token"].as_str()?;
        self.request_with_headers(&format!("Authorization: Bearer {token}\r\n"), method, path, body)
    }

    /// Sends a request with the kubeconfig's token, retrying until the board responds.
    pub(crate) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Response {
        if self.has_console {
            self.wait_for_console(READY);
        }
        if self.has_console && self.address.is_none_or(|address| address.is_ipv4()) {
            self.wait_for_console(": 10.0.2.15/24");
        }
        until(path, || self.try_request(method, path, body))
    }

    pub(crate) fn create(&self, pod: &Value) {
        self.request("POST", PODS, Some(pod)).ok();
    }

    /// Waits until a pod satisfies the predicate. The names of pods from bundles end in `-husk`.
    pub(crate) fn wait_for_pod(&self, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        until(name, || self.request("GET", &format!("{PODS}/{name}"), None).body.parse().ok().filter(&predicate))
    }

    /// Waits until a pod's first container is ready, and returns the pod.
    pub(crate) fn wait_until_ready(&self, name: &str) -> Value {
        self.wait_for_pod(name, |pod| app(pod)["ready"] == true)
    }

    /// Waits until a pod's container has terminated, and returns its exit code and reason.
    pub(crate) fn wait_for_exit(&self, name: &str) -> String {
        let pod = self.wait_for_pod(name, |pod| app(pod)["state"]["terminated"].is_object());
        let end = &app(&pod)["state"]["terminated"];
        format!("{} {}", end["exitCode"], end["reason"].as_str().unwrap_or_default())
    }

    /// Waits until a pod's log contains the text, and returns the log.
    pub(crate) fn wait_for_log(&self, name: &str, wanted: &str) -> String {
        let log = || Some(self.request("GET", &format!("{PODS}/{name}/log"), None));
        until(wanted, || log().filter(|log| log.code == 200 && log.body.contains(wanted))).body
    }
}

/// Returns the status of a pod's first container.
pub(crate) fn app(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}
