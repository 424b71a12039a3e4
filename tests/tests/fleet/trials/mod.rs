//! Bad releases, after which a node runs the last good version. Joined and standalone nodes get the same ones.

mod joined;
mod standalone;

use std::fs;
use std::path::Path;

use husk_test_support::world::{PODS, World, is_ready};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const TRAP: &str = r#"(module (memory (export "memory") 1) (func (export "_start") unreachable))"#;
const IMPORT: &str = r#"(module (import "no" "such" (func)) (memory (export "memory") 1) (func (export "_start")))"#;

/// Writes the modules `trap` and `import`, and returns the value of `husk.images` for them.
fn bad_images(dir: &Path) -> Value {
    let mut images = json!({});
    for (name, text) in [("trap", TRAP), ("import", IMPORT)] {
        let path = dir.join(format!("{name}.wat"));
        fs::write(&path, text).expect("written");
        images[name] = json!(path);
    }
    images
}

/// Returns seventeen mistakes by name, in the form that [`workload`] takes. The first six never reach a joined node, and
/// the next six fail their preparation there.
fn mistakes() -> Vec<(&'static str, Value)> {
    let container = |fields: Value| json!({"container": fields});
    let mounted = |kind: &str, source: Value| json!({"volumes": [{"name": "v", kind: source}], "container": {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}});
    let key = json!({"secretKeyRef": {"name": "broker", "key": "typo"}});

    vec![
        ("peripheral", container(json!({"resources": {"limits": {"serial.husk.dev/rs458": 1}}}))),
        ("claim", mounted("persistentVolumeClaim", json!({"claimName": "typo"}))),
        ("account", json!({"serviceAccountName": "typo"})),
        ("class", json!({"runtimeClassName": "typo"})),
        ("memory", container(json!({"resources": {"requests": {"memory": "900Ti"}}}))),
        ("cpu", container(json!({"resources": {"requests": {"cpu": "5000"}}}))),
        ("tag", container(json!({"image": "typo", "imagePullPolicy": "Never"}))),
        ("import", container(json!({"image": "import"}))),
        ("map", mounted("configMap", json!({"name": "typo"}))),
        ("secret", container(json!({"envFrom": [{"secretRef": {"name": "typo"}}]}))),
        ("key", container(json!({"env": [{"name": "A", "valueFrom": key}]}))),
        ("path", mounted("hostPath", json!({"path": "/no/such/directory", "type": "Directory"}))),
        ("unit", container(json!({"resources": {"limits": {"memory": "16m"}}}))),
        ("init", json!({"initContainers": [{"name": "init", "image": "trap"}]})),
        ("root", container(json!({"securityContext": {"runAsNonRoot": true, "runAsUser": 0}}))),
        ("crash", crash()),
        ("unready", container(json!({"readinessProbe": {"tcpSocket": {"port": 9}}}))),
    ]
}

fn crash() -> Value {
    json!({"container": {"image": "trap"}})
}

/// Returns the changes with which a pod reads a key of the Secret `broker`, from a variable and from a volume.
fn reading(key: &str, image: &str) -> Value {
    json!({
        "volumes": [{"name": "v", "secret": {"secretName": "broker", "items": [{"key": key, "path": "key"}]}}],
        "container": {
            "image": image, "volumeMounts": [{"name": "v", "mountPath": "/v"}],
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "broker", "key": key}}}],
        },
    })
}

fn secret(key: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "broker"}, "data": {key: "MQ=="}})
}

