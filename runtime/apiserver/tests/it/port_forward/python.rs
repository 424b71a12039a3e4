//! Port forwarding with the Kubernetes client for Python.

use husk_prerequisites::python_client;
use husk_test_support::async_wait::within;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::{echo_server, listen, pattern, refusing_port, server_with_pod};

const SIZE: usize = 4 << 20;

const SCRIPT: &str = r#"
import sys

from kubernetes import client, stream

echo, bulk, refused, size = map(int, sys.argv[2:])
api = client.CoreV1Api(client.ApiClient(client.Configuration(host=sys.argv[1])))


def forward(*ports):
    ports = ",".join(map(str, ports))
    return stream.portforward(api.connect_get_namespaced_pod_portforward, "web", "default", ports=ports)


session = forward(refused, echo)
assert session.socket(refused).recv(1) == b""
print(session.error(refused))
session.socket(echo).sendall(b"x")
assert session.socket(echo).recv(1) == b"x"
session.close()

session = forward(bulk)
data = (bytes(range(251)) * (size // 251 + 1))[:size]
session.socket(bulk).sendall(data)
assert session.socket(bulk).makefile("rb").read() == data
assert session.error(bulk) is None
"#;

#[tokio::test]
async fn python_client_forwards() {
    let Some(python) = python_client::interpreter() else { return };
    let (server, echo, (_reserved, refused)) = (server_with_pod().await, echo_server().await, refusing_port());
    let (listener, bulk) = listen().await;
    // The client blocks if it sends and receives a lot at the same time, so this server reads before it writes.
    let bulk_server = tokio::spawn(async move {
        let (mut socket, mut data) = (listener.accept().await.expect("a connection").0, vec![0; SIZE]);
        socket.read_exact(&mut data).await.expect("the upload");
        socket.write_all(&data).await.expect("the download");
        data
    });
    let mut command = Command::new(python);
    // An empty environment has no proxy settings.
    command.env_clear().args(["-c", SCRIPT, &format!("http://{}", server.address)]).kill_on_drop(true);
    command.args([echo.into(), bulk.into(), refused.into(), SIZE].map(|number: usize| number.to_string()));
    let output = within("the script ends", command.output()).await.expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let error = String::from_utf8_lossy(&output.stdout);
    assert!(error.starts_with(&format!("error forwarding port {refused} to pod web_default, uid ")), "{error}");
    assert!(bulk_server.await.expect("no panic") == pattern(SIZE, 0));
}
