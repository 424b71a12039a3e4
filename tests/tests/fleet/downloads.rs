//! Downloads on a link of 64 kbit/s with a deep queue, and downloads that need not happen.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use husk_control_plane::{Options, wait_for};
use husk_images::HttpFile;
use husk_test_support::hosts::{CLUSTER, Host, Link, has_tun, ip, public_address};
use husk_test_support::namespace::is_isolated;
use husk_test_support::registry::{Image, Registry, digest};
use husk_test_support::world::PODS;
use serde_json::json;

use crate::fleet::harness::Fleet;

const SLOW: u32 = 64_000;
const DOWNLOAD_BYTES: u32 = 300_000;
/// The window that TCP offers in its handshake, which cannot be taken back, with room for headers and the node's own
/// requests. Without a limit, half of the download is queued.
const MAX_QUEUE_BYTES: u64 = 90_000;

/// Creates a host whose senders slow down only at a loss, whatever the machine's congestion control is.
fn site() -> (Host, Link) {
    let site = Host::public(1);
    ip(&format!("route change {} dev site1 src {CLUSTER} congctl reno", public_address(1)));
    site
}

/// Makes a registry reachable from other hosts. Returns its address there, and a configuration that allows it.
fn expose(registry: &Registry) -> (String, String) {
    let listener = TcpListener::bind((CLUSTER, 0)).expect("a port");
    let host = listener.local_addr().expect("an address").to_string();
    let target = registry.host.clone();

    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(&target) else { return };
            for ends in [[&client, &server], [&server, &client]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().expect("a descriptor"));
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });

    let configuration = json!({"husk": {"registries": [{"host": host, "insecure": true}]}});
    (host, configuration.to_string())
}

#[test]
fn pull_leaves_room_for_the_lease() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let Some(registry) = Registry::start() else { return };
    registry.push("big", "1", &Image::big("big", DOWNLOAD_BYTES));
    let (host, configuration) = expose(&registry);
    let device = fleet.join("pump-1", site(), &configuration);
    device.link.limit(SLOW);

    let spec = json!({"nodeName": "pump-1", "containers": [{"name": "a", "image": format!("{host}/big:1")}]});
    fleet.plane.create(PODS, &json!({"metadata": {"name": "big"}, "spec": spec}));
    fleet.ready_pod("big");

    assert!(device.link.longest_queue() < MAX_QUEUE_BYTES, "{} bytes were queued", device.link.longest_queue());
    assert_eq!(fleet.plane.get("/api/v1/events?fieldSelector=reason=NodeNotReady")["items"], json!([]));
}

#[test]
fn update_does_not_fill_the_queue() {
    if !is_isolated() || !has_tun() {
        return;
    }
    let (host, link) = site();
    link.limit(SLOW);

    let listener = TcpListener::bind((CLUSTER, 0)).expect("a port");
    let url = format!("http://{}/update", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
        let body = "x".repeat(DOWNLOAD_BYTES as usize);
        stream.write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: {DOWNLOAD_BYTES}\r\n\r\n{body}").as_bytes())
    });

    let received = host.enter(|| io::copy(&mut HttpFile::open(&url, 0, None)?, &mut io::sink()));
    assert_eq!(received.expect("a download"), u64::from(DOWNLOAD_BYTES));
    assert!(link.longest_queue() < MAX_QUEUE_BYTES, "{} bytes were queued", link.longest_queue());
}

#[test]
fn linux_image_is_downloaded_only_for_a_pod_that_selects_husk() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let Some(registry) = Registry::start() else { return };
    let image = Image::docker(vec![7; 2 << 20]);
    registry.push("exporter", "1", &image);
    let (host, configuration) = expose(&registry);
    let _device = fleet.join("pump-1", site(), &configuration);

    let downloads = || registry.requests(&format!("GET /v2/exporter/blobs/{}", digest(image.layer())));
    let failure = |name: &str, class: Option<&str>| {
        let spec = json!({
            "nodeName": "pump-1", "runtimeClassName": class, "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "a", "image": format!("{host}/exporter:1")}],
        });
        fleet.plane.create(PODS, &json!({"metadata": {"name": name}, "spec": spec}));
        wait_for("a failed pull", || {
            fleet.pod(name)?["status"]["containerStatuses"][0]["state"]["waiting"]["message"]
                .as_str()
                .map(str::to_owned)
        })
    };

    let message = failure("add-on", None);
    assert!(message.contains("was not downloaded") && message.contains("kubernetes.io/os: linux"), "{message}");
    assert_eq!(downloads(), 0);

    assert!(!failure("own", Some("husk")).contains("was not downloaded"));
    wait_for("the download in the registry's log", || (downloads() > 0).then_some(()));
}
