//! Helm with the chart that `helm create` generates, and with one whose revisions differ in their structure.

use husk_prerequisites::{HELM, find_program};
use husk_test_support::world::{PODS, World, is_ready};
use serde_json::{Value, json};

use crate::clients::cluster::{self, client, stdout};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";

#[test]
fn default_chart_is_installed_upgraded_and_removed() {
    let Some(program) = HELM.check_some(find_program("helm")) else { return };
    let Some(mut world) = cluster::start() else { return };
    let helm = |world: &World, line: &str| stdout(client(world, &program).args(line.split(' ')));
    let ready = |world: &World| world.get(DEPLOYMENT).expect("a response").ok()["status"]["readyReplicas"].take();

    helm(&world, "create web");
    assert!(helm(&world, "install web ./web --wait").contains("STATUS: deployed"));
    assert_eq!(ready(&world), 1);
    // The chart's test fetches the page through the Service.
    assert!(helm(&world, "test web").contains("Succeeded"));
    world.delete("web-test-connection");

    helm(&world, "upgrade web ./web --wait --set replicaCount=2 --set podLabels.stage=second");
    assert_eq!(ready(&world), 2);

    helm(&world, "rollback web 1 --wait");
    assert_eq!(ready(&world), 1);
    let template = world.get(DEPLOYMENT).expect("a response").ok()["spec"]["template"].take();
    assert!(template["metadata"]["labels"]["stage"].is_null(), "{template}");
    assert!(helm(&world, "history web").contains("Rollback to 1"));

    helm(&world, "uninstall web --wait");
    for path in
        [DEPLOYMENT, "/api/v1/namespaces/default/services/web", "/api/v1/namespaces/default/serviceaccounts/web"]
    {
        assert_eq!(world.get(path).expect("a response").code, 404, "{path}");
    }
    world.until("the pods are gone", |world| world.get(PODS)?.ok()["items"].as_array()?.is_empty().then_some(()));
    assert_eq!(helm(&world, "list --short").trim(), "");
}

/// Returns the specs of the gateway's Deployment and Service, once its only pod is ready and has logged `line`.
fn gateway(world: &mut World, line: &str) -> [Value; 2] {
    let pod = world.until(line, |world| {
        let pods = world.get(PODS)?.ok();
        let [pod] = pods["items"].as_array()?.as_slice() else { return None };
        let log = world.container_log(pod["metadata"]["name"].as_str()?, "app")?;
        (is_ready(pod) && log.trim() == line).then(|| pod.clone())
    });

    let paths = ["/apis/apps/v1/namespaces/default/deployments/gateway", "/api/v1/namespaces/default/services/gateway"];
    let specs = paths.map(|path| world.get(path).expect("a response").ok()["spec"].take());
    for field in ["containers", "initContainers", "volumes"] {
        assert_eq!(pod["spec"][field], specs[0]["template"]["spec"][field], "{field}");
    }
    specs
}

#[test]
fn probes_volumes_ports_and_init_containers_follow_the_revision() {
    let Some(program) = HELM.check_some(find_program("helm")) else { return };
    let Some(mut world) = cluster::start() else { return };
    let helm = |world: &World, line: &str| stdout(client(world, &program).args(line.split(' ')));
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/gateway-chart");
    std::os::unix::fs::symlink(chart, world.path("home").join("chart")).expect("a symlink");

    helm(&world, "install gateway ./chart --wait");
    let first = gateway(&mut world, "from-config-map migrate");

    helm(&world, "upgrade gateway ./chart --wait --set persistent=true");
    let [deployment, service] = gateway(&mut world, "plain backup migrate");
    let pod = &deployment["template"]["spec"];
    let app = &pod["containers"][0];
    assert_eq!(pod["volumes"], json!([{"name": "data", "persistentVolumeClaim": {"claimName": "gateway"}}]));
    assert_eq!(app["env"], json!([{"name": "MODE", "value": "plain"}]));
    assert_eq!(
        app["ports"],
        json!([{"containerPort": 1883, "protocol": "UDP"}, {"containerPort": 1883, "protocol": "TCP"}])
    );
    assert!(app["livenessProbe"]["httpGet"].is_object() && app["livenessProbe"]["tcpSocket"].is_null(), "{app}");
    assert!(app["readinessProbe"]["exec"].is_object(), "{app}");
    assert_eq!([&service["ports"][0]["name"], &service["ports"][1]["name"]], ["discovery", "mqtt"]);
    assert_eq!(service["ports"][1]["nodePort"], first[1]["ports"][0]["nodePort"]);

    helm(&world, "rollback gateway 1 --wait");
    assert_eq!(gateway(&mut world, "from-config-map migrate"), first);
    // The template is the first one again, so its ReplicaSet is reused.
    let sets = world.get("/apis/apps/v1/namespaces/default/replicasets").expect("a response").ok();
    assert_eq!(sets["items"].as_array().map(Vec::len), Some(2));
}
