//! A container pays for its API requests and lookups, and cannot keep others from making theirs.

use std::net::UdpSocket;
use std::time::Duration;

use husk_test_support::namespace::is_isolated;
use husk_test_support::site::Site;
use husk_test_support::world::{World, restarts};
use serde_json::{Value, json};

const MIB: f64 = (1 << 20) as f64;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Starts an agent whose pods may edit their namespace, which has a list of 1.6 MB.
fn site() -> Option<Site> {
    let site = Site::start("")?;
    let binding = json!({
        "metadata": {"name": "edit"},
        "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", "name": "default"}],
    });
    site.send("POST", "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", &binding).ok();

    for index in 0..8 {
        let map = json!({"metadata": {"name": format!("large-{index}")}, "data": {"text": "x".repeat(200_000)}});
        site.send("POST", CONFIG_MAPS, &map).ok();
    }
    Some(site)
}

fn looper(kind: &str, limits: &Value) -> Value {
    let image = husk_prerequisites::built::guest("looper.wasm");
    json!({"restartPolicy": "Never", "containers": [
        {"name": "app", "image": image, "args": [kind], "resources": {"limits": limits}},
    ]})
}

/// Waits until a line of a pod's log contains the text, and returns that line.
fn wait_for_line(world: &mut World, pod: &str, text: &str) -> String {
    world.until(&format!("{pod} logs {text}"), |world| {
        world.container_log(pod, "app")?.lines().find(|line| line.contains(text)).map(str::to_owned)
    })
}

/// Returns a metric of a pod's container.
fn metric(world: &World, name: &str, pod: &str) -> Option<f64> {
    let text = world.get("/metrics")?.body;
    let line = text.lines().find(|line| line.starts_with(name) && line.contains(&format!("pod=\"{pod}\"")))?;
    line.split(' ').nth(1)?.parse().ok()
}

#[test]
fn unread_responses_count_against_their_container() {
    let Some(mut site) = site() else { return };
    let mut on_host = looper("api-unread-lists", &json!({"memory": "16Mi"}));
    on_host["hostNetwork"] = json!(true);
    on_host["dnsPolicy"] = json!("ClusterFirstWithHostNet");
    site.create("own-address", &looper("api-unread-lists", &json!({"memory": "16Mi"})));
    site.create("on-host", &on_host);

    for pod in ["own-address", "on-host"] {
        assert!(wait_for_line(&mut site, pod, "after ").ends_with("status 429"));
        site.event(pod, "NetworkOverloaded", "unread responses have filled the container's memory");
        site.until("the metrics show the responses", |world| {
            metric(world, "container_memory_working_set_bytes", pod)
                .filter(|bytes| (15.0..20.0).contains(&(bytes / MIB)))
        });
        assert_eq!(site.pod(pod).expect("it exists")["status"]["phase"], "Running");
    }
}

#[test]
fn events_of_unread_watches_stay_within_their_containers_memory() {
    let Some(mut site) = site() else { return };
    site.send("DELETE", CONFIG_MAPS, &json!({})).ok();
    site.create("leak", &looper("api-leaked-watches", &json!({"memory": "32Mi"})));
    let line = wait_for_line(&mut site, "leak", "after ");
    assert!(line.starts_with("after 64: "), "{line}");

    // The watches were admitted while they were idle. Three events for each would take 170 MB.
    for index in 0..3 {
        let map = json!({"metadata": {"name": format!("late-{index}")}, "data": {"text": "x".repeat(900_000)}});
        site.send("POST", CONFIG_MAPS, &map).ok();
    }

    site.event("leak", "NetworkOverloaded", "unread responses have filled");
    let used = site.until("the metrics show the events", |world| {
        metric(world, "container_memory_working_set_bytes", "leak").filter(|bytes| bytes / MIB > 31.0)
    });
    assert!(used / MIB < 36.0, "{used}");

    site.create("neighbour", &looper("api-list", &json!({"cpu": "200m", "memory": "16Mi"})));
    wait_for_line(&mut site, "neighbour", "looping");
}

