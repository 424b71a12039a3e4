//! Uses of socket options, name lookups and `wasi:http`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use wasip2::http::outgoing_handler;
use wasip2::http::types::{ErrorCode, Fields, FutureIncomingResponse, Method, OutgoingRequest, Scheme};
use wasip2::sockets::{instance_network, ip_name_lookup};

use crate::TOO_MANY;

/// `EACCES` in wasi-libc.
const ACCESS_DENIED: i32 = 2;
/// `ECONNREFUSED` in wasi-libc.
const REFUSED: i32 = 14;

/// Sets the options of `std` on a connection to an echo server, and checks their effect.
pub(crate) fn use_socket_options(address: &str) -> io::Result<()> {
    let timeout = Duration::from_millis(50);
    let mut stream = TcpStream::connect_timeout(&address.parse().map_err(io::Error::other)?, Duration::from_secs(60))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    stream.set_ttl(7)?;
    assert_eq!((stream.read_timeout()?, stream.ttl()?), (Some(timeout), 7));
    assert_eq!(stream.peer_addr()?.to_string(), address);
    for _ in 0..2 {
        let silence = stream.read(&mut [0; 16]).map_err(|error| error.kind());
        assert!(matches!(silence, Err(ErrorKind::WouldBlock | ErrorKind::TimedOut)), "{silence:?}");
        stream.set_read_timeout(None)?;
        stream.write_all(b"ping")?;
        stream.read_exact(&mut [0; 4])?;
        stream.set_read_timeout(Some(timeout))?;
    }
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.set_ttl(7)?;
    socket.send_to(b"ping", address)?;
    assert_eq!(socket.recv_from(&mut [0; 16])?.1.to_string(), address);
    Ok(())
}

/// Writes to a peer that does not read until the buffers are full, prints the number of bytes accepted, and closes.
pub(crate) fn fill_and_close(address: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nonblocking(true)?;
    let mut accepted = 0;
    for _ in 0..20 {
        accepted += std::iter::from_fn(|| stream.write(&[7; 1 << 16]).ok()).take(TOO_MANY).sum::<usize>();
        std::thread::sleep(Duration::from_millis(20));
    }
    println!("{accepted}");
    Ok(())
}

pub(crate) fn echo_datagrams(address: &str) -> io::Result<()> {
    let (socket, mut buffer) = (UdpSocket::bind(address)?, vec![0; 1 << 16]);
    println!("listening");
    for _ in 0..TOO_MANY {
        let (length, client) = socket.recv_from(&mut buffer)?;
        socket.send_to(&buffer[..length], client)?;
    }
    Ok(())
}

/// Starts lookups and never drops them.
pub(crate) fn hoard_lookups() -> io::Result<()> {
    let network = instance_network::instance_network();
    for number in 0..TOO_MANY / 20 {
        std::mem::forget(ip_name_lookup::resolve_addresses(&network, &format!("host-{number}.example")));
    }
    Ok(())
}

fn start_request(authority: &str) -> Result<FutureIncomingResponse, ErrorCode> {
    let request = OutgoingRequest::new(Fields::new());
    request.set_scheme(Some(&Scheme::Http)).and(request.set_authority(Some(authority))).expect("a valid URL");
    request.set_path_with_query(Some("/")).expect("a valid path");
    outgoing_handler::handle(request, None)
}

/// Sends a request and returns its status.
pub(crate) fn request(authority: &str) -> io::Result<u16> {
    let response = start_request(authority).and_then(|response| {
        response.subscribe().block();
        response.get().expect("ready").expect("the first call")
    });
    response.map(|response| response.status()).map_err(|code| match code {
        ErrorCode::DestinationIpProhibited => io::Error::from_raw_os_error(ACCESS_DENIED),
        ErrorCode::ConnectionRefused => io::Error::from_raw_os_error(REFUSED),
        code => io::Error::other(format!("{code:?}")),
    })
}

/// Starts requests to a server that never responds, and never drops them.
pub(crate) fn hoard_requests() -> io::Result<()> {
    let listener = std::net::TcpListener::bind("0.0.0.0:0")?;
    let authority = listener.local_addr()?.to_string();
    (0..TOO_MANY).for_each(|_| std::mem::forget(start_request(&authority)));
    Ok(())
}

/// Creates requests with large headers and methods, which the host stores, and never drops them.
pub(crate) fn hoard_headers() -> io::Result<()> {
    let (value, method) = (vec![b'x'; 32 << 10], Method::Other("X".repeat(256 << 10)));
    for _ in 0..TOO_MANY {
        let request =
            OutgoingRequest::new(Fields::from_list(&[("big".into(), value.clone())]).map_err(io::Error::other)?);
        request.set_method(&method).expect("a valid method");
        std::mem::forget(request);
    }
    Ok(())
}
