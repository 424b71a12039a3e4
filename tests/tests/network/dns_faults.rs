//! Name servers with faults that glibc tolerates. glibc is the oracle: `getent` must resolve each name too.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use husk_test_support::site::Site;
use serde_json::json;

const ADDRESS: &str = "192.0.2.7";
const FIRST: &str = "192.0.2.53";
const SECOND: &str = "192.0.2.54";
/// Maximum number of datagrams or connections that a server handles.
const MAX_QUERIES: usize = 10_000;

const FORMERR: u8 = 1;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

/// Whether a server has received an AAAA query for the name `no-aaaa`.
static HAS_AAAA_QUERY: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Udp,
    Tcp,
}

/// Returns the response to a query, if any. The first label of the name selects the fault.
fn respond(server: &str, protocol: Protocol, query: &[u8]) -> Option<Vec<u8>> {
    let end = 12 + query[12..].iter().position(|byte| *byte == 0)? + 5;
    let fault = str::from_utf8(&query[13..][..usize::from(query[12])]).ok()?;
    let is_searched = query.windows(5).any(|label| label == b"plant");
    let is_a = query[end - 3] == 1;
    let has_edns = query[11] > 0;

    let message = |code: u8, addresses: u8| {
        let count = if is_a { addresses } else { 0 };
        let mut message = [&query[..2], &[0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0], &query[12..end]].concat();
        message.extend((0..count).flat_map(|n| [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7 + n]));
        message
    };
    let with_byte = |mut message: Vec<u8>, index: usize, value: u8| {
        message[index] = value;
        message
    };

    Some(match fault {
        "dead-zone" if is_searched => return None,
        // Only a resolver that continues the search path gets the wrong answer of the second domain.
        "first-zone-dead" if query.windows(7).any(|labels| labels == b"a\x05plant") => return None,
        "first-zone-dead" if is_searched && is_a => with_byte(message(0, 1), end + 15, 99),
        "no-aaaa" if !is_a => {
            HAS_AAAA_QUERY.store(true, Ordering::Relaxed);
            message(0, 0)
        }
        "failing-zone" if is_searched => message(SERVFAIL, 0),
        "drops-edns" if has_edns => return None,
        "rejects-edns" if has_edns => message(FORMERR, 0),
        _ if is_searched => message(NXDOMAIN, 0),
        "drops-aaaa" if !is_a => return None,
        "fails-aaaa" if !is_a => message(SERVFAIL, 0),
        "denies-aaaa" if !is_a => message(NXDOMAIN, 0),
        "first-silent" if server == FIRST => return None,
        "first-refuses" if server == FIRST => message(REFUSED, 0),
        "no-recursion" if server == FIRST => with_byte(message(0, 0), 3, 0),
        "missing-record" => with_byte(message(0, 1), 11, 1),
        "trailing-bytes" => [message(0, 1), vec![0xff; 9]].concat(),
        "oversized" => message(0, 40),
        "cut-record" if is_a && protocol == Protocol::Udp => with_byte(message(0, 1), 2, 0x83)[..end + 5].to_vec(),
        "needs-edns" if protocol == Protocol::Tcp => return None,
        "needs-edns" if is_a && !has_edns => with_byte(message(0, 0), 2, 0x83),
        "only-tcp" if protocol == Protocol::Udp => return None,
        "late" => {
            thread::sleep(Duration::from_millis(2200));
            message(0, 1)
        }
        _ => message(0, 1),
    })
}

fn serve(server: &'static str) {
    let socket = UdpSocket::bind((server, 53)).expect("bound");
    thread::spawn(move || {
        for _ in 0..MAX_QUERIES {
            let mut query = [0; 512];
            let (length, client) = socket.recv_from(&mut query).expect("a query");
            let socket = socket.try_clone().expect("a descriptor");
            thread::spawn(move || socket.send_to(&respond(server, Protocol::Udp, &query[..length])?, client).ok());
        }
    });

    let listener = TcpListener::bind((server, 53)).expect("bound");
    thread::spawn(move || {
        for stream in listener.incoming().take(MAX_QUERIES).flatten() {
            thread::spawn(move || (0..MAX_QUERIES).try_for_each(|_| exchange(server, &stream)));
        }
    });
}