/// Returns a workload on trial. `changes` has fields of the pod's spec, and those of its container under `container`.
fn workload(kind: &str, name: &str, release: &str, changes: &Value) -> Value {
    let mut spec = changes.clone();
    let mut container = spec.as_object_mut().and_then(|spec| spec.remove("container")).unwrap_or_default();
    container["name"] = "app".into();
    if container["image"].is_null() {
        container["image"] = "pause".into();
    }
    spec["containers"] = json!([container]);
    spec["terminationGracePeriodSeconds"] = 1.into();
    spec["tolerations"] = json!([{"key": "husk.dev/runtime", "operator": "Exists"}]);

    let annotations = json!({"husk.dev/trial": "5s", "husk.dev/trial-deadline": "45s", "husk.dev/hand-over": "5s", "release": release});
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": spec});
    json!({
        "apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    })
}

fn without_trial(mut workload: Value) -> Value {
    let annotations = &mut workload["spec"]["template"]["metadata"]["annotations"];
    *annotations = json!({"release": annotations["release"]});
    workload
}

/// Returns the pods of a workload on the node itself.
fn local_pods(world: &World, name: &str) -> Vec<Value> {
    let list = world.get(&format!("{PODS}?labelSelector=app%3D{name}")).expect("a response").ok();
    list["items"].as_array().cloned().unwrap_or_default()
}

/// Returns `True` for a committed pod, and otherwise the reason of its condition.
pub(super) fn state(pod: &Value) -> &str {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let condition = conditions.find(|it| it["type"] == "husk.dev/Committed").unwrap_or(&Value::Null);
    condition["reason"].as_str().or(condition["status"].as_str()).unwrap_or_default()
}

/// Waits until a release is ready on the node in the given state, and returns its pod.
fn runs(world: &mut World, name: &str, release: &str, expected: &str) -> Value {
    world.until(&format!("release {release} of {name} in the state {expected:?}"), |world| {
        local_pods(world, name).into_iter().find(|pod| {
            let is_live = is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null();
            is_live && pod["metadata"]["annotations"]["release"] == release && state(pod) == expected
        })
    })
}

/// Waits until no pod of a workload has this pod's uid.
fn ends(world: &mut World, name: &str, pod: &Value) {
    let is_other = |other: &Value| other["metadata"]["uid"] != pod["metadata"]["uid"];
    world.until(&format!("the end of a pod of {name}"), |world| {
        local_pods(world, name).iter().all(is_other).then_some(())
    });
}

/// Returns a ConfigMap with the unit of a meter.
fn map(unit: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "map"}, "data": {"unit": unit}})
}

/// Returns a guest that is always ready, and works while its map has the unit in the file `site/unit`.
fn poller(site: &Path, release: &str) -> Value {
    let script = r#"while :; do
        if [ "$(cat /map/unit)" = "$(cat /site/unit)" ]; then echo "husk.dev/working: 1/1"
        else echo "husk.dev/working: 0/1 unit $(cat /map/unit) is silent"; fi
        sleep 1
    done"#;
    let changes = json!({
        "volumes": [{"name": "map", "configMap": {"name": "map"}}, {"name": "site", "hostPath": {"path": site}}],
        "container": {
            "image": "busybox", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "map", "mountPath": "/map"}, {"name": "site", "mountPath": "/site"}],
        },
    });

    let mut set = workload("DaemonSet", "app", release, &changes);
    let annotations = &mut set["spec"]["template"]["metadata"]["annotations"];
    annotations["husk.dev/trial"] = "8s".into();
    annotations["husk.dev/trial-deadline"] = "15s".into();
    set
}

/// Waits until a release runs in a comparison, and then until `next` has returned without a verdict.
fn is_compared_with(world: &mut World, name: &str, release: &str, next: &str) -> Value {
    let stand_in = runs(world, name, release, "OnTrial");
    assert!(stand_in["status"]["conditions"].to_string().contains("container app reports 0/1"), "{stand_in}");
    waits(world, name, next)
}

/// Waits until a release runs although it does not work.
fn waits(world: &mut World, name: &str, release: &str) -> Value {
    world.until(&format!("release {release} of {name} to wait"), |world| {
        local_pods(world, name).into_iter().find(|pod| {
            let conditions = pod["status"]["conditions"].to_string();
            let is_waiting =
                conditions.contains("waiting: container app reports 0/1") && conditions.contains("husk.dev/Waiting");
            is_waiting && pod["metadata"]["annotations"]["release"] == release && state(pod) == "OnTrial"
        })
    })
}

