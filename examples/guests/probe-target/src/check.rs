//! `probe-target check`, the command for exec probes.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use crate::schedule::port;

/// Queries this pod's server and returns the exit code: 0 if healthy, 1 if unhealthy or unreachable, 2 for invalid
/// arguments.
pub(crate) fn run(args: &[String]) -> u8 {
    match query(args) {
        Ok((text, is_healthy)) => {
            println!("{text}");
            u8::from(!is_healthy)
        }
        Err(message) => {
            eprintln!("check: {message}");
            2
        }
    }
}

fn query(args: &[String]) -> Result<(String, bool), String> {
    let mut endpoint = "healthz";
    let mut port_text = std::env::var("PORT").unwrap_or_else(|_| "8080".to_owned());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "startup" | "healthz" | "readyz" => endpoint = arg,
            "--port" => port_text = args.next().ok_or("--port needs a value")?.clone(),
            other => match other.strip_prefix("--port=") {
                Some(value) => port_text = value.to_owned(),
                None => return Err(format!("{other}: unknown argument; expected startup, healthz, readyz or --port")),
            },
        }
    }
    let port = port(&port_text)?;
    let answer = fetch(port, endpoint).unwrap_or_else(|error| format!("no answer from port {port}: {error}"));
    let line = answer.lines().next().unwrap_or("no answer").to_owned();
    let is_healthy = line.split(' ').nth(1) == Some("200") && line.starts_with("HTTP/");
    Ok((line, is_healthy))
}

fn fetch(port: u16, endpoint: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    write!(stream, "GET /{endpoint} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
