//! `husk fleet rollout -f`.

use husk_control_plane::{Options, Process, wait_for};
use serde_json::{Value, json};

use crate::fleet::plant::{DAEMON_SETS, Plant};
use crate::fleet::site::Site;

/// Manifests that have nothing for Husk but a short trial.
const PLAIN: &str = "
{apiVersion: v1, kind: ConfigMap, metadata: {name: meter}, data: {MODE: first}}
---
{apiVersion: v1, kind: Service, metadata: {name: meter}, spec: {ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: meter}
spec:
  revisionHistoryLimit: 0
  selector: {matchLabels: {app: meter}}
  template:
    metadata: {labels: {app: meter}, annotations: {husk.dev/trial: 2s}}
    spec:
      nodeSelector: {}
      terminationGracePeriodSeconds: 1
      containers: [{name: meter, image: pause, envFrom: [{configMapRef: {name: meter}}]}]
";

fn template(plant: &Plant) -> Value {
    plant.fleet.plane.get(&format!("{DAEMON_SETS}/meter"))["spec"]["template"].take()
}

#[test]
fn plain_manifests_change_safely() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    let devices = ["pump-1", "pump-2"].map(|name| plant.add_device(name, &json!({})));
    devices.iter().for_each(|device| drop(plant.wait_for_node(&device.name)));
    let get = |path: &str| plant.fleet.plane.get(&format!("/api/v1/namespaces/default/{path}"));

    let broken = |manifest: &str| manifest.replace("nodeSelector: {}", "serviceAccountName: absent");
    plant.roll_out(&broken(PLAIN), " --retry-time 2s", 1, &["\"absent\" not found", "no template to restore"]);
    plant.roll_out(PLAIN, "", 0, &["2 of 2 done"]);
    let first = template(&plant);

    let second = PLAIN.replace("first", "second").replace("port: 80", "port: 81");
    plant.roll_out(&second.replace("dev/trial", "dev/trail"), "", 2, &["mean husk.dev/trial?"]);
    let second = second.replace(", annotations: {husk.dev/trial: 2s}", "");
    let narrowed = second.replace("nodeSelector: {}", "nodeSelector: {kubernetes.io/hostname: pump-1}");
    plant.roll_out(&second, " --dry-run", 0, &["MODE: first -> second", "80 -> 81"]);
    plant.roll_out(&narrowed, "", 2, &["would lose the nodes pump-2"]);
    plant.roll_out(&narrowed.replace("pump-1", "typo"), " --remove-nodes", 2, &["none of the 2 selected nodes"]);
    plant.roll_out(&second.replace("DaemonSet", "Deployment"), "", 2, &["without canaries"]);
    plant.roll_out(&second.replace("app: meter", "app: other"), "", 2, &["immutable"]);
    assert_eq!(template(&plant), first);

    // Neither an interruption nor a second bad release makes the command forget the good template.
    plant.write("bad.yaml", &broken(PLAIN));
    let interrupted = Process::spawn(plant.command("fleet rollout -f bad.yaml"), &plant.path("bad.log"));
    wait_for("the deletion of the canary's pod", || (plant.fleet.pods("meter").len() == 1).then_some(()));
    drop(interrupted);
    plant.roll_out(&broken(&second), " --retry-time 10s", 1, &["a canary has failed", "is restored"]);
    assert_eq!(template(&plant), first);
    assert_eq!(get("services/meter")["spec"]["ports"][0]["port"], 80);

    plant.roll_out(&second, "", 0, &["canaries: ", "wave: ", "2 of 2 done"]);
    assert_eq!(template(&plant)["metadata"]["annotations"]["husk.dev/trial"], "2s");
    assert_eq!(get("services/meter")["spec"]["ports"][0]["port"], 81);

    plant.roll_out(&narrowed, " --remove-nodes", 0, &["loses these nodes at once: pump-2", "1 of 1 done"]);
    let versions = get("configmaps?labelSelector=husk.dev/rollout")["items"].take();
    assert!(versions[0]["data"]["MODE"] == "second" && versions[1].is_null(), "{versions}");
}

