//! Clients that treat a `wasi:http` server badly, with the outcomes that they get from `wasmtime serve`.
//!
//! The default tier runs the cases against Husk, and the shard `wasmtime` against `wasmtime serve`.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use husk_test_support::peers::{connect, read_head};
use husk_test_support::wait::{until, until_true};

/// The handlers for WASI 0.2 and 0.3.
pub const GUESTS: [&str; 2] = ["http-probe", "p3-http"];

/// Size of a large body, which exceeds all buffers and the container's memory limit.
const LARGE: usize = 20 << 20;

/// The name of a case, its client, and its outcome.
type Case = (&'static str, fn(&Server<'_>) -> String, &'static str);

const CASES: &[Case] = &[
    ("close during the work", close_during_work, "4"),
    ("reset during the work", reset_during_work, "0"),
    ("close within the body", close_within_body, "incomplete"),
    ("close during a stream", close_during_stream, "ended"),
    ("half-close", half_close, "4, 200 4"),
    ("duplex stream", duplex_stream, "one two"),
    ("slow sender", slow_sender, "200 body"),
    ("slow reader", slow_reader, "200 beside, 1048576 more bytes"),
    ("large body", large_body, "intact"),
    ("pipeline", pipeline, "200 one, 200 two"),
    ("trap", trap, "500, then 200 next"),
    ("trap in the body", trap_in_body, "broken"),
];

/// The cases in which Husk differs on purpose, with their outcomes under `wasmtime serve`.
const DIFFERENCES: &[(&str, &str)] = &[
    // A client such as `nc` still waits for its response.
    ("half-close", "4, broken"),
    // A client must not mistake half of a body for all of it.
    ("trap in the body", "200"),
];

/// The program that serves a guest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// A pod.
    Husk,
    /// `wasmtime serve`.
    Wasmtime,
}

/// A running server.
pub struct Server<'a> {
    /// The program that serves the guest.
    pub runtime: Runtime,
    /// One of [`GUESTS`].
    pub guest: &'a str,
    /// The address on which the server listens.
    pub address: &'a str,
    /// An empty directory, which the guest has at `/data`.
    pub data: &'a Path,
}

impl Server<'_> {
    /// Runs all cases, and panics unless each has the expected outcome.
    pub fn check(&self) {
        let mut wrong = Vec::new();
        for (name, client, common) in CASES {
            let difference = DIFFERENCES.iter().find(|(case, _)| case == name);
            let expected = difference.filter(|_| self.runtime == Runtime::Wasmtime).map_or(*common, |entry| entry.1);

            let outcome = client(self);
            if outcome != expected {
                wrong.push(format!("{name}: got {outcome:?}, expected {expected:?}"));
            }
        }
        assert!(wrong.is_empty(), "{}:\n{}", self.guest, wrong.join("\n"));
    }

    fn send(&self, text: &str) -> TcpStream {
        let mut stream = connect(self.address);
        stream.write_all(text.as_bytes()).expect("sent");
        stream
    }

    fn echo(&self, text: &str) -> String {
        response(&mut self.send(&post("/echo", text)))
    }

    /// Waits until the handler of `/work?NAME` runs.
    fn await_work(&self, name: &str) {
        until_true(name, || self.data.join(format!("{name}.begun")).exists());
    }

    /// Lets the handler of `/work?NAME` continue, and returns its result.
    fn finish_work(&self, name: &str) -> String {
        // During this request, the server notices what has happened to the other connection.
        self.echo("");
        fs::remove_file(self.data.join(format!("{name}.begun"))).expect("the handler has created it");
        self.result(name)
    }

    fn result(&self, name: &str) -> String {
        until(name, || fs::read_to_string(self.data.join(name)).ok().filter(|text| !text.is_empty()))
    }
}

fn close_during_work(server: &Server<'_>) -> String {
    let stream = server.send(&post("/work?close", "body"));
    server.await_work("close");
    drop(stream);
    server.finish_work("close")
}

