//! TCP transfers over a link with a long round trip, in a network namespace of their own.
//!
//! The link is one TUN device, because some kernels lack netem. It returns each packet after a delay, with its addresses
//! swapped. A connection to [`FAR`] thus reaches a server on [`NEAR`].

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use xtask::run::run_quietly;

use super::client::{ACKNOWLEDGE, BLOCK_CHUNKS, CHUNK, SEND_BLOCK};
use super::tcp::Route;
use super::{PORT, limited_pod, median, median_ratio, print_header, start_agent, start_pod};

const ROUND_TRIP: Duration = Duration::from_millis(150);
const DEVICE: &str = "long";
const NEAR: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const FAR: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const ROUNDS: usize = 3;
const TESTS: [&str; 2] = ["upload", "download"];
/// The memory limits of the guests, which bound their buffers.
const MEMORY_LIMITS: [&str; 2] = ["64Mi", "8Mi"];

/// Runs the benchmark and prints its table.
pub(crate) fn measure(husk: &Path) -> Result<()> {
    let isolated = || {
        // SAFETY: the call takes no pointers. It affects this thread, and the threads and processes that it starts.
        check(unsafe { libc::unshare(libc::CLONE_NEWNET) })
            .context("cannot create a network namespace; run as root")?;
        create_link()?;
        compare(husk, start_server()?)
    };
    thread::scope(|scope| scope.spawn(isolated).join()).map_err(|_| anyhow!("the benchmark panicked"))?
}

fn compare(husk: &Path, server: SocketAddr) -> Result<()> {
    let agent = start_agent(husk)?;
    let mut routes = vec![Route::new("", None, server)];
    for limit in MEMORY_LIMITS {
        let mut pod = limited_pod(&limit.to_lowercase(), &["net-bench", "client", &format!("0.0.0.0:{PORT}")]);
        let resources = &mut pod["spec"]["containers"][0]["resources"];
        resources["limits"]["memory"] = limit.into();
        resources["requests"]["memory"] = limit.into();
        routes.push(Route::new(limit, Some(start_pod(&agent, &pod)?), server));
    }

    for _ in 0..ROUNDS {
        for (index, test) in TESTS.iter().enumerate() {
            for route in &mut routes {
                let result = route.run_test(test).with_context(|| format!("{test}, {} client", route.client_name()))?;
                route.results[index].push(result);
            }
        }
    }

    println!("\n{} MiB on a new connection, with a round trip of {ROUND_TRIP:?}", (BLOCK_CHUNKS * CHUNK) >> 20);
    print_header(&["Client", "Memory limit", "Upload, MB/s", "Download, MB/s"]);
    for route in &routes {
        print!("| {} | {} |", route.client_name(), route.name);
        for (results, native) in route.results.iter().zip(&routes[0].results).take(TESTS.len()) {
            print!(" {:.2} ({:.2}) |", median(results), median_ratio(results, native));
        }
        println!();
    }
    Ok(())
}

/// Starts a native server for the protocol of the client, and returns its address across the link.
fn start_server() -> Result<SocketAddr> {
    let listener = TcpListener::bind((NEAR, 0))?;
    let port = listener.local_addr()?.port();

    // The client reports any error.
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(respond(&stream))));
    Ok((FAR, port).into())
}

fn respond(mut stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; CHUNK];
    loop {
        let count = stream.read(&mut buffer)?;
        match buffer[..count].last() {
            None => return Ok(()),
            Some(&ACKNOWLEDGE) => stream.write_all(&[ACKNOWLEDGE])?,
            Some(&SEND_BLOCK) => (0..BLOCK_CHUNKS).try_for_each(|_| stream.write_all(&buffer))?,
            Some(_) => {}
        }
    }
}

fn create_link() -> Result<()> {
    let mut input = open_tun().context("cannot create a TUN device; load the module tun")?;
    let mut output = input.try_clone()?;
    for arguments in [
        "link set lo up".into(),
        format!("address add {NEAR} peer {FAR} dev {DEVICE}"),
        format!("link set {DEVICE} txqueuelen 10000 up"),
    ] {
        run_quietly(Command::new("ip").args(arguments.split(' ')))?;
    }

    let (sender, in_transit) = mpsc::channel();
    thread::spawn(move || {
        let mut packet = [0; 2048];
        while let Ok(length) = input.read(&mut packet) {
            // Swapping the addresses of IPv4 changes no checksum.
            packet[12..20].rotate_left(4);
            if packet[0] >> 4 == 4 {
                let _ = sender.send((Instant::now() + ROUND_TRIP / 2, packet[..length].to_vec()));
            }
        }
    });
    thread::spawn(move || {
        for (due, packet) in in_transit {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // A packet that the kernel rejects is lost.
            let _ = output.write(&packet);
        }
    });
    Ok(())
}

fn open_tun() -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;

    // SAFETY: all zeroes are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;

    // SAFETY: `TUNSETIFF` reads and writes one `ifreq`.
    check(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) }).map(|()| file)
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