/// Returns a server and its client. The client reports whether the Service has the port that the server has.
fn pair(version: u32, client: &str, target_port: u16) -> String {
    let set = |name: &str, container: Value| {
        let meta = json!({"labels": {"app": name}, "annotations": {"husk.dev/trial": "6s"}});
        let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": meta, "spec": spec}});
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec})
    };
    let env = json!([{"name": "RULE", "value": format!("a -> {version} && <b>")}]);
    let ports = json!([{"port": 80, "targetPort": target_port}]);
    let spec = json!({"selector": {"app": "server"}, "ports": ports});

    let server = json!({"name": "app", "image": "hello-http", "env": env, "ports": [{"containerPort": 8080}]});
    let client = json!({"name": "app", "image": "busybox", "env": env, "command": ["sh", "-c", client]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "api"}, "spec": spec});
    [service, set("server", server), set("client", client)].map(|it| it.to_string()).join("\n---\n")
}

#[test]
fn failure_restores_everything_in_the_file() {
    const CALLS: &str = "while true; do wget -q -T 1 -O /dev/null http://api/ && state=ok || state=failed; \
        echo husk.dev/duties: api=$state; sleep 1; done";

    let Some(plant) = Plant::start(Options::default()) else { return };
    let device = plant.add_device("pump-1", &json!({}));
    device.world.seed_code_cache();
    plant.wait_for_node(&device.name);

    let rules = || {
        let rule = |pod: &Value| pod["spec"]["containers"][0]["env"][0]["value"].clone();
        Vec::from_iter(device.running().iter().map(rule))
    };
    let wait_for_first = || wait_for("two pods of version 1", || (rules() == ["a -> 1 && <b>"; 2]).then_some(()));
    let service = |name: &str| format!("/api/v1/namespaces/default/services{name}");
    plant.roll_out(&pair(1, CALLS, 8080), "", 0, &["1 of 1 done"]);

    let added = "\n---\n{apiVersion: v1, kind: Service, metadata: {name: added}, spec: {ports: [{port: 80}]}}";
    let expected = ["daemonset/server: the previous template is restored", "service/added: deleted"];
    plant.roll_out(&(pair(2, "exit 1", 8080) + added), " --retry-time 30s", 1, &expected);
    wait_for_first();
    assert!(!plant.fleet.plane.get(&service("")).to_string().contains("added"));

    let expected = ["fails a duty", "service/api: the previous version is restored"];
    plant.roll_out(&pair(1, CALLS, 8081), " --retry-time 10s", 1, &expected);
    assert_eq!(plant.fleet.plane.get(&service("/api"))["spec"]["ports"][0]["targetPort"], 8080);
    wait_for_first();
}

#[test]
fn each_changed_map_needs_a_node_that_reads_it() {
    let controller_args = ["--node-monitor-grace-period=25s", "--node-monitor-period=2s"].map(String::from).to_vec();
    let Some(plant) = Plant::start(Options { controller_args, ..Options::default() }) else { return };
    let devices = ["pump-1", "pump-2"].map(|name| plant.add_device(name, &json!({})));
    devices.iter().for_each(|device| drop(plant.wait_for_node(&device.name)));
    let maps =
        |default: &str, own: &str| PLAIN.replace("MODE: first", &format!("map.yaml: {default}, pump-1.yaml: {own}"));

    plant.roll_out(&maps("a", "a"), "", 0, &["2 of 2 done"]);
    plant.roll_out(&maps("b", "a"), "", 0, &["canaries: pump-2, pump-1"]);

    devices[0].link.cut();
    wait_for("the outage", || (plant.status()[0]["status"] == "Offline").then_some(()));
    for _ in 0..2 {
        plant.roll_out(&maps("b", "b"), "", 1, &["for pump-1 has not been tried"]);
    }
}

#[test]
fn release_waits_for_a_meter_that_is_off() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    let Some(mut site) = Site::start(&plant, &["pump-1"]) else { return };
    let _device = site.add_gateway(&plant, "pump-1");
    plant.wait_for_node("pump-1");

    let first = site.manifest.replace("trial: 60s", "trial: 3s");
    plant.roll_out(&first, "", 0, &["1 of 1 done"]);
    site.stop_meter();
    wait_for("the outage", || plant.husk("fleet status").contains("Failing").then_some(()));

    let second =
        first.replace("energy", "total").replace("trial: 3s", "trial: 3s\n        husk.dev/trial-deadline: 30s");
    plant.roll_out(&second, "", 1, &["no verdict from pump-1"]);

    site.start_meter();
    wait_for("the commit", || (plant.status()[0]["workloads"][0]["state"] == "Current").then_some(()));
    assert!(site.next_reading("pump-1").values["total"].is_number());
    plant.roll_out(&second, "", 0, &["1 of 1 done"]);
}