fn reset_during_work(server: &Server<'_>) -> String {
    // Closing a socket with an unread response resets the connection.
    let stream = server.send(&(post("/echo", "unread") + &post("/work?reset", "")));
    server.await_work("reset");
    stream.peek(&mut [0]).expect("the first response");
    drop(stream);
    server.finish_work("reset")
}

fn close_within_body(server: &Server<'_>) -> String {
    let stream = server.send(post("/work?cut", "body").trim_end_matches("dy"));
    server.await_work("cut");
    drop(stream);
    server.finish_work("cut")
}

fn close_during_stream(server: &Server<'_>) -> String {
    read_head(&mut server.send(&post("/flood?stream", "")));
    server.result("stream")
}

fn half_close(server: &Server<'_>) -> String {
    let mut stream = server.send(&post("/work?half", "body"));
    server.await_work("half");
    stream.shutdown(Shutdown::Write).expect("connected");
    format!("{}, {}", server.finish_work("half"), response(&mut stream))
}

fn duplex_stream(server: &Server<'_>) -> String {
    let mut stream = server.send("POST /echo HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n");
    read_head(&mut stream);

    let echoes = ["one", "two"].map(|word| {
        stream.write_all(format!("3\r\n{word}\r\n").as_bytes()).expect("sent");
        read_chunk(&mut stream).unwrap_or_default()
    });
    echoes.join(" ")
}

fn slow_sender(server: &Server<'_>) -> String {
    let mut stream = connect(server.address);
    for byte in post("/echo", "body").bytes() {
        stream.write_all(&[byte]).expect("sent");
        thread::sleep(Duration::from_millis(10));
    }
    response(&mut stream)
}

fn slow_reader(server: &Server<'_>) -> String {
    let mut stream = server.send(&post("/flood?slow", ""));
    read_head(&mut stream);
    thread::sleep(Duration::from_secs(2));

    let beside = server.echo("beside");
    format!("{beside}, {} more bytes", io::copy(&mut stream.take(1 << 20), &mut io::sink()).unwrap_or(0))
}

fn large_body(server: &Server<'_>) -> String {
    // The period is no divisor of a buffer's size, so misplaced chunks show.
    let body = "0123456".repeat(LARGE / 7);
    let stream = connect(server.address);

    let echoed = thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(post("/echo", &body).as_bytes()));
        response(&mut BufReader::new(&stream))
    });
    if echoed.strip_prefix("200 ") == Some(&body) { "intact".into() } else { format!("{} bytes", echoed.len()) }
}

fn pipeline(server: &Server<'_>) -> String {
    let mut stream = server.send(&(post("/echo", "one") + &post("/echo", "two")));
    format!("{}, {}", response(&mut stream), response(&mut stream))
}

fn trap(server: &Server<'_>) -> String {
    let head = read_head(&mut server.send(&post("/trap", "")));
    format!("{}, then {}", head.split(' ').nth(1).unwrap_or("nothing"), server.echo("next"))
}

fn trap_in_body(server: &Server<'_>) -> String {
    response(&mut server.send(&post("/late-trap", ""))).split(' ').take(1).collect()
}

fn post(path: &str, body: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nHost: web\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Returns the status and the body of a response, or `broken` if the connection ends before the response does.
fn response(stream: &mut impl Read) -> String {
    let head = read_head(stream);
    let body = match head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()) {
        Some(length) => read_text(stream, length),
        None => {
            std::iter::repeat_with(|| read_chunk(stream)).take_while(|chunk| chunk.as_deref() != Some("")).collect()
        }
    };
    head.split(' ').nth(1).zip(body).map_or("broken".into(), |(status, body)| format!("{status} {}", body.trim_end()))
}

fn read_chunk(stream: &mut impl Read) -> Option<String> {
    let line = BufReader::with_capacity(1, &mut *stream).lines().next()?.ok()?;
    let chunk = read_text(stream, usize::from_str_radix(&line, 16).ok()?)?;
    read_text(stream, "\r\n".len()).map(|_| chunk)
}

fn read_text(stream: &mut impl Read, length: usize) -> Option<String> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).ok()?;
    String::from_utf8(bytes).ok()
}