#[test]
fn watch_without_memory_ends_with_an_error_and_can_be_repeated() {
    let Some(mut site) = site() else { return };
    site.create("starved", &looper("api-starved-watch", &json!({"memory": "16Mi"})));
    wait_for_line(&mut site, "starved", "after ");
    site.send("POST", CONFIG_MAPS, &json!({"metadata": {"name": "late"}})).ok();

    let events: Vec<Value> = site.until("the container has read two events", |world| {
        let log = world.container_log("starved", "app")?;
        Some(Vec::from_iter(log.lines().filter_map(|line| serde_json::from_str(line).ok()))).filter(|all| all.len() > 1)
    });
    assert_eq!((&events[0]["type"], &events[0]["object"]["code"]), (&json!("ERROR"), &json!(429)));
    assert_eq!((&events[1]["type"], &events[1]["object"]["metadata"]["name"]), (&json!("ADDED"), &json!("late")));
}

#[test]
fn leaked_watches_leave_the_api_to_other_pods() {
    let Some(mut site) = site() else { return };
    let leaks = ["leak-1", "leak-2", "leak-3", "leak-4", "leak-5"];
    for index in 0..8 {
        site.send("DELETE", &format!("/api/v1/namespaces/default/configmaps/large-{index}"), &json!({})).ok();
    }
    for pod in leaks {
        site.create(pod, &looper("api-leaked-watches", &json!({})));
    }
    for pod in leaks {
        wait_for_line(&mut site, pod, "after 64: ");
        site.event(pod, "NetworkOverloaded", "has 64 connections");
    }

    site.create("operator", &looper("api-get", &json!({"cpu": "50m"})));
    wait_for_line(&mut site, "operator", "looping");
}

#[test]
fn server_cpu_time_is_charged_to_the_caller() {
    let Some(mut site) = site() else { return };
    site.create("writer", &looper("api-patch", &json!({"cpu": "200m"})));
    wait_for_line(&mut site, "writer", "looping");

    // The metrics are sampled, so each reading follows a change.
    let mut charged = 0.0;
    let [(first, agent_before), (second, agent_after)] = [(); 2].map(|()| {
        charged = site.until("a new sample", |world| {
            std::thread::sleep(Duration::from_millis(500));
            metric(world, "container_cpu_usage_seconds_total", "writer").filter(|seconds| *seconds > charged + 1.0)
        });
        (charged, agent_cpu_seconds(&site))
    });

    // The guest's own part is about a third.
    assert!(second - first > 0.6 * (agent_after - agent_before), "{first} {second} {agent_before} {agent_after}");
}

#[test]
fn dns_outage_leaves_descriptors_and_other_servers_available() {
    if !is_isolated() {
        return;
    }
    let _silent = UdpSocket::bind("127.0.0.153:53").expect("bound");
    let mut world = World::without_agent(&[]);
    world.wrapper = &["prlimit", "--nofile=1024"];
    world.start();

    let asking = |server: &str| {
        let mut spec = looper("lookup", &json!({"cpu": "10m", "memory": "4Mi"}));
        spec["hostNetwork"] = json!(true);
        spec["dnsPolicy"] = json!("None");
        spec["dnsConfig"] = json!({"nameservers": [server], "options": [{"name": "timeout", "value": "5"}]});
        spec
    };
    let names = Vec::from_iter((0..90).map(|index| format!("waiting-{index}")));
    for name in &names {
        world.create(name, &asking("127.0.0.153"));
    }
    for name in &names {
        world.wait_until_running(name);
    }

    // Nothing listens on this address, so the lookup fails at once.
    world.create("other", &asking("127.0.0.154"));
    wait_for_line(&mut world, "other", "looping");

    // The first lookups time out after all their sockets have been open.
    world.event("waiting-0", "DNSLookupFailed", "127.0.0.153");
    for name in &names {
        let pod = world.pod(name).expect("it exists");
        assert!(pod["status"]["phase"] == "Running" && restarts(&pod) == 0, "{pod}");
    }
}

fn agent_cpu_seconds(world: &World) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", world.pid())).expect("a process");
    stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
}
