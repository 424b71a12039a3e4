//! Images of the cluster's pods, from a mock registry.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use husk_control_plane::ControlPlane;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::cluster::device::{CLUSTER_PODS, DEFAULT, Device, observe, pod_path};

/// A module whose `_start` returns at once.
const MODULE: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x05\x03\x01\0\x01\
    \x07\x13\x02\x06_start\0\0\x06memory\x02\0\x0a\x04\x01\x02\0\x0b";
const CONFIG: &[u8] = br#"{"architecture":"wasm","os":"wasip1"}"#;
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// The user `u` with the password `p`, in Base64.
const CREDENTIALS: &str = "dTpw";

/// A registry that requires a password. It has the Wasm image `private` and the multi-platform image `linux`.
pub(crate) struct Registry {
    pub(crate) host: String,
}

impl Registry {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let host = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| serve(&stream)));
        Self { host }
    }

    fn pod(&self, device: &Device, name: &str) -> Value {
        let mut pod = device.pod(name, "");
        pod["spec"]["containers"] = json!([{"name": "main", "image": format!("{}/{name}:1", self.host)}]);
        (pod["spec"]["restartPolicy"], pod["spec"]["imagePullSecrets"]) = ("Never".into(), json!([{"name": "login"}]));
        pod
    }
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(bytes))
}

fn descriptor(media_type: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()})
}

fn serve(mut stream: &TcpStream) {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let (status, media_type, body) = if !head.iter().any(|line| line.ends_with(&format!("Basic {CREDENTIALS}"))) {
        ("401 Unauthorized", "text/plain", Vec::new())
    } else if path.contains("/linux/manifests/") {
        let for_linux = |architecture: &str| {
            let mut image = descriptor(MANIFEST, architecture.as_bytes());
            image["platform"] = json!({"os": "linux", "architecture": architecture});
            image
        };
        let index =
            json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [for_linux("amd64"), for_linux("arm64")]});
        ("200 OK", INDEX, index.to_string().into_bytes())
    } else if path.contains("/manifests/") {
        let config = descriptor("application/vnd.wasm.config.v0+json", CONFIG);
        let layers = [descriptor("application/wasm", MODULE)];
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        ("200 OK", MANIFEST, manifest.to_string().into_bytes())
    } else {
        ("200 OK", "application/octet-stream", if path.ends_with(&digest(MODULE)) { MODULE } else { CONFIG }.to_vec())
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nWWW-Authenticate: Basic realm=\"test\"\r\nContent-Type: {media_type}\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    // The client may have closed the connection.
    let _ = stream.write_all(&[head.as_bytes(), &body].concat());
}

pub(crate) fn pull_secret_is_used(plane: &ControlPlane, device: &Device, registry: &Registry) {
    let config = json!({"auths": {&registry.host: {"auth": CREDENTIALS}}}).to_string();
    let secret = json!({
        "metadata": {"name": "login"}, "type": "kubernetes.io/dockerconfigjson",
        "stringData": {".dockerconfigjson": config},
    });
    plane.create(&format!("{DEFAULT}/secrets"), &secret);
    plane.create(CLUSTER_PODS, &registry.pod(device, "private"));
    observe(plane, &pod_path("private"), |pod| pod["status"]["phase"] == "Succeeded");
}

/// The pod must not fail, because its controller would create it again and again.
pub(crate) fn linux_image_stays_pending(plane: &ControlPlane, device: &Device, registry: &Registry) {
    plane.create(CLUSTER_PODS, &registry.pod(device, "linux"));
    let waiting = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    let pod = observe(plane, &pod_path("linux"), |pod| waiting(pod)["reason"] == "ImagePullBackOff");
    assert_eq!(pod["status"]["phase"], "Pending");
    assert!(waiting(&pod)["message"].as_str().is_some_and(|text| text.contains("none of which is wasm")), "{pod}");
}
