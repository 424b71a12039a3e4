//! Observability of the agent: health checks, node events, the node lease and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_core::io::Urgency;
use husk_store::{Boot, Options, Store};
use husk_test_support::husk::command;
use husk_test_support::world::{World, shell, shell_with_trap};
use serde_json::{Value, json};

const NODE_EVENTS: &str = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.kind%3DNode";

fn node_events(world: &World) -> BTreeMap<String, Value> {
    let list = world.get(NODE_EVENTS).expect("a response").ok();
    let events = list["items"].as_array().expect("items").iter();
    events.map(|event| (event["reason"].as_str().expect("a reason").to_owned(), event.clone())).collect()
}

#[test]
fn health_checks_are_listed_by_name() {
    let mut world = World::new(&[]);
    world.until("it is ready", |world| world.get("/readyz").filter(|response| response.code == 200));
    let ready = world.get("/readyz?verbose").expect("a response");
    let expected = "[+]ping ok\n[+]syncloop ok\n[+]store ok\n[+]restore ok\n[+]shutdown ok\nreadyz check passed\n";
    assert_eq!((ready.code, ready.body.as_str()), (200, expected));
    for (path, expected) in [
        ("/livez?verbose", "[+]ping ok\n[+]syncloop ok\nlivez check passed\n"),
        ("/healthz?verbose", "[+]ping ok\n[+]syncloop ok\nhealthz check passed\n"),
        ("/livez", "ok"),
        ("/readyz/store", "ok"),
    ] {
        let response = world.get(path).expect("a response");
        assert_eq!((response.code, response.body.as_str()), (200, expected), "{path}");
    }
    assert_eq!(world.get("/readyz/etcd").expect("a response").code, 404);
    // A node that is shutting down is live but not ready.
    let mut ignores_term = shell_with_trap("");
    ignores_term["terminationGracePeriodSeconds"] = 1000.into();
    world.create("deaf", &ignores_term);
    world.wait_for_trap("deaf");
    world.signal("TERM");
    let not_ready = |world: &World| world.get("/readyz").filter(|response| response.code == 500);
    let response = world.until("it is not ready any more", not_ready);
    assert!(response.body.contains("[-]shutdown failed: the node is shutting down\n"), "{response:?}");
    assert_eq!(world.get("/livez").expect("a response").code, 200);
}

// spec: NODE-01
#[test]
fn the_node_has_events_and_a_lease() {
    let mut world = World::new(&[]);
    let first = node_events(&world);
    for reason in ["Starting", "NodeReady"] {
        let event = first.get(reason).unwrap_or_else(|| panic!("no {reason}: {first:?}"));
        assert_eq!((&event["type"], &event["source"]["component"]), (&json!("Normal"), &json!("kubelet")));
        // As in upstream, the UID in the reference is the node's name.
        let reference = json!({"kind": "Node", "apiVersion": "v1", "name": "edge-7", "uid": "edge-7"});
        assert_eq!(event["involvedObject"], reference);
    }
    assert_eq!(first.len(), 2, "{first:?}");
    let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/edge-7";
    let get_lease =
        |world: &World| world.get(lease).filter(|response| response.code == 200).map(|response| response.ok());
    let initial = world.until("the lease", get_lease);
    assert_eq!(
        (&initial["spec"]["holderIdentity"], &initial["spec"]["leaseDurationSeconds"]),
        (&json!("edge-7"), &json!(40))
    );
    world.until("it is renewed", |world| {
        get_lease(world).filter(|lease| lease["spec"]["renewTime"].as_str() > initial["spec"]["renewTime"].as_str())
    });

    // A corrupt state file is quarantined, and the node reports that in an event.
    world.kill();
    world.remove_journal();
    std::fs::write(world.path("data/state.redb"), [0x5a; 70_000]).expect("written");
    world.start();
    let after = node_events(&world);
    let quarantine_event = after.get("StateSetAside").unwrap_or_else(|| panic!("{after:?}"));
    assert_eq!(quarantine_event["type"], "Warning");
    assert!(
        quarantine_event["message"].as_str().is_some_and(|message| message.contains("state.redb.corrupt-1")),
        "{quarantine_event}"
    );
    let mut describe = command();
    describe.args(["describe", "node", "edge-7"]).env("HUSK_SOCKET", world.path("husk.sock"));
    let described = describe.output().expect("husk starts");
    let described = String::from_utf8_lossy(&described.stdout).into_owned();
    assert!(described.contains("StateSetAside") && described.contains("NodeReady"), "{described}");
}

