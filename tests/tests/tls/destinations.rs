//! The connections to which a declaration applies.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use husk_test_support::peers::{self, STUCK, read_head, reflect};
use husk_test_support::site::policy;
use husk_test_support::tls::{
    DECLARATION, HELLO, IDLE, SECRET, SERVER, echo, serve, set_address, start, start_client, tls_pod,
};

#[test]
fn plain_server_gets_no_plain_text() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    let (sender, received) = mpsc::channel();
    peers::serve("192.0.2.8:8883", move |mut stream| {
        let mut data = Vec::new();
        let _ = stream.write_all(b"220 ready\r\n").and_then(|()| stream.read_to_end(&mut data));
        let _ = sender.send(data);
    });

    start_client(&mut site, DECLARATION);
    assert_eq!(site.sh("client", "echo hello | nc 192.0.2.7 8883").as_deref(), Ok("hello"));
    set_address(&site, "broker", "192.0.2.8");
    site.until_output("client", &format!("{HELLO} || echo failed"), "failed");

    let scripts = [
        "echo hello | nc 192.0.2.8 8883",
        "echo hello | nc ::ffff:192.0.2.8 8883",
        "curl http://broker:8883/hello",
        "curl http://192.0.2.8:8883/hello",
    ];
    for script in scripts {
        assert!(site.sh("client", script).is_err(), "{script}");
    }
    for _ in 0..=scripts.len() {
        let data = received.recv_timeout(STUCK).expect("a connection");
        assert!(data.starts_with(b"\x16\x03") && !String::from_utf8_lossy(&data).contains("hello"), "{data:?}");
    }
    site.event("client", "TLSFailed", "check that the port serves TLS");
}

#[test]
fn other_ports_of_the_host_must_be_listed() {
    let Some((mut site, _)) = start() else { return };
    ["192.0.2.7:1883", "192.0.2.7:502", "192.0.2.8:1883"].into_iter().for_each(peers::echo);
    start_client(&mut site, "[{host: Broker., port: 8883, volume: tls, plainPorts: [502]}]");

    assert!(site.sh("client", "curl http://broker:1883/").is_err());
    site.event("client", "TLSFailed", "plain connection to port 1883 of broker denied");
    for (server, is_allowed) in [("broker 1883", false), ("broker 502", true), ("192.0.2.8 1883", true)] {
        assert_eq!(site.sh("client", &format!("echo hello | nc {server}")).is_ok(), is_allowed, "{server}");
    }
}

#[test]
fn hosts_that_share_a_port_are_verified_by_their_own_names() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    serve(&pki, "192.0.2.8:8883", echo);
    set_address(&site, "other", "192.0.2.8");
    start_client(&mut site, "- {host: other, port: 8883, volume: tls}\n- {host: broker, port: 8883, volume: tls}");
    assert_eq!(site.sh("client", "echo $HUSK_TLS").as_deref(), Ok("other:8883,broker:8883"));

    assert!(site.sh("client", "nc -z 192.0.2.7 8883").is_err());
    site.event("client", "TLSFailed", "declares several hosts with this port");

    assert_eq!(site.sh("client", HELLO).as_deref(), Ok("hello"));
    assert!(site.sh("client", "nc -z other 8883").is_err());
    site.event("client", "TLSFailed", "not valid for name \"other\"");
}

#[test]
fn invalid_declaration_prevents_the_start() {
    let Some((mut site, _)) = start() else { return };
    let many = "- {host: a, port: 1, ca: node}\n".repeat(33);

    for (name, declaration, message) in [
        ("a", "", "it has 0 destinations"),
        ("b", &many, "it has 33 destinations"),
        ("c", "broker:8883", "write a list such as"),
        ("d", "[{host: a, port: 1, secret: tls}]", "unknown field `secret`"),
        ("e", "[{host: 'a:1', port: 1, volume: tls}]", "is not a valid host"),
        ("f", "[{host: a, port: 1, volume: other}]", "the pod has no volume \"other\""),
        ("g", "[{host: a, port: 1}]", "a has no volume"),
        ("h", "[{host: a, port: 1, ca: node}, {host: A, port: 1, ca: node}]", "a:1 is listed twice"),
        ("i", "[{host: a, port: 1, ca: node, plainPorts: [1]}]", "remove it from plainPorts"),
        ("j", "[{host: a, port: 1, ca: node, alpn: ['']}]", "alpn of a is invalid"),
    ] {
        site.apply(&tls_pod(name, declaration, SECRET, IDLE));
        site.event(name, "Failed", message);
    }
}

#[test]
fn network_policy_applies() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    site.apply(&policy("closed", "podSelector: {}, policyTypes: [Egress]"));
    start_client(&mut site, DECLARATION);

    assert!(site.sh("client", HELLO).is_err());
    site.event("client", "ConnectionDenied", SERVER);
}

#[test]
fn abandoned_handshake_is_reported() {
    let Some((mut site, _)) = start() else { return };
    let _silent = TcpListener::bind(SERVER).expect("bound");
    start_client(&mut site, DECLARATION);

    site.until("the event", |world| {
        let probe = world.husk(&["exec", "client", "--", "nc", "-z", "-w", "2", "broker", "8883"]).output();
        assert!(!probe.expect("husk starts").status.success());
        world.get("/api/v1/namespaces/default/events").filter(|events| events.body.contains("handshake timed out"))
    });
}

#[test]
fn http_uses_the_client_certificate_and_a_tunnel() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, reflect);
    let (sender, heads) = mpsc::channel();
    peers::serve("192.0.2.9:3128", move |mut client| {
        let _ = sender.send(read_head(&mut client));
        let server = TcpStream::connect(SERVER).expect("connected");
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("sent");
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &client, &mut &server));
            let _ = io::copy(&mut &server, &mut &client);
        });
    });

    start_client(&mut site, DECLARATION);
    let proxies = ["HTTP", "HTTPS"].map(|scheme| format!("{{name: {scheme}_PROXY, value: 'http://192.0.2.9:3128'}}"));
    site.run("proxied", &tls_pod("proxied", DECLARATION, SECRET, &format!("{IDLE}, env: [{}]", proxies.join(", "))));
    for scheme in ["http", "https"] {
        for pod in ["client", "proxied"] {
            let head = site.sh(pod, &format!("curl -sS {scheme}://broker:8883/path")).expect(pod);
            assert!(head.starts_with("GET /path HTTP/1.1"), "{head}");
        }
        assert!(heads.recv_timeout(STUCK).expect("a request").starts_with("CONNECT broker:8883 "));
    }
}
