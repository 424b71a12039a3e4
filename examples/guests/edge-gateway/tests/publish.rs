//! Runs `edge-gateway ship` natively against a scripted broker.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A process that is killed when the value is dropped.
struct Ship(Child);

impl Drop for Ship {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reads a packet of less than 128 bytes and returns its body.
fn packet(stream: &mut TcpStream) -> Vec<u8> {
    let mut header = [0; 2];
    stream.read_exact(&mut header).unwrap();
    let mut body = vec![0; header[1].into()];
    stream.read_exact(&mut body).unwrap();
    body
}

/// Accepts a session, and returns it with the payloads of its first `count` messages.
fn accept(listener: &TcpListener, count: usize) -> (TcpStream, Vec<String>) {
    assert!(husk_guest::net::wait_readable(listener, TIMEOUT).unwrap());
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    packet(&mut stream);
    stream.write_all(&[0x20, 2, 0, 0]).unwrap();
    // The topic `t` with its length and the packet identifier precede the payload.
    let payloads = (0..count).map(|_| String::from_utf8(packet(&mut stream).split_off(5)).unwrap()).collect();
    (stream, payloads)
}

#[test]
fn unacknowledged_readings_survive_reconnect_and_kill() {
    let (spool, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for n in 0..3 {
        std::fs::write(spool.path().join(format!("{n}.reading")), format!("{{\"n\":{n}}}\n")).unwrap();
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let start = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_edge-gateway"));
        command.arg("ship").env_clear().env("SPOOL", spool.path()).env("DATA", data.path());
        command.env("MQTT_URL", format!("mqtt://{}", listener.local_addr().unwrap())).env("MQTT_TOPIC", "t");
        Ship(command.spawn().unwrap())
    };
    let expected = [0, 1, 2].map(|n| format!("{{\"seq\":{n},\"n\":{n}}}"));
    let ship = start();
    let (mut first, payloads) = accept(&listener, 3);
    assert_eq!(payloads, expected);
    first.write_all(&[0x40, 2, 0, 1]).unwrap();
    drop(first);
    let (_second, payloads) = accept(&listener, 2);
    assert_eq!(payloads, expected[1..]);
    drop(ship);
    let _ship = start();
    assert_eq!(accept(&listener, 2).1, expected[1..]);
}