/// Takes a node through a good and a wrong edit, and through a release during an outage. `logs` reads the log of a
/// reverted pod, if the source still has that.
fn play_edits_and_outages(
    world: &mut World,
    apply: &dyn Fn(&World, &Value),
    logs: &dyn Fn(&World, &str) -> Option<String>,
) {
    world.seed_code_cache();
    let site = world.path("site");
    fs::create_dir(&site).expect("created");
    let set_meter = |unit: &str| fs::write(site.join("unit"), unit).expect("written");
    let name = |pod: &Value| pod["metadata"]["name"].as_str().expect("a name").to_owned();

    set_meter("1");
    apply(world, &map("1"));
    apply(world, &poller(&site, "1"));
    let first = runs(world, "app", "1", "True");

    apply(world, &map("2"));
    runs(world, "app", "1", "OnTrial");
    set_meter("2");
    assert_eq!(runs(world, "app", "1", "True")["metadata"]["uid"], first["metadata"]["uid"]);

    apply(world, &map("3"));
    let restored = name(&runs(world, "app", "1", "Reverted"));
    world.until("the committed edit", |world| world.container_log(&restored, "app").filter(|log| log.contains("1/1")));
    assert!(world.husk_stdout(&["logs", "-p", &restored]).contains("husk.dev/working: 0/1 unit 3"));
    assert!(world.husk_stdout(&["get", "pods"]).contains("Reverted"));

    apply(world, &map("2"));
    runs(world, "app", "1", "True");

    // A chart ships a wrong map with a new template.
    apply(world, &map("5"));
    apply(world, &poller(&site, "wrong"));
    let failed = name(&runs(world, "app", "wrong", "OnTrial"));
    runs(world, "app", "1", "Reverted");
    assert!(logs(world, &failed).is_none_or(|log| log.contains("husk.dev/working: 0/1 unit 5")));

    // The outage begins during the trial.
    apply(world, &map("2"));
    apply(world, &poller(&site, "2"));
    runs(world, "app", "2", "OnTrial");
    set_meter("off");
    is_compared_with(world, "app", "1", "2");
    set_meter("2");
    let second = name(&runs(world, "app", "2", "True"));

    // It begins before the trial.
    set_meter("off");
    world.until("the outage", |world| world.container_log(&second, "app").filter(|log| log.matches("0/1").count() > 2));
    apply(world, &poller(&site, "3"));
    waits(world, "app", "3");
    set_meter("2");
    runs(world, "app", "3", "True");

    // It hides a wrong edit, until a later comparison.
    set_meter("off");
    apply(world, &map("4"));
    waits(world, "app", "3");
    set_meter("2");
    let restored = name(&runs(world, "app", "3", "Reverted"));
    world.until("the good map", |world| world.container_log(&restored, "app").filter(|log| log.contains("1/1")));
}

/// Asserts that a pod whose Secret was deleted survives a power cut, without a revert.
fn restarts_unchanged<N>(node: &mut N, first: &Value, world: &dyn Fn(&mut N) -> &mut World, cut_power: fn(&mut N)) {
    let is_pinned = |pod: &Value| pod["metadata"]["annotations"]["husk.dev/kept"].is_string();
    world(node).until("the pin", |world| local_pods(world, "app").into_iter().find(is_pinned));

    cut_power(node);
    let has_restarted = |pod: &Value| is_ready(pod) && pod["status"]["containerStatuses"][0]["restartCount"] != 0;
    let pod = world(node).until("the restart", |world| local_pods(world, "app").into_iter().find(has_restarted));
    assert_eq!((&pod["metadata"]["uid"], state(&pod)), (&first["metadata"]["uid"], "True"));
}
