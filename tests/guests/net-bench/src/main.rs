//! Guest for `cargo xtask bench network link jitter`. It uses the sockets of wasi-libc, as most guests do.
//!
//! - `net-bench server ADDRESS` serves the protocol of [`client`] to any number of connections.
//! - `net-bench client ADDRESS` accepts control connections. For each line `TEST SERVER` it runs a test, and responds
//!   with the result or an error. For a line `poll COUNT` it responds with the result of [`poll::lateness`].

mod client;
mod poll;

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use client::{ACKNOWLEDGE, BLOCK_CHUNKS, CHUNK, SEND_BLOCK};

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [mode, address] if mode == "server" => serve(&TcpListener::bind(address)?),
        [mode, address] if mode == "client" => {
            TcpListener::bind(address)?.incoming().try_for_each(|control| run_tests(&control?))
        }
        _ => Err(io::Error::other("usage: net-bench server|client ADDRESS")),
    }
}

/// Runs the tests that arrive on a control connection, until it closes.
fn run_tests(mut control: &TcpStream) -> io::Result<()> {
    for line in BufReader::new(control).lines() {
        let line = line?;
        if let Some(count) = line.strip_prefix("poll ").and_then(|count| count.parse().ok()) {
            control.write_all(format!("{:?}\n", poll::lateness(count)).as_bytes())?;
            continue;
        }

        let (test, server) = line.split_once(' ').unwrap_or_default();
        let result = server.parse().map_err(io::Error::other).and_then(|server| client::run_test(test, server));
        let response = result.map_or_else(|error| format!("{error}\n"), |value| format!("{value}\n"));
        control.write_all(response.as_bytes())?;
    }
    Ok(())
}

fn serve(listener: &TcpListener) -> io::Result<()> {
    let readable = |socket: &dyn AsRawFd| libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    listener.set_nonblocking(true)?;
    let mut buffer = vec![0; CHUNK];
    // `polled[0]` is the listener, and `polled[n + 1]` is `streams[n]`.
    let (mut polled, mut streams) = (vec![readable(listener)], Vec::new());
    loop {
        // SAFETY: the pointer and the length describe one live vector.
        if unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, -1) } < 0 {
            return Err(io::Error::last_os_error());
        }
        for index in (0..streams.len()).rev() {
            if polled[index + 1].revents != 0
                && !respond(&streams[index], &mut buffer).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            {
                polled.swap_remove(index + 1);
                streams.swap_remove(index);
            }
        }
        if polled[0].revents != 0 {
            match listener.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(true)?;
                    polled.push(readable(&stream));
                    streams.push(stream);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Handles requests until the stream ends or fails. The error is `WouldBlock` if the stream is still open.
fn respond(mut stream: &TcpStream, buffer: &mut [u8]) -> io::Result<()> {
    loop {
        let count = stream.read(buffer)?;
        match buffer[..count].last() {
            None => return Ok(()),
            Some(&ACKNOWLEDGE) => stream.write_all(&[ACKNOWLEDGE])?,
            Some(&SEND_BLOCK) => {
                stream.set_nonblocking(false)?;
                (0..BLOCK_CHUNKS).try_for_each(|_| stream.write_all(buffer))?;
                stream.set_nonblocking(true)?;
            }
            Some(_) => {}
        }
    }
}
