//! Preemption, RuntimeClasses, pod groups, draining and status writes, with the real agent.

use std::io::{BufRead, BufReader};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::{io, thread};

use husk_kubectl::{CommandOutput, Kubectl};
use husk_test_support::world::{PODS, World, is_ready, shell};
use serde_json::{Value, json};

const NODE: &str = "/api/v1/nodes/edge-7";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const PRIORITY_CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const RUNTIME_CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";
const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups";
const COMPOSITES: &str = "/apis/scheduling.k8s.io/v1alpha3/namespaces/default/compositepodgroups";

/// Creates an object with the given top-level fields. The version is taken from the path.
fn create(world: &World, path: &str, kind: &str, name: &str, mut object: Value) {
    let version: Vec<&str> = path.split('/').skip(2).take(2).collect();
    (object["apiVersion"], object["kind"]) = (version.join("/").into(), kind.into());
    object["metadata"] = json!({"name": name});
    world.send("POST", path, &object).ok();
}

/// Creates a sleeping pod with additional fields in its spec. Its label `app` is its name up to the first dash.
fn create_pod(world: &World, name: &str, fields: Value) {
    let mut spec = shell("sleep 1000");
    spec.as_object_mut().expect("a spec").extend(fields.as_object().expect("fields").clone());
    let metadata = json!({"name": name, "labels": {"app": name.split('-').next()}});
    world.send("POST", PODS, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).ok();
}

/// Creates a budget for the pods with this `app` label, and waits until it counts `healthy` of them.
fn create_budget(world: &mut World, app: &str, min_available: i32, healthy: i32) {
    let spec = json!({"minAvailable": min_available, "selector": {"matchLabels": {"app": app}}});
    create(world, BUDGETS, "PodDisruptionBudget", app, json!({"spec": spec}));
    world.until("the budget has a status", |world| {
        (world.get(&format!("{BUDGETS}/{app}"))?.ok()["status"]["currentHealthy"] == healthy).then_some(())
    });
}

fn condition(object: &Value, kind: &str) -> Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).cloned().unwrap_or_default()
}

/// Waits until a pod is pending with a `PodScheduled` message that contains the text.
fn wait_until_pending(world: &mut World, name: &str, text: &str) {
    let pod = world.pod_until(name, |pod| {
        condition(pod, "PodScheduled")["message"].as_str().is_some_and(|message| message.contains(text))
    });
    assert_eq!(json!([pod["status"]["phase"], condition(&pod, "PodScheduled")["status"]]), json!(["Pending", "False"]));
}

/// Forwards a loopback port to the agent's socket, which `kubectl` cannot use directly.
pub(crate) fn tcp_proxy(world: &World) -> SocketAddr {
    let (listener, socket) = (TcpListener::bind("127.0.0.1:0").expect("a port"), world.path("husk.sock"));
    let address = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let Ok(mut agent) = UnixStream::connect(&socket) else { continue };
            let (mut from_agent, mut to_client) =
                (agent.try_clone().expect("a copy"), client.try_clone().expect("a copy"));
            thread::spawn(move || (io::copy(&mut client, &mut agent), agent.shutdown(Shutdown::Write)));
            thread::spawn(move || (io::copy(&mut from_agent, &mut to_client), to_client.shutdown(Shutdown::Write)));
        }
    });
    address
}

