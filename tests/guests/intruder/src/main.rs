//! Guest for the hostile-guest tests. It attempts socket and directory operations that should be denied or limited, and
//! exits with the resulting error number.

#![forbid(unsafe_code)]

mod network;

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use self::network::{
    echo_datagrams, fill_and_close, hoard_headers, hoard_lookups, hoard_requests, request, use_socket_options,
};

/// A count that exceeds every per-guest limit.
const TOO_MANY: usize = 100_000;
/// Exit code for an outgoing connection that the other side closed.
const HUNG_UP: u8 = 99;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let code = match attempt(&words) {
        Ok(()) => 0,
        Err(error) => {
            println!("{error}");
            error.raw_os_error().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
        }
    };
    husk_guest::exit(code)
}

fn attempt(words: &[&str]) -> io::Result<()> {
    match words {
        ["connect", address] => TcpStream::connect(address).map(drop),
        ["send", address] => {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.send_to(b"hello", address).map(drop)
        }
        ["bind", address] => TcpListener::bind(address).map(drop),
        ["lookup", name] => name.to_socket_addrs().map(drop),
        ["lookups", names @ ..] => {
            for name in names {
                match (*name, 80).to_socket_addrs() {
                    Ok(addresses) => println!("{:?}", Vec::from_iter(addresses)),
                    Err(error) => println!("{error}"),
                }
            }
            Ok(())
        }
        ["hoard-listeners"] => {
            let hoard: io::Result<Vec<_>> = (0..TOO_MANY).map(|_| TcpListener::bind("0.0.0.0:0")).collect();
            hoard.map(drop)
        }
        ["hoard-sockets"] => (0..TOO_MANY).try_for_each(|_| UdpSocket::bind("0.0.0.0:0").map(std::mem::forget)),
        ["udp-sockets", count] => {
            let count = count.parse().map_err(io::Error::other)?;
            (0..count).try_for_each(|_: u32| UdpSocket::bind("0.0.0.0:0").map(std::mem::forget))
        }
        ["hold", address] => {
            let held: Vec<_> = (0..300).flat_map(|_| std::net::TcpStream::connect(address)).collect();
            println!("holding {}", held.len());
            std::thread::sleep(std::time::Duration::from_secs(100_000));
            Ok(())
        }
        ["unasked"] => wasip2::cli::stdout::get_stdout().write(b"without check-write").map_err(io::Error::other),
        ["too-much"] => oversized_write(),
        ["hoard-calls"] => hoard_connections(),
        ["deaf"] => fill_unread_connections(20),
        ["hoard-buffers"] => fill_unread_connections(500),
        ["hoard-listings"] => listings(std::mem::forget),
        ["list"] => listings(drop),
        ["options", address] => use_socket_options(address),
        ["echo-datagrams", address] => echo_datagrams(address),
        ["poll-datagrams"] => poll_datagrams(),
        ["fill-and-close", address] => fill_and_close(address),
        ["hoard-lookups"] => hoard_lookups(),
        ["hoard-requests"] => hoard_requests(),
        ["hoard-headers"] => hoard_headers(),
        ["request", authority] => request(authority).map(drop),
        ["flood"] => flood(),
        ["churn"] => churn(),
        ["names"] => {
            println!("asking");
            loop {
                let _ = "example.com:80".to_socket_addrs();
            }
        }
        _ => Err(io::Error::other("it knows no such attack")),
    }
}

/// Opens as many connections as possible to a listener that never accepts.
fn hoard_connections() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:0")?;
    println!("calling");
    let hoard: io::Result<Vec<_>> = (0..TOO_MANY).map(|_| TcpStream::connect(listener.local_addr()?)).collect();
    hoard.map(drop)
}

/// Writes to peers that never read, until the buffers are full.
fn fill_unread_connections(connections: usize) -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:0")?;
    listener.set_nonblocking(true)?;
    let mut pairs = Vec::new();
    for _ in 0..connections {
        let mut caller = TcpStream::connect(listener.local_addr()?)?;
        caller.set_nonblocking(true)?;
        let callee = loop {
            match (listener.accept(), caller.read(&mut [0])) {
                (Ok((callee, _)), _) => break callee,
                (_, Ok(0)) => husk_guest::exit(HUNG_UP),
                _ => std::thread::sleep(Duration::from_millis(1)),
            }
        };
        let taken: usize = std::iter::from_fn(|| caller.write(&[7; 65536]).ok()).sum();
        if taken > 256 << 10 {
            return Err(io::Error::other(format!("one connection holds {taken} bytes")));
        }
        pairs.push((caller, callee));
    }
    println!("full");
    loop {
        std::thread::sleep(Duration::from_secs(3600));
    }
}

/// Writes more to a file stream than the stream permits.
fn oversized_write() -> io::Result<()> {
    use wasip2::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
    let folders = wasip2::filesystem::preopens::get_directories();
    let (root, _) = folders.iter().find(|(_, path)| path == "/").ok_or(io::ErrorKind::NotFound)?;
    let file =
        root.open_at(PathFlags::empty(), "big", OpenFlags::CREATE, DescriptorFlags::WRITE).map_err(io::Error::other)?;
    let stream = file.write_via_stream(0).map_err(io::Error::other)?;
    stream.write(&vec![7; 1 << 20]).map_err(io::Error::other)
}

/// Repeatedly starts to list a large directory.
fn listings(then: fn(std::fs::ReadDir)) -> io::Result<()> {
    for number in 0..1000 {
        std::fs::File::create(format!("/tmp/{number:0200}"))?;
    }
    (0..200).try_for_each(|_| {
        let mut listing = std::fs::read_dir("/tmp")?;
        listing.nth(3);
        then(listing);
        Ok(())
    })
}

/// Polls a new socket before and after it has a datagram, and prints the results.
fn poll_datagrams() -> io::Result<()> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let before = husk_guest::net::wait_readable(&socket, std::time::Duration::from_millis(10))?;
    UdpSocket::bind("127.0.0.1:0")?.send_to(b"ping", socket.local_addr()?)?;
    let after = husk_guest::net::wait_readable(&socket, std::time::Duration::from_secs(60))?;
    println!("{before} {after} {}", socket.recv(&mut [0; 8])?);
    Ok(())
}

/// Sends datagrams to itself and never receives them.
fn flood() -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    let address = socket.local_addr()?;
    println!("flooding");
    loop {
        let _ = socket.send_to(&[7; 1400], address);
    }
}

/// Opens and closes connections to itself in a loop.
fn churn() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:0")?;
    println!("churning");
    loop {
        let caller = TcpStream::connect(listener.local_addr()?)?;
        let (callee, _) = listener.accept()?;
        drop((caller, callee));
    }
}
