//! Redirects, credentials, proxies and connections of the HTTP client.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use husk_images::{HttpFile, Poster, open_update};
use husk_util::{OwnProxy, Uplink};
use tokio_rustls::rustls::{ServerConnection, StreamOwned};

use crate::interop::server::{Response, Server};
use crate::interop::tls::Identity;

const LOGIN: &str = "me:p@ss";
/// The header for [`LOGIN`].
const BASIC: &str = "Basic bWU6cEBzcw==";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndata";

fn redirect(location: &str) -> Response {
    Response::new(302, "").header("Location", location)
}

fn through(proxy: &str, no_proxy: &str) -> Uplink {
    let proxy = OwnProxy { http: proxy.into(), https: proxy.into(), no_proxy: no_proxy.into() };
    Uplink { proxy: Some(proxy), ..Uplink::default() }
}

fn download(url: &str, uplink: &Uplink) -> io::Result<String> {
    io::read_to_string(open_update(url, 0, uplink)?)
}

/// Starts a server that accepts one connection and refuses any other. Returns its address.
fn serve_once<T: Send + 'static>(serve: impl FnOnce(TcpStream) -> T + Send + 'static) -> (String, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let host = listener.local_addr().expect("bound").to_string();

    let server = thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a connection");
        drop(listener);
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
        serve(stream)
    });
    (host, server)
}

/// Responds to a request without a body, and returns it.
fn respond(stream: &mut (impl Read + Write), response: &str) -> String {
    let lines = BufReader::new(&mut *stream).lines().map_while(Result::ok);
    let request = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");

    stream.write_all(response.as_bytes()).and_then(|()| stream.flush()).expect("written");
    request
}

#[test]
fn password_of_a_url_stays_with_its_origin() {
    let mirror = Server::start(|_| Response::new(200, "0123"));
    let target = format!("http://{}/file#part", mirror.host);
    let origin = Server::start(move |request| redirect(if request.has("/moved") { &target } else { "moved" }));

    let file = HttpFile::open(&format!("http://{LOGIN}@{}/file?secret", origin.host), 2, None);
    assert_eq!(file.and_then(io::read_to_string).expect("the file"), "23");

    for line in ["GET /file?secret", "GET /moved"] {
        assert_eq!(origin.requests(line)[0].header("authorization"), Some(BASIC));
    }
    let request = &mirror.requests("")[0];
    assert_eq!(request.line(), "GET /file");
    assert_eq!(
        ["host", "range", "authorization", "referer"].map(|name| request.header(name)),
        [Some(&*mirror.host), Some("bytes=2-"), None, None]
    );
}

#[test]
fn unusable_redirect_is_a_permanent_error() {
    for (location, message) in [("/again", "too many redirects"), ("ftp://127.0.0.1/", "scheme is not allowed")] {
        let server = Server::start(move |_| redirect(location));

        let error = HttpFile::open(&format!("http://{}", server.host), 0, None).expect_err(location);
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(message), "{error}");
    }
}

#[test]
fn proxy_forwards_unless_the_host_is_exempt() {
    let proxy = Server::start(|_| Response::new(200, "proxied"));
    let server = Server::start(|_| Response::new(200, "direct"));
    let url = format!("http://{}/file", server.host);

    for (no_proxy, expected) in [
        ("", "proxied"),
        ("127.0.0.1:1", "proxied"),
        ("127.0.0.0/8", "direct"),
        (&server.host, "direct"),
        ("*", "direct"),
    ] {
        let uplink = through(&format!("http://{LOGIN}@{}", proxy.host), no_proxy);
        assert_eq!(download(&url, &uplink).expect("the file"), expected);
    }
    assert_eq!(proxy.requests(&url)[0].header("proxy-authorization"), Some(BASIC));
    assert_eq!(server.requests("GET /file")[0].header("proxy-authorization"), None);
}

#[test]
fn tunnel_hides_the_password_of_the_proxy() {
    let identity = Identity::ca("plant");
    let roots = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&roots, identity.pem()).expect("written");

    // The proxy uses TLS itself, and also plays the server.
    let (host, proxy) = serve_once(move |stream| {
        let session = || ServerConnection::new(identity.server_config()).expect("a session");
        let mut outer = StreamOwned::new(session(), stream);
        let connect = respond(&mut outer, "HTTP/1.1 200 OK\r\n\r\n");
        (connect, respond(&mut StreamOwned::new(session(), outer), OK))
    });
    let uplink = through(&format!("https://{LOGIN}@{host}"), "").trusting(Some(roots.path()));
    assert_eq!(download(&format!("https://{host}/file"), &uplink).expect("the file"), "data");

    let (connect, get) = proxy.join().expect("two requests");
    assert!(connect.starts_with(&format!("CONNECT {host} ")) && connect.contains(BASIC), "{connect}");
    assert!(get.starts_with("GET /file ") && !get.contains(BASIC), "{get}");
}

#[test]
fn refused_tunnel_is_reported_with_its_status() {
    let (host, _) = serve_once(|mut stream| respond(&mut stream, "HTTP/1.1 407 Denied\r\n\r\n"));

    let uplink = through(&format!("http://{LOGIN}@{host}"), "");
    let error = download(&format!("https://{host}/file"), &uplink).expect_err("no tunnel").to_string();
    assert!(error.contains("407 Denied") && !error.contains("me:"), "{error}");
    assert!(error.contains(&format!("through proxy http://{host};")), "{error}");
}

#[test]
fn connection_is_reused_after_an_unread_body() {
    let sized = "HTTP/1.1 302 Found\r\nLocation: /a\r\nContent-Length: 5\r\n\r\nmoved";
    let chunked = "HTTP/1.1 302 Found\r\nLocation: /b\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nmoved\r\n0\r\n\r\n";
    let (host, _) = serve_once(move |mut stream| [sized, chunked, OK].map(|response| respond(&mut stream, response)));

    assert_eq!(download(&format!("http://{host}"), &Uplink::default()).expect("one connection suffices"), "data");
}

#[tokio::test]
async fn connection_is_kept_until_it_is_idle() {
    let (host, server) = serve_once(|mut stream| {
        respond(&mut stream, OK);
        respond(&mut stream, OK);
        stream.read(&mut [0]).ok()
    });
    let poster = Poster::new(&format!("http://{host}"), std::iter::empty(), &Uplink::default()).expect("a client");
    for _ in 0..2 {
        assert_eq!(poster.post("logs", b"").await.map(|reply| reply.status), Ok(200));
    }

    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(server.join().expect("a read"), Some(0));
}

#[test]
fn error_of_a_forwarding_proxy_names_it() {
    let proxy = Server::start(|_| Response::new(503, ""));
    let server = Server::start(|_| Response::new(503, ""));

    let uplink = through(&format!("http://{LOGIN}@{}", proxy.host), "");
    let error = download(&format!("http://{}/file", server.host), &uplink).expect_err("no file").to_string();
    assert!(error.contains(&format!("through proxy http://{};", proxy.host)) && !error.contains("p@ss"), "{error}");
}
