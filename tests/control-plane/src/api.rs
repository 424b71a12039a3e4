//! Blocking requests as the cluster's administrator.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use husk_util::tls::crypto_provider;
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::pki::random_hex;
use crate::{Authority, ControlPlane, Issued, TIMEOUT, wait_for};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";

pub(crate) fn tls_config(authority: &Authority, user: &Issued) -> Arc<ClientConfig> {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(der(&authority.own().certificate)).expect("a CA");
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots);
    let key = PrivateKeyDer::from_pem_slice(user.key.as_bytes()).expect("a key");
    Arc::new(builder.with_client_auth_cert(vec![der(&user.certificate)], key).expect("a matching key"))
}

impl ControlPlane {
    /// Sends a request, and returns the status and the body. A patch is a merge patch.
    ///
    /// A body that is not JSON is returned as a string. If there is no response, the status is 0.
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
        self.exchange(method, path, body).unwrap_or_else(|error| (0, error.to_string().into()))
    }

    /// Reads an object or a list, and panics on failure.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.expect("GET", path, None)
    }

    /// Creates an object, and panics on failure.
    #[track_caller]
    pub fn create(&self, path: &str, object: &Value) -> Value {
        self.expect("POST", path, Some(object))
    }

    /// Applies a merge patch, and panics on failure.
    #[track_caller]
    pub fn patch(&self, path: &str, patch: &Value) -> Value {
        self.expect("PATCH", path, Some(patch))
    }

    /// Deletes an object, and panics on failure.
    #[track_caller]
    pub fn delete(&self, path: &str) {
        self.expect("DELETE", path, None);
    }

    /// Creates a bootstrap token that does not expire, and waits until it can be used for discovery.
    pub fn create_token(&self) -> String {
        let (id, secret) = (random_hex(6), random_hex(16));
        let object = json!({
            "metadata": {"name": format!("bootstrap-token-{id}")}, "type": "bootstrap.kubernetes.io/token",
            "stringData": {
                "token-id": id, "token-secret": secret,
                "usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true",
            },
        });
        self.create("/api/v1/namespaces/kube-system/secrets", &object);
        let signature = format!("jws-kubeconfig-{id}");
        wait_for("the token's signature", || self.get(CLUSTER_INFO)["data"].get(&signature).map(drop));
        format!("{id}.{secret}")
    }

    /// Writes a bootstrap kubeconfig with a new token.
    pub fn bootstrap_kubeconfig(&self) -> PathBuf {
        self.bootstrap_kubeconfig_via(&self.server())
    }

    /// Writes a bootstrap kubeconfig with a new token, for a node that reaches the API server at `server`.
    pub fn bootstrap_kubeconfig_via(&self, server: &str) -> PathBuf {
        let text = self.authority.kubeconfig_for(server, &json!({"token": self.create_token()}));
        self.write(&format!("{}.kubeconfig", random_hex(8)), &text)
    }

    /// Creates the objects that kubeadm creates so that nodes can join.
    pub(crate) fn allow_joining(&self) {
        let csr = "system:certificates.k8s.io:certificatesigningrequests";
        for (name, role, kind, subject) in [
            ("bootstrap", "system:node-bootstrapper".into(), "Group", "system:bootstrappers"),
            ("approve-bootstrap", format!("{csr}:nodeclient"), "Group", "system:bootstrappers"),
            ("approve-rotation", format!("{csr}:selfnodeclient"), "Group", "system:nodes"),
            ("kubelet-api", "system:kubelet-api-admin".into(), "User", crate::KUBELET_CLIENT),
        ] {
            let (role, subjects) =
                (json!({"kind": "ClusterRole", "name": role}), [json!({"kind": kind, "name": subject})]);
            let binding = json!({"metadata": {"name": name}, "roleRef": role, "subjects": subjects});
            self.create(&format!("{RBAC}/clusterrolebindings"), &binding);
        }
        wait_for("kube-public", || {
            (self.request("GET", "/api/v1/namespaces/kube-public", None).0 == 200).then_some(())
        });
        let metadata = json!({"name": "cluster-info"});
        let data = json!({"kubeconfig": self.authority.kubeconfig_for(&self.server(), &json!({}))});
        self.create("/api/v1/namespaces/kube-public/configmaps", &json!({"metadata": metadata, "data": data}));
        let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["cluster-info"], "verbs": ["get"]});
        self.create(&format!("{RBAC}/namespaces/kube-public/roles"), &json!({"metadata": metadata, "rules": [rule]}));
        let binding = json!({
            "metadata": metadata, "roleRef": {"kind": "Role", "name": "cluster-info"},
            "subjects": [{"kind": "User", "name": "system:anonymous"}],
        });
        self.create(&format!("{RBAC}/namespaces/kube-public/rolebindings"), &binding);
    }

    #[track_caller]
    fn expect(&self, method: &str, path: &str, body: Option<&Value>) -> Value {
        let (status, response) = self.request(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status}: {response}");
        response
    }

    /// Opens a TLS connection to the API server as the administrator.
    pub fn connect(&self) -> io::Result<impl io::Read + io::Write + Send + use<>> {
        let socket = TcpStream::connect(("127.0.0.1", self.port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_nodelay(true)?;
        let name = "127.0.0.1".try_into().expect("a valid name");
        let connection = ClientConnection::new(Arc::clone(&self.tls), name).map_err(io::Error::other)?;
        Ok(StreamOwned::new(connection, socket))
    }

    /// Uses HTTP/1.0, in which the end of the connection is the end of the body.
    fn exchange(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, Value)> {
        let mut stream = self.connect()?;
        let body = body.map(Value::to_string).unwrap_or_default();
        let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let headers = format!("Host: 127.0.0.1\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        Ok((status, serde_json::from_str(body).unwrap_or_else(|_| body.into())))
    }
}
