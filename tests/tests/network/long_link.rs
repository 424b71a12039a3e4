//! The growth of TCP buffers on a link with a long round trip.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use husk_test_support::hosts::{Host, has_tun, public_address};
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::STUCK;
use husk_test_support::site::{Site, pod};

const KIB: u64 = 1024;
const INITIAL: u64 = 32 * KIB;
const CHUNK: usize = 64 << 10;
/// The names of the buffers in the output of `ss`.
const SEND: &str = "tb";
const RECEIVE: &str = "rb";

/// Starts an agent, and a listener on a host that is 150 ms away.
fn start() -> Option<(Site, TcpListener)> {
    (is_isolated() && has_tun()).then(|| {
        let (host, link) = Host::public(1);
        link.impair(Duration::from_millis(75), 0);
        (Site::start_isolated(""), host.enter(|| TcpListener::bind((public_address(1), 9000)).expect("bound")))
    })
}

/// Starts a pod that runs a script, and accepts its connection.
fn accept_from(site: &mut Site, listener: &TcpListener, name: &str, memory: &str, script: &str) -> TcpStream {
    let container =
        format!("image: busybox, command: [sh, -c, '{script}'], resources: {{limits: {{memory: {memory}}}}}");
    site.run(name, &pod(name, name, "restartPolicy: Never, terminationGracePeriodSeconds: 0", &container));

    listener.set_nonblocking(true).expect("an option");
    let (stream, _) = site.until("the pod connects", |_| listener.accept().ok());
    stream.set_read_timeout(Some(STUCK)).expect("a timeout");
    stream.set_write_timeout(Some(STUCK)).expect("a timeout");
    stream
}

/// Returns the size of a kernel buffer at the node's end of a connection.
fn buffer(stream: &TcpStream, name: &str) -> u64 {
    let client = stream.peer_addr().expect("connected").to_string();
    let output = Command::new("ss").args(["-tmnH", "src", &client]).output().expect("ss starts");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split(',').find_map(|field| field.strip_prefix(name)?.parse().ok()).unwrap_or_else(|| panic!("{text}"))
}

/// Repeats a transfer until a buffer has at least `size` bytes.
fn transfer_until(stream: &TcpStream, name: &str, size: u64, transfer: impl Fn(&TcpStream)) {
    let started = Instant::now();
    while buffer(stream, name) < size {
        assert!(started.elapsed() < STUCK, "{name} stays at {}", buffer(stream, name));
        transfer(stream);
    }
}

fn read(mut stream: &TcpStream) {
    stream.read_exact(&mut vec![0; CHUNK]).expect("read");
}

fn write(mut stream: &TcpStream) {
    stream.write_all(&vec![0; 4 * CHUNK]).expect("written");
}

/// Waits until the memory that is charged to a pod satisfies a condition, and returns it.
fn until_charged(site: &mut Site, pod: &str, condition: impl Fn(u64) -> bool) -> u64 {
    site.until("the pod's memory", |world| {
        let text = world.get("/metrics")?.body;
        let label = format!("pod=\"{pod}\"");
        let line =
            text.lines().find(|line| line.starts_with("pod_memory_working_set_bytes") && line.contains(&label))?;
        Some(line.split(' ').nth(1)?.parse::<f64>().ok()? as u64).filter(|bytes| condition(*bytes))
    })
}

#[test]
fn send_buffers_share_an_eighth_of_the_memory_limit() {
    let Some((mut site, listener)) = start() else { return };
    let upload = format!("nc {} 9000 < /dev/zero", public_address(1));
    let share = 768 * KIB;

    let first = accept_from(&mut site, &listener, "p", "6Mi", &format!("{upload} & sleep 100000"));
    transfer_until(&first, SEND, INITIAL + share, read);
    (0..30).for_each(|_| read(&first));
    assert_eq!(buffer(&first, SEND), INITIAL + share);

    // The first connection is stalled with a full buffer, so a second one of the container cannot grow.
    let mut exec = site.husk(&["exec", "p", "--", "sh", "-c", &format!("{upload} 2> /dev/null")]);
    let _exec = husk_test_support::peers::Process(exec.spawn().expect("husk starts"));
    let (second, _) = site.until("the second connection", |_| listener.accept().ok());
    second.set_read_timeout(Some(STUCK)).expect("a timeout");
    (0..3).for_each(|_| read(&second));
    assert_eq!(buffer(&second, SEND), INITIAL);

    drop(first);
    transfer_until(&second, SEND, 256 * KIB, read);
}

#[test]
fn receive_buffer_is_charged_and_shrinks_when_idle() {
    let Some((mut site, listener)) = start() else { return };
    let stream =
        accept_from(&mut site, &listener, "p", "16Mi", &format!("nc -d {} 9000 > /dev/null", public_address(1)));
    assert_eq!(buffer(&stream, RECEIVE), INITIAL);
    let idle = until_charged(&mut site, "p", |bytes| bytes > 0);

    // This size needs a window above 64 KiB, and therefore a window scale.
    transfer_until(&stream, RECEIVE, 1024 * KIB, write);
    let busy = until_charged(&mut site, "p", |bytes| {
        write(&stream);
        bytes >= idle + 1024 * KIB - INITIAL
    });

    site.until("the buffer shrinks", |_| {
        std::thread::sleep(Duration::from_millis(200));
        (buffer(&stream, RECEIVE) == INITIAL).then_some(())
    });
    until_charged(&mut site, "p", |bytes| bytes <= busy - 1024 * KIB + INITIAL);
    transfer_until(&stream, RECEIVE, 256 * KIB, write);
}

#[test]
fn data_in_a_grown_buffer_survives_the_exit() {
    const BYTES: usize = 3_000_000;
    let Some((mut site, listener)) = start() else { return };
    let script = format!("head -c {BYTES} /dev/zero | nc -q 0 {} 9000", public_address(1));

    let mut stream = accept_from(&mut site, &listener, "p", "64Mi", &script);
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("no reset");
    assert_eq!(received.len(), BYTES);
}