#[test]
fn unreadable_record_is_reported_and_spares_other_pods() {
    let mut world = World::new(&[]);
    let pod_with_volume = |name: &str| {
        let mut spec = shell("echo line >> /data/lines; cat /data/lines; sleep 100000");
        spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        (name.to_owned(), spec)
    };
    for (name, spec) in ["web", "lost"].map(pod_with_volume) {
        world.create(&name, &spec);
    }
    let (before, lost) = (world.wait_until_running("web"), world.wait_until_running("lost"));
    world.until("it wrote", |world| world.container_log("lost", "app").filter(|log| log == "line\n"));
    world.kill();
    let boot = Boot { id: String::new(), uptime: Duration::ZERO };
    let opened = Store::open(&world.path("data/state.redb"), Options::new(boot)).expect("it opens");
    let lost_uid = lost["metadata"]["uid"].as_str().expect("a uid");
    for uid in ["of-nobody", lost_uid] {
        opened.store.persist(opened.now, uid, vec![0xff; 9], Urgency::Soon);
    }
    opened.store.close(opened.now).expect("written");
    world.start();
    world.event("edge-7", "StateUnreadable", "pod of-nobody: ");
    assert_eq!(world.wait_until_running("web")["metadata"]["uid"], before["metadata"]["uid"]);
    // The pod restarts and keeps its data, because its volumes belong to its API object.
    assert_eq!(world.wait_until_running("lost")["metadata"]["uid"], lost["metadata"]["uid"]);
    world.until("it has its volume", |world| world.container_log("lost", "app").filter(|log| log == "line\nline\n"));
}

/// The labels and value of a sample.
type Sample = (BTreeMap<String, String>, f64);

/// Parses metrics at least as strictly as Prometheus. Returns the type and samples of each family; each sample has its
/// name suffix.
fn parse_metrics(text: &str) -> BTreeMap<String, (String, Vec<(String, Sample)>)> {
    let body = text.strip_suffix("# EOF\n").expect("the EOF marker");
    let mut families: BTreeMap<String, (String, Vec<(String, Sample)>)> = BTreeMap::new();
    let (mut family, mut seen) = (String::new(), BTreeSet::new());
    for line in body.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a type");
            family = name.to_owned();
            assert!(families.insert(family.clone(), (kind.to_owned(), Vec::new())).is_none(), "{line} twice");
        } else if line.starts_with('#') {
            assert!(line.starts_with("# HELP ") || line.starts_with("# UNIT "), "{line}");
        } else {
            assert!(seen.insert(line.rsplit_once(' ').expect("a value").0.to_owned()), "{line} twice");
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = series.split_once('{').map_or((series, ""), |(name, rest)| (name, rest));
            let suffix = name.strip_prefix(&*family).unwrap_or_else(|| panic!("{line} is not in family {family}"));
            let labels = labels.strip_suffix('}').unwrap_or(labels);
            let label = |label: &str| {
                let (name, value) = label.split_once("=\"").unwrap_or_else(|| panic!("{line}"));
                (name.to_owned(), value.trim_end_matches('"').to_owned())
            };
            let labels = labels.split("\",").filter(|label| !label.is_empty()).map(label).collect();
            let value = value.parse().unwrap_or_else(|error| panic!("{error}: {line}"));
            families.get_mut(&family).expect("declared").1.push((suffix.to_owned(), (labels, value)));
        }
    }
    families
}

