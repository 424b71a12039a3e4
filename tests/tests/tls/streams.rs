//! The data and the end of a connection.

use std::fs;
use std::io::{Read as _, Write as _};
use std::sync::mpsc;
use std::time::Duration;

use husk_prerequisites::built;
use husk_test_support::peers::STUCK;
use husk_test_support::tls::{
    DECLARATION, HELLO, IDLE, SECRET, SERVER, echo, serve, serve_version, start, start_client, tls_pod,
};
use tokio_rustls::rustls::version::{TLS12, TLS13};

#[test]
fn large_transfer_is_intact() {
    let Some((mut site, pki)) = start() else { return };
    start_client(&mut site, DECLARATION);
    let expected = (1..=200_000).map(|number| number.to_string()).collect::<Vec<_>>().join("\n");

    for (address, version) in [("192.0.2.12", &TLS12), ("192.0.2.13", &TLS13)] {
        serve_version(&pki, &format!("{address}:8883"), version, |mut stream| {
            // The pause lets the kernel's buffers fill.
            stream.conn.complete_io(&mut stream.sock).expect("a handshake");
            std::thread::sleep(Duration::from_millis(500));
            echo(stream);
        });
        assert!(site.sh("client", &format!("seq 200000 | nc {address} 8883")).expect(address) == expected);
    }
}

#[test]
fn data_arrives_after_the_guest_has_exited() {
    let Some((mut site, pki)) = start() else { return };
    let (sender, streams) = mpsc::channel();
    serve(&pki, SERVER, move |mut stream| {
        stream.conn.complete_io(&mut stream.sock).expect("a handshake");
        let _ = sender.send(stream);
    });
    start_client(&mut site, DECLARATION);
    site.sh("client", "seq 5000 | nc -q 0 broker 8883").expect("sent");

    let mut text = String::new();
    streams.recv_timeout(STUCK).expect("a connection").read_to_string(&mut text).expect("a clean end");
    assert_eq!(text.lines().count(), 5000);
}

#[test]
fn truncated_input_is_an_error() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, |mut stream| drop(stream.write_all(b"partial").and_then(|()| stream.flush())));
    start_client(&mut site, DECLARATION);

    site.fails("client", "nc -d broker 8883", "partial");
}

#[test]
fn sockets_of_wasi_0_3_use_tls() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);

    let container = format!("image: {}, args: ['net tcp {SERVER} hello']", built::guest("p3-tool.wasm").display());
    site.apply(&tls_pod("valid", DECLARATION, SECRET, &container));
    site.until_logged("valid", "hello");

    site.apply(&tls_pod("wrong", "[{host: other, port: 8883, volume: tls}]", SECRET, &container));
    site.until_logged("wrong", "ConnectionAborted");
}

#[test]
fn connections_count_towards_the_memory_limit() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    let directory = site.path("pki");
    let write_files = |size: usize| {
        for (name, text) in pki.files().as_object().expect("a map") {
            // Only the PEM blocks of a file are kept in memory.
            let text = text.as_str().expect("text");
            fs::write(directory.join(name), text.repeat((size / text.len()).max(1))).expect("written");
        }
    };

    write_files(1_000_000);
    let source = format!("hostPath: {{path: {}}}", directory.display());
    site.run(
        "client",
        &tls_pod("client", DECLARATION, &source, &format!("{IDLE}, resources: {{limits: {{memory: 6Mi}}}}")),
    );
    assert!(site.sh("client", HELLO).is_err());
    site.event("client", "TLSFailed", "the memory limit is reached");

    // Together, these connections would exceed the limit.
    write_files(0);
    let output = site.sh("client", &format!("for n in $(seq 50); do {HELLO}; done")).expect("connected");
    assert_eq!(output, ["hello"; 50].join("\n"));
}
