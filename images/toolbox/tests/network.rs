//! Tests of `curl`, `nc` and `nslookup` against servers on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};

use crate::common::{check, toolbox};

/// Starts a TCP server that calls `serve` for each connection, and returns its port.
fn server(serve: fn(TcpStream)) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten().take(200) {
            std::thread::spawn(move || serve(stream));
        }
    });
    port
}

/// Serves one request. The default response is the method, the path, the authorization, the content type and the body.
fn http(mut stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or("-");
    let mut body = String::new();
    reader.take(header("Content-Length: ").parse().unwrap_or(0)).read_to_string(&mut body).unwrap();
    let [method, path, _] = head[0].split(' ').collect::<Vec<_>>()[..] else { panic!("{head:?}") };
    let port = stream.local_addr().unwrap().port();
    let response = match path {
        "/404" | "/503" => format!("HTTP/1.1 {} No\r\nContent-Length: 2\r\n\r\nno", &path[1..]),
        "/302" | "/307" => format!("HTTP/1.1 {} Moved\r\nLocation: /new\r\n\r\n", &path[1..]),
        "/away" => format!("HTTP/1.1 302 Found\r\nLocation: http://localhost:{port}/new\r\n\r\n"),
        "/loop" => "HTTP/1.1 302 Found\r\nLocation: loop\r\n\r\n".to_owned(),
        "/short" => "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab".to_owned(),
        "/empty" => String::new(),
        "/hang" => return drop(stream.read(&mut [0])),
        _ => format!(
            "HTTP/1.1 200 OK\r\n\r\n{method} {path} {} {} {body}",
            header("Authorization: "),
            header("Content-Type: ")
        ),
    };
    let _ = stream.write_all(response.as_bytes());
}

/// Runs the cases with `$P` set to a port and `$U` to its URL. Nothing listens on that port of 127.0.0.2.
fn check_with(port: u16, cases: &[(&str, &str, i32)]) {
    for (script, stdout, code) in cases {
        check(&[(&format!("P={port}; U=http://127.0.0.1:$P; {script}"), stdout, *code)]);
    }
}

#[test]
fn curl_sends_requests() {
    check_with(
        server(http),
        &[
            ("curl -sSu me:pw $U/a", "GET /a Basic bWU6cHc= - ", 0),
            ("echo 1 > f; curl -d @f --data-raw @f $U", "POST / - application/x-www-form-urlencoded 1&@f", 0),
            ("echo {} | curl -XPATCH --json @- $U", "PATCH / - application/json {}\n", 0),
            ("echo x > f; curl -T f -H 'Content-Type: a/b' $U/d/", "PUT /d/f - a/b x\n", 0),
            ("curl -O $U/name; cat name; curl -I $U", "GET /name - - HTTP/1.1 200 OK\r\n\r\n", 0),
            ("curl -o /dev/null -w '%{http_code}\\n' $U/404", "404\n", 0),
            ("curl -L --json 1 $U/302; curl -L --json 1 $U/307", "GET /new - - POST /new - application/json 1", 0),
            ("curl -Lu a:b $U/302; curl -Lu a:b $U/away", "GET /new Basic YTpi - GET /new - - ", 0),
            ("curl --retry 2 --retry-delay 0.01 $U/503; curl --retry 2 $U/404", "nononono", 0),
        ],
    );
}

#[test]
fn curl_reports_failures_with_its_exit_codes() {
    check_with(
        server(http),
        &[
            ("curl -fsS $U/404 2>&1", "curl: (22) The requested URL returned error: 404\n", 22),
            ("curl -s -w %{http_code} 127.0.0.2:$P 2>&1", "000", 7),
            ("curl -k $U 2>&1 | grep -c husk.network.caFiles; curl --nope $U", "1\n", 2),
            ("curl ftp://127.0.0.1/", "", 1),
            ("curl http://[::1", "", 3),
            ("curl -H \"$(printf 'A: b\\rC: d')\" $U", "", 3),
            ("curl name.invalid", "", 6),
            ("curl $U/short", "ab", 18),
            ("curl -o no/file $U", "", 23),
            ("curl -T missing $U", "", 26),
            ("curl -m 0.1 $U/hang", "", 28),
            ("curl -L $U/loop", "", 47),
            ("curl $U/empty", "", 52),
        ],
    );
}