/// Labels of per-container metrics.
const CONTAINER_LABELS: &[&str] = &["container", "namespace", "pod"];
/// Names, types and labels of the kubelet's metrics, as its documentation lists them.
const KUBELET_METRICS: [(&str, &str, &[&str]); 27] = [
    ("container_cpu_cfs_periods", "counter", CONTAINER_LABELS),
    ("container_cpu_cfs_throttled_periods", "counter", CONTAINER_LABELS),
    ("container_cpu_cfs_throttled_seconds", "counter", CONTAINER_LABELS),
    ("container_cpu_usage_seconds", "counter", CONTAINER_LABELS),
    ("container_memory_failcnt", "gauge", CONTAINER_LABELS),
    ("container_memory_max_usage_bytes", "gauge", CONTAINER_LABELS),
    ("container_memory_working_set_bytes", "gauge", CONTAINER_LABELS),
    ("container_network_receive_bytes", "counter", &["namespace", "pod"]),
    ("container_network_transmit_bytes", "counter", &["namespace", "pod"]),
    ("container_spec_memory_limit_bytes", "gauge", CONTAINER_LABELS),
    ("container_start_time_seconds", "gauge", CONTAINER_LABELS),
    ("kubelet_lifecycle_handler_http_fallbacks", "counter", &[]),
    ("kubelet_node_name", "gauge", &["node"]),
    ("kubelet_pod_start_duration_seconds", "histogram", &[]),
    ("kubelet_running_containers", "gauge", &["container_state"]),
    ("kubelet_running_pods", "gauge", &[]),
    ("kubelet_started_containers", "counter", &["container_type"]),
    ("kubelet_started_containers_errors", "counter", &["code", "container_type"]),
    ("kubelet_started_pods", "counter", &[]),
    ("kubelet_started_pods_errors", "counter", &[]),
    ("kubelet_started_user_namespaced_pods", "counter", &[]),
    ("kubelet_started_user_namespaced_pods_errors", "counter", &[]),
    ("node_cpu_usage_seconds", "counter", &[]),
    ("node_memory_working_set_bytes", "gauge", &[]),
    ("pod_cpu_usage_seconds", "counter", &["namespace", "pod"]),
    ("pod_memory_working_set_bytes", "gauge", &["namespace", "pod"]),
    ("prober_probe", "counter", &["container", "namespace", "pod", "pod_uid", "probe_type", "result"]),
];
/// Name, type and labels of the kubelet's probe duration metric.
const PROBE_TIMES: (&str, &str, &[&str]) =
    ("prober_probe_duration_seconds", "histogram", &["container", "namespace", "pod", "probe_type"]);

#[test]
fn metrics_parse_strictly_and_match_the_kubelet() {
    let mut world = World::new(&[]);
    let mut spec = shell("sleep 100000");
    spec["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 60});
    world.create("web", &spec);
    world.wait_until_running("web");
    let lost = json!({"containers": [{"name": "app", "image": "busybox", "env": [
        {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "missing", "key": "a"}}}]}]});
    world.create("lost", &lost);
    let text = world.until("all metrics exist", |world| {
        let stream = std::os::unix::net::UnixStream::connect(world.path("husk.sock")).ok()?;
        let accept = "Accept: application/openmetrics-text\r\n";
        let text = husk_test_support::client::send_request_over(stream, accept, "GET", "/metrics", None)?.body;
        let is_measured = text.contains("container_cpu_usage_seconds_total{");
        (text.contains("CreateContainerConfigError") && is_measured).then_some(text)
    });
    let families = parse_metrics(&text);
    for (name, kind, labels) in KUBELET_METRICS.into_iter().chain([PROBE_TIMES]) {
        let (found, samples) = families.get(name).unwrap_or_else(|| panic!("no {name} in\n{text}"));
        assert_eq!(found, kind, "{name}");
        assert!(!samples.is_empty(), "{name}");
        for (suffix, (found, value)) in samples {
            let suffixes: &[&str] = match kind {
                "counter" => &["_total"],
                "histogram" => &["_bucket", "_sum", "_count"],
                _ => &[""],
            };
            assert!(suffixes.contains(&suffix.as_str()), "{name}{suffix}");
            let found: Vec<&str> = found.keys().map(String::as_str).filter(|label| *label != "le").collect();
            assert_eq!(found, labels, "{name}");
            assert!(*value >= 0.0, "{name} {value}");
        }
    }
    // Buckets are cumulative, and the last one equals the count.
    let (_, samples) = &families["kubelet_pod_start_duration_seconds"];
    let values =
        |suffix: &str| samples.iter().filter(|(s, _)| s == suffix).map(|(_, (_, value))| *value).collect::<Vec<_>>();
    let buckets = values("_bucket");
    assert!(buckets.is_sorted() && buckets.last() == values("_count").last(), "{samples:?}");
    // Every other metric has the prefix `process_`, `husk_` or `kube_pod_`.
    for name in families.keys() {
        let is_known = KUBELET_METRICS.iter().chain([&PROBE_TIMES]).any(|(known, ..)| known == name);
        assert!(is_known || ["process_", "husk_", "kube_pod_"].iter().any(|prefix| name.starts_with(prefix)), "{name}");
    }
}
