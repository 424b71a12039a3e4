//! The protocol and the client. The benchmarks include it, so that native and guest clients run the same code.
//!
//! A request is any number of zero bytes followed by [`ACKNOWLEDGE`] or [`SEND_BLOCK`]. The client waits for the
//! response before it sends the next request.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Ends a request whose response is one byte.
pub(crate) const ACKNOWLEDGE: u8 = 1;
/// Ends a request whose response is [`BLOCK_CHUNKS`] chunks.
pub(crate) const SEND_BLOCK: u8 = 2;
/// Size of one read or write, in bytes.
pub(crate) const CHUNK: usize = 64 << 10;
/// Number of chunks that are transferred per request in a throughput test.
pub(crate) const BLOCK_CHUNKS: usize = 64;

/// Time after which a test starts no further operation.
const TEST_DURATION: Duration = Duration::from_millis(200);
/// Maximum number of connections in one test. Sockets in TIME_WAIT would otherwise slow down later tests.
const MAX_CONNECTIONS: usize = 200;
/// Timeout for a read or a write.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the named test against a server. Returns MB/s for `upload` and `download`, and the median time in microseconds
/// for `round-trip` and `connect`.
pub(crate) fn run_test(test: &str, server: SocketAddr) -> io::Result<f64> {
    let mut stream = connect(server)?;
    let mut chunk = vec![0; CHUNK];
    match test {
        "upload" => throughput(|| {
            (0..BLOCK_CHUNKS).try_for_each(|_| stream.write_all(&chunk))?;
            round_trip(&mut stream)
        }),
        "download" => throughput(|| {
            stream.write_all(&[SEND_BLOCK])?;
            (0..BLOCK_CHUNKS).try_for_each(|_| stream.read_exact(&mut chunk))
        }),
        "round-trip" => median_micros(usize::MAX, || round_trip(&mut stream)),
        "connect" => median_micros(MAX_CONNECTIONS, || connect(server).map(drop)),
        _ => Err(io::Error::other(format!("unknown test {test:?}; use upload, download, round-trip or connect"))),
    }
}

/// Opens a connection and completes one round trip, which proves that the server has accepted it.
pub(crate) fn connect(server: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(server)?;
    // WASI has no `TCP_NODELAY`; the engine sets it on every socket of a guest.
    if cfg!(not(target_family = "wasm")) {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
    }
    round_trip(&mut stream)?;
    Ok(stream)
}

/// Sends one byte and waits for the response.
pub(crate) fn round_trip(stream: &mut TcpStream) -> io::Result<()> {
    stream.write_all(&[ACKNOWLEDGE])?;
    stream.read_exact(&mut [0])
}

fn throughput(transfer_block: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let times = repeat(usize::MAX, transfer_block)?;
    Ok((times.len() * BLOCK_CHUNKS) as f64 * CHUNK as f64 / 1e6 / times.iter().sum::<Duration>().as_secs_f64())
}

fn median_micros(max_count: usize, operation: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let mut times = repeat(max_count, operation)?;
    times.sort_unstable();
    Ok(times[times.len() / 2].as_secs_f64() * 1e6)
}

/// Runs an operation at least once, and returns the duration of each run.
fn repeat(max_count: usize, mut operation: impl FnMut() -> io::Result<()>) -> io::Result<Vec<Duration>> {
    let (started, mut times) = (Instant::now(), Vec::new());
    let mut previous = started;
    while previous - started < TEST_DURATION && times.len() < max_count {
        operation()?;
        let now = Instant::now();
        times.push(now - previous);
        previous = now;
    }
    Ok(times)
}
