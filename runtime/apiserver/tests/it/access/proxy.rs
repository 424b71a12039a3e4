//! The `proxy` subresource. The pod's port is a loopback server that each test starts.

use husk_apiserver::PODS;
use husk_test_support::async_wait::{until, within};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{DEFAULT, Secured};
use crate::it::server::shell_pod;

/// The address in the status of the pod `web`.
const POD_IP: &str = "127.40.0.1";

async fn read_head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.expect("a line") > 0 {}
    head
}

/// Responds by the path of the request, and by default with the request itself.
async fn serve(mut stream: BufReader<TcpStream>) -> std::io::Result<()> {
    let head = read_head(&mut stream).await;
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await?;

    let response = match head.split(' ').nth(1) {
        Some("/moved") => "HTTP/1.1 302 Found\r\nlocation: /new\r\ncontent-length: 0\r\n\r\n".into(),
        Some("/escape") => "HTTP/1.1 307 Moved\r\nlocation: /../log\r\ncontent-length: 0\r\n\r\n".into(),
        Some("/cut") => "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n".into(),
        Some("/upgrade") => {
            stream.write_all(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").await?;
            let byte = stream.read_u8().await?;
            return stream.write_u8(byte).await;
        }
        _ => format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{head}{}", String::from_utf8_lossy(&body)),
    };
    stream.write_all(response.as_bytes()).await
}

/// Starts an API server with the running pod `web`, and returns the pod's port.
async fn start() -> (Secured, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(BufReader::new(stream)));
        }
    });

    let secured = Secured::start().await;
    let mut pod = shell_pod("web", "exec sleep 600");
    pod["spec"]["containers"][0]["ports"] = json!([{"name": "http", "containerPort": port}]);
    secured.admin.post(&format!("{DEFAULT}/pods"), &pod).await.ok();
    let is_running =
        async || secured.admin.get(&format!("{DEFAULT}/pods/web")).await.ok()["status"]["phase"] == "Running";
    until("the pod runs", async || is_running().await.then_some(())).await;
    let set_address = |pod: &mut Value| {
        pod["status"]["podIP"] = POD_IP.into();
        true
    };
    secured.server.api.objects().update(&PODS.key("default", "web"), set_address).await.expect("stored");
    (secured, port)
}

#[tokio::test]
async fn request_is_forwarded_without_credentials() {
    let (secured, port) = start().await;
    let headers = [
        ("authorization", "Bearer secret"),
        ("impersonate-user", "secret"),
        ("impersonate-group", "system:masters"),
        ("sec-websocket-protocol", "chat, base64url.bearer.authorization.k8s.io.secret"),
        ("x-custom", "kept"),
    ];
    let path = format!("{DEFAULT}/pods/web:{port}/proxy/a%2Fb//c?d=e");
    let reply = secured.admin.send("PUT", &path, &headers, "payload").await;
    let seen = String::from_utf8_lossy(&reply.bytes);
    assert!(seen.starts_with("PUT /a%2Fb//c?d=e HTTP/1.1\r\n") && seen.ends_with("\r\n\r\npayload"), "{seen}");
    assert!(
        seen.contains("x-custom: kept") && seen.contains("protocol: chat\r\n") && !seen.contains("secret"),
        "{seen}"
    );
    assert!(reply.headers["content-security-policy"].as_bytes().starts_with(b"sandbox"));

    for id in ["web", "web:http", "http:web:"] {
        let prefix = format!("{DEFAULT}/pods/{id}/proxy");
        assert_eq!(secured.admin.get(&prefix).await.headers["location"], format!("{prefix}/"));
        assert_eq!(secured.admin.get(&format!("{prefix}/moved")).await.headers["location"], format!("{prefix}/new"));
    }
    assert_eq!(secured.admin.get(&format!("{DEFAULT}/pods/web/proxy/escape")).await.code, 502);
    for (id, code) in [("other", 404), ("web:0", 400), ("web:65536", 400), ("ftp:web:1", 400)] {
        assert_eq!(secured.admin.get(&format!("{DEFAULT}/pods/{id}/proxy/")).await.code, code, "{id}");
    }
    secured.shut_down().await;
}

#[tokio::test]
async fn each_method_needs_its_verb() {
    let (secured, _) = start().await;
    secured.bind("viewer", "view").await;
    secured.grant("reader", json!([{"apiGroups": [""], "resources": ["pods/proxy"], "verbs": ["get"]}])).await;

    let path = format!("{DEFAULT}/pods/web/proxy/x");
    for (user, method, code) in
        [("viewer", "GET", 403), ("reader", "GET", 200), ("reader", "HEAD", 200), ("reader", "POST", 403)]
    {
        assert_eq!(secured.send_as(user, method, &path, &Value::Null).await.code, code, "{user} {method}");
    }
    secured.shut_down().await;
}

#[tokio::test]
async fn service_leads_only_to_pods() {
    let (secured, port) = start().await;
    for (name, address) in [("pod", POD_IP), ("elsewhere", "192.0.2.1")] {
        let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"name": "http", "port": 80}]}});
        secured.admin.post(&format!("{DEFAULT}/services"), &service).await.ok();
        let slice = json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4",
            "endpoints": [{"addresses": [address]}], "ports": [{"name": "http", "port": port}],
        });
        secured.admin.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.ok();
    }

    for (id, code) in [("pod:80", 200), ("pod:http", 200), ("pod:81", 503), ("pod", 503), ("elsewhere:80", 503)] {
        assert_eq!(secured.admin.get(&format!("{DEFAULT}/services/{id}/proxy/")).await.code, code, "{id}");
    }
    secured.shut_down().await;
}

#[tokio::test]
async fn upgrade_and_broken_body_are_passed_on() {
    let (secured, _) = start().await;
    let open = async |path: &str, headers: &str| {
        let mut stream = BufReader::new(TcpStream::connect(secured.server.address).await.expect("a connection"));
        let request = format!("GET {DEFAULT}/pods/web/proxy/{path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        stream
    };

    let mut upgraded = open("upgrade", "connection: upgrade\r\nupgrade: echo\r\n").await;
    assert!(within("the head", read_head(&mut upgraded)).await.starts_with("HTTP/1.1 101"));
    upgraded.write_u8(7).await.expect("sent");
    assert_eq!(within("the echo", upgraded.read_u8()).await.expect("a byte"), 7);

    let mut text = String::new();
    within("the end", open("cut", "").await.read_to_string(&mut text)).await.expect("text");
    assert!(!text.ends_with("0\r\n\r\n"), "{text}");
    secured.shut_down().await;
}