#[test]
fn nc_connects_and_scans() {
    let echo = server(|stream| drop(std::io::copy(&mut &stream, &mut &stream)));
    check_with(
        echo,
        &[
            ("echo hi | nc localhost $P; nc -w 60 127.0.0.1 $P < /dev/null", "hi\n", 0),
            // More data than the socket buffers hold, so a half-duplex relay would deadlock.
            ("seq 200000 > f; cat f f f f f f f f f f | nc -N 127.0.0.1 $P | wc -l", "2000000\n", 0),
            ("nc -zv 127.0.0.1 $P 2>&1 | grep -c ') open$'; nc -z 127.0.0.2 $P 2>&1", "1\n", 1),
            ("nc 127.0.0.2 $P 2>&1 | grep -c refused; nc -6 127.0.0.1 $P", "1\n", 1),
            ("nc -d -w 0.1 127.0.0.1 $P", "", 0),
            ("nc -l -w 0.1 127.0.0.1 0 2>&1", "nc: timeout\n", 1),
        ],
    );
}

#[test]
fn nc_listens_and_logs_peer() {
    for flags in ["-lv", "-luvq0"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_toolbox"));
        command.args(["sh", "-c", &format!("echo pong | nc {flags} -w 60 -s 127.0.0.1")]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        let address = log.next().unwrap().split(' ').nth(2).unwrap().to_owned();
        let mut reply = [0; 5];
        let client = if flags.contains('u') {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
            socket.send_to(b"ping", address).unwrap();
            socket.recv(&mut reply).unwrap();
            socket.local_addr().unwrap()
        } else {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(b"ping").unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            stream.read_exact(&mut reply).unwrap();
            stream.local_addr().unwrap()
        };
        assert!(log.next().unwrap().contains(&format!("from {client}")));
        let output = child.wait_with_output().unwrap();
        assert_eq!((&reply, &output.stdout[..], output.status.code()), (b"pong\n", &b"ping"[..], Some(0)));
    }
}

#[test]
fn nslookup_filters_types_and_reports_nxdomain() {
    check(&[("nslookup ::1; nslookup -type=A ::1", "Name:      ::1\nAddress 1: ::1\n", 1)]);
    let run = toolbox(&std::env::temp_dir(), &["nslookup", "a.invalid"], "");
    let message = "nslookup: can't resolve 'a.invalid': Name does not resolve (NXDOMAIN)\n";
    assert_eq!((run.stderr.as_str(), run.code), (message, Some(1)));
}

#[test]
fn curl_binds_to_an_interface() {
    fn print_peer(mut stream: TcpStream) {
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        let peer = stream.peer_addr().unwrap().ip();
        let _ = write!(stream, "HTTP/1.1 200 OK\r\n\r\n{peer}");
    }

    check_with(
        server(print_peer),
        &[
            ("curl -q -s --interface 127.0.0.9 $U", "127.0.0.9", 0),
            ("curl -s --interface lo $U", "127.0.0.1", 0),
            ("curl -s --interface none.invalid $U", "", 45),
        ],
    );
}

#[test]
fn nc_refuses_telnet_options() {
    /// Requests one option and offers another, and then returns the replies as text.
    fn negotiate(mut stream: TcpStream) {
        let mut replies = [0; 6];
        stream.write_all(&[255, 253, 1, 255, 251, 3]).unwrap();
        stream.read_exact(&mut replies).unwrap();
        let _ = write!(stream, "{replies:?}");
    }

    check_with(server(negotiate), &[("nc -td 127.0.0.1 $P | tail -c +7", "[255, 252, 1, 255, 254, 3]", 0)]);
}
