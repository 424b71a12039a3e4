//! Helm with the chart that `helm create` generates.

use husk_prerequisites::{HELM, find_program};

use crate::cluster::{self, client, stdout};
use crate::world::{PODS, World};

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