// spec: META-08
#[test]
fn preemption_respects_policy_and_budgets() {
    let mut world = World::configured("maxPods: 2\n");
    create(&world, PRIORITY_CLASSES, "PriorityClass", "high", json!({"value": 100}));
    create(&world, PRIORITY_CLASSES, "PriorityClass", "polite", json!({"value": 50, "preemptionPolicy": "Never"}));
    // Without its budget, the pod with the lower priority would be the victim.
    create_pod(&world, "guarded", json!({"priority": -1}));
    create_pod(&world, "victim", json!({}));
    world.send("PATCH", &format!("{PODS}/victim"), &json!({"metadata": {"finalizers": ["example.com/keep"]}})).ok();
    world.wait_until_running("guarded");
    world.wait_until_running("victim");
    create_budget(&mut world, "guarded", 1, 1);

    create_pod(&world, "polite", json!({"priorityClassName": "polite"}));
    wait_until_pending(&mut world, "polite", "Too many pods");
    assert_eq!(world.wait_until_running("victim")["metadata"]["deletionTimestamp"], Value::Null);

    create_pod(&world, "urgent", json!({"priorityClassName": "high"}));
    let urgent = world.wait_until_running("urgent");
    assert_eq!(world.wait_until_running("guarded")["metadata"]["deletionTimestamp"], Value::Null);
    let victim = world.pod_until("victim", |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(condition(&victim, "DisruptionTarget")["reason"], "PreemptionByScheduler");
    assert!(victim["metadata"]["deletionTimestamp"].is_string(), "{victim}");
    world.event("victim", "Preempted", urgent["metadata"]["uid"].as_str().expect("a uid"));
    world.send("PATCH", &format!("{PODS}/victim"), &json!({"metadata": {"finalizers": null}})).ok();
    world.wait_until_gone("victim");

    // A budget is only a preference.
    create_pod(&world, "next", json!({"priorityClassName": "high"}));
    world.wait_until_running("next");
    world.wait_until_gone("guarded");
    wait_until_pending(&mut world, "polite", "Too many pods");
}

// spec: META-09
#[test]
fn runtime_class_affects_admission() {
    let mut world = World::new(&[]);
    for (name, class) in [
        ("heavy", json!({"handler": "spin", "overhead": {"podFixed": {"memory": "1Pi"}}})),
        ("picky", json!({"handler": "wasmtime", "scheduling": {"nodeSelector": {"wasm": "yes"}}})),
        ("gvisor", json!({"handler": "runsc"})),
    ] {
        create(&world, RUNTIME_CLASSES, "RuntimeClass", name, class);
    }
    for name in ["heavy", "picky", "gvisor", "missing"] {
        create_pod(&world, name, json!({"runtimeClassName": name}));
    }
    wait_until_pending(&mut world, "heavy", "Insufficient memory");
    wait_until_pending(&mut world, "picky", "node affinity/selector");
    world.event("gvisor", "UnknownRuntimeHandler", "no runtime for \"runsc\" is configured");
    world.send("PATCH", NODE, &json!({"metadata": {"labels": {"wasm": "yes"}}})).ok();
    for name in ["picky", "gvisor", "missing"] {
        world.wait_until_running(name);
    }
}

fn join(world: &World, name: &str, group: &str) {
    create_pod(world, name, json!({"schedulingGroup": {"podGroupName": group}}));
}

fn wait_for_group(world: &mut World, path: &str, kind: &str, status: &str) {
    world.until(path, |world| (condition(&world.get(path)?.ok(), kind)["status"] == status).then_some(()));
}

// spec: META-11
#[test]
fn gang_starts_together_after_restart() {
    let mut world = World::configured("featureGates: {GenericWorkload: true}\nmaxPods: 3\n");
    join(&world, "single", "basic");
    wait_until_pending(&mut world, "single", "waiting for PodGroup \"basic\"");
    create(&world, GROUPS, "PodGroup", "basic", json!({"spec": {"schedulingPolicy": {"basic": {}}}}));
    world.wait_until_running("single");

    create(&world, GROUPS, "PodGroup", "gang", json!({"spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}}));
    let (members, gang) = (["a", "b", "c"], format!("{GROUPS}/gang"));
    members.iter().for_each(|name| join(&world, name, "gang"));
    wait_for_group(&mut world, &gang, "PodGroupInitiallyScheduled", "False");
    for is_restarted in [false, true] {
        if is_restarted {
            world.kill();
            world.start();
            world.wait_until_running("single");
        }
        wait_until_pending(&mut world, "a", "only 2 of the 3 pods");
        wait_until_pending(&mut world, "b", "only 2 of the 3 pods");
        wait_until_pending(&mut world, "c", "Too many pods");
    }
    world.delete("single");
    for name in members {
        world.wait_until_running(name);
    }
    wait_for_group(&mut world, &gang, "PodGroupInitiallyScheduled", "True");
}

// spec: META-11
#[test]
fn composite_gang_waits_for_its_groups() {
    let mut world = World::configured("featureGates: {GenericWorkload: true}\n");
    let workload = json!({"workloadName": "training", "templateName": "workers"});
    let child = json!({"spec": {
        "schedulingPolicy": {"gang": {"minCount": 1}}, "parentCompositePodGroupName": "all", "workloadRef": workload,
    }});
    create(&world, GROUPS, "PodGroup", "first", child.clone());
    join(&world, "a", "first");
    wait_until_pending(&mut world, "a", "waiting for CompositePodGroup \"all\"");
    let parent = json!({"spec": {"schedulingPolicy": {"gang": {"minGroupCount": 2}}, "workloadRef": workload}});
    create(&world, COMPOSITES, "CompositePodGroup", "all", parent);
    wait_until_pending(&mut world, "a", "1 of the 2 groups");
    create(&world, GROUPS, "PodGroup", "second", child);
    join(&world, "b", "second");
    world.wait_until_running("a");
    world.wait_until_running("b");
    wait_for_group(&mut world, &format!("{COMPOSITES}/all"), "CompositePodGroupInitiallyScheduled", "True");
}

// spec: DISR-03
#[test]
fn drain_retries_until_budget_allows() {
    let Some(program) = husk_prerequisites::kubectl::newest() else { return };
    let mut world = World::new(&[]);
    let kubectl = Kubectl::new(&program, tcp_proxy(&world));
    let run =
        |arguments: &[&str]| CommandOutput::from(kubectl.command(arguments).output().expect("kubectl starts")).ok();
    for name in ["web-a", "web-b", "other"] {
        create_pod(&world, name, json!({}));
        world.wait_until_running(name);
    }
    create_budget(&mut world, "web", 2, 2);

    let drain = ["drain", "edge-7", "--force", "--timeout=200s"];
    let mut draining = kubectl.command(&drain).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut stderr = BufReader::new(draining.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let refusal = stderr.find(|line| line.contains("will retry after")).expect("an eviction is refused");
    assert!(refusal.contains("Cannot evict pod as it would violate the pod's disruption budget"), "{refusal}");
    world.wait_until_gone("other");
    create_pod(&world, "replacement", json!({}));
    assert!(is_ready(&world.pod("web-a").expect("kept")) && is_ready(&world.pod("web-b").expect("kept")));
    world.send("PATCH", &format!("{BUDGETS}/web"), &json!({"spec": {"minAvailable": 0}})).ok();
    let rest: Vec<String> = stderr.collect();
    assert!(draining.wait().expect("it ends").success(), "{rest:#?}");

    // The pending pod is not on the node, so a second drain has nothing to evict.
    assert!(!run(&["drain", "edge-7", "--timeout=200s"]).contains("evict"));
    assert_eq!(run(&["get", "pods", "-o", "name"]), "pod/replacement\n");
    let tolerations = json!([{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]);
    create_pod(&world, "daemon", json!({"tolerations": tolerations}));
    world.wait_until_running("daemon");
    assert_eq!(world.terminate(), Some(0));
    world.start();
    world.wait_until_running("daemon");
    wait_until_pending(&mut world, "replacement", "node(s) were unschedulable");

    assert_eq!(run(&["uncordon", "edge-7"]), "node/edge-7 uncordoned\n");
    world.pod_until("replacement", |pod| is_ready(pod) && pod["spec"]["nodeName"] == "edge-7");
    assert_eq!(run(&["cordon", "edge-7"]), "node/edge-7 cordoned\n");
}

// spec: COND-05
#[test]
fn node_restores_its_conditions() {
    let mut world = World::new(&[]);
    create_pod(&world, "web", json!({}));
    world.wait_until_running("web");
    let conditions = json!([{"type": "Ready", "status": "False"}, {"type": "example.com/checked", "status": "True"}]);
    let status = json!({"status": {"conditions": conditions, "reason": "Manual", "message": "by hand"}});
    assert!(!is_ready(&world.send("PATCH", &format!("{PODS}/web/status"), &status).ok()));
    let pod = world.wait_until_running("web");
    assert_eq!(condition(&pod, "example.com/checked")["status"], "True");
    assert_eq!(json!([pod["status"]["reason"], pod["status"]["message"]]), json!(["Manual", "by hand"]));
}

#[test]
fn binding_of_a_pending_pod_survives_a_crash() {
    let mut world = World::new(&[]);
    create_pod(&world, "bare", json!({"nodeSelector": {"disk": "ssd"}}));
    let mut template = json!({"metadata": {"labels": {"app": "set"}}, "spec": shell("sleep 1000")});
    template["spec"]["nodeSelector"] = json!({"disk": "ssd"});
    let spec = json!({"selector": {"matchLabels": {"app": "set"}}, "template": template});
    create(&world, "/apis/apps/v1/namespaces/default/statefulsets", "StatefulSet", "set", json!({"spec": spec}));

    let names = ["bare", "set-0"];
    for name in names {
        world.pod_until(name, |pod| pod["spec"]["nodeName"].is_null());
        let binding = json!({"metadata": {"name": name}, "target": {"name": "edge-7"}});
        world.send("POST", &format!("{PODS}/{name}/binding"), &binding).ok();
        wait_until_pending(&mut world, name, "didn't match");
    }

    world.kill();
    world.start();
    for name in names {
        wait_until_pending(&mut world, name, "didn't match");
        assert_eq!(world.pod(name).expect("a pod")["spec"]["nodeName"], "edge-7");
    }

    world.send("PATCH", NODE, &json!({"metadata": {"labels": {"disk": "ssd"}}})).ok();
    for name in names {
        world.wait_until_running(name);
    }
}

#[test]
fn mounted_token_names_the_node() {
    let mut world = World::new(&[]);
    world.create("web", &shell("cat /var/run/secrets/kubernetes.io/serviceaccount/token; echo; sleep 1000"));
    let token = world.until("the token", |world| world.container_log("web", "app").filter(|log| log.starts_with("ey")));

    let review = json!({"spec": {"token": token.trim()}});
    let review = world.send("POST", "/apis/authentication.k8s.io/v1/tokenreviews", &review).ok();
    let extra = &review["status"]["user"]["extra"];
    let node = world.get(NODE).expect("a response").ok();
    for field in ["name", "uid"] {
        assert_eq!(extra[format!("authentication.kubernetes.io/node-{field}")][0], node["metadata"][field]);
    }
}