fn exchange(server: &str, mut stream: &TcpStream) -> io::Result<()> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut query = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut query)?;

    let Some(response) = respond(server, Protocol::Tcp, &query) else { return Ok(()) };
    stream.write_all(&[&u16::try_from(response.len()).expect("short").to_be_bytes()[..], &response].concat())
}

/// Asserts that glibc and a pod resolve a name despite each fault, with these options in `resolv.conf`.
fn assert_resolves(options: &str, faults: &[&str]) {
    let Some(mut site) = Site::start("") else { return };
    serve(FIRST);
    serve(SECOND);
    let settings = format!(
        "nameserver {FIRST}\nnameserver {SECOND}\nsearch a.plant b.plant c.plant\noptions ndots:5 timeout:2 {options}\n"
    );
    std::fs::write(site.path("resolv.conf"), settings).expect("written");
    std::fs::write(site.path("nsswitch.conf"), "hosts: dns\n").expect("written");
    site.client("client", "");
    site.until_output("client", "nslookup healthy.test", ADDRESS);

    for fault in faults {
        let script = format!(
            "for f in resolv.conf nsswitch.conf; do mount --bind $f /etc/$f || exit; done; getent ahosts {fault}.test"
        );
        let mut getent = Command::new("unshare");
        getent.args(["--mount", "sh", "-c", &script]).current_dir(site.path("."));
        let oracle = thread::spawn(move || getent.output().expect("unshare starts"));
        let found = site.sh("client", &format!("nslookup -timeout=60 -retry=1 {fault}.test"));

        let oracle = oracle.join().expect("an output");
        assert!(String::from_utf8_lossy(&oracle.stdout).contains(ADDRESS), "glibc, {fault}: {oracle:?}");
        assert!(found.as_ref().is_ok_and(|found| found.contains(ADDRESS)), "{fault}: {found:?}");
    }
}

#[test]
fn broken_search_domain_is_skipped() {
    assert_resolves("", &["failing-zone", "dead-zone", "first-zone-dead"]);
}

#[test]
fn server_needs_neither_edns_nor_ipv6() {
    assert_resolves("", &["rejects-edns", "drops-edns", "fails-aaaa", "denies-aaaa", "drops-aaaa"]);
}

#[test]
fn second_server_takes_over() {
    assert_resolves("", &["first-refuses", "no-recursion", "first-silent"]);
}

#[test]
fn irregular_responses_are_accepted() {
    assert_resolves("", &["missing-record", "trailing-bytes", "oversized", "cut-record", "late"]);
}

#[test]
fn large_answer_needs_no_tcp() {
    assert_resolves("edns0", &["needs-edns"]);
}

#[test]
fn use_vc_needs_no_udp() {
    assert_resolves("use-vc", &["only-tcp"]);
}

#[test]
fn no_aaaa_suppresses_ipv6_queries() {
    assert_resolves("no-aaaa", &["no-aaaa"]);
    assert!(!HAS_AAAA_QUERY.load(Ordering::Relaxed));
}

#[test]
fn failed_lookups_do_not_use_up_a_guests_handles() {
    let Some(mut site) = Site::start("guestOpenFiles: 64") else { return };
    serve(FIRST);
    std::fs::write(site.path("resolv.conf"), format!("nameserver {FIRST}\n")).expect("written");
    site.client("client", "");
    site.until_output("client", "nslookup healthy.test", ADDRESS);

    let mut args = vec!["lookups".to_owned()];
    args.extend((0..100).map(|number| format!("missing-{number}.plant")));
    args.push("recovered.test".into());
    let image = husk_prerequisites::built::guest("intruder.wasm");
    let container = json!({"name": "app", "image": image, "args": args});
    site.create("retrying", &json!({"restartPolicy": "Never", "containers": [container]}));
    site.pod_until("retrying", |pod| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")));

    let log = site.container_log("retrying", "app").expect("a log");
    let mut results = Vec::from_iter(log.lines());
    assert_eq!(results.len(), 101, "{log}");

    // All failures have the same error, also once the lookups block.
    results.dedup();
    assert_eq!(results[1..], [format!("[{ADDRESS}:80]")], "{log}");
}
