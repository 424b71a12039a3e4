//! LimitRanges, ResourceQuotas, extended resources and the binding of pods, with the real agent.

use husk_test_support::world::{PODS, World, is_ready, shell};
use serde_json::{Value, json};

use crate::agent::static_pods::write_manifest;

const NODE: &str = "/api/v1/nodes/edge-7";
const QUOTA: &str = "/api/v1/namespaces/default/resourcequotas/q";
const APP: &str = "
{apiVersion: v1, kind: LimitRange, metadata: {name: r}, spec: {limits: [{type: Container, default: {memory: 24Mi}}]}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: 1, limits.memory: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: app, image: pause}]}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 9}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
";
const STATIC_POD: &str =
    "{apiVersion: v1, kind: Pod, metadata: {name: fixed}, spec: {containers: [{name: app, image: pause}]}}";

fn wait_for(world: &mut World, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    world.until(path, |world| world.get(path).filter(|it| it.code == 200).map(|it| it.ok()).filter(|it| wanted(it)))
}

fn wait_for_use(world: &mut World, pods: &str, memory: &str) {
    wait_for(world, QUOTA, |quota| quota["status"]["used"] == json!({"pods": pods, "limits.memory": memory}));
}

#[test]
fn limits_from_a_file_apply_to_workloads_but_not_to_static_pods() {
    let mut world = World::new(&[]);
    write_manifest(&world, "app.yaml", APP);
    wait_for_use(&mut world, "1", "24Mi");
    wait_for(&mut world, "/apis/apps/v1/namespaces/default/deployments/web", |deployment| {
        deployment["status"]["conditions"].to_string().contains("exceeded quota: q, requested: pods=1")
    });
    wait_for(&mut world, "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/web", |_| true);
    wait_for(&mut world, "/apis/networking.k8s.io/v1/namespaces/default/ingresses/web", |_| true);

    write_manifest(&world, "fixed.yaml", STATIC_POD);
    world.wait_until_running("fixed-edge-7");
    wait_for_use(&mut world, "2", "24Mi");

    world.kill();
    world.start();
    wait_for_use(&mut world, "2", "24Mi");
    write_manifest(&world, "app.yaml", &APP.replace("pods: 1", "pods: 3"));
    wait_for_use(&mut world, "3", "48Mi");
}

#[test]
fn pod_is_bound_once_its_extended_resource_exists() {
    let mut world = World::new(&[]);
    let mut spec = shell("sleep 1000");
    spec["containers"][0]["resources"] = json!({"limits": {"example.com/slot": 1}});
    let is_unschedulable = |pod: &Value| pod["status"]["conditions"][0]["reason"] == "Unschedulable";
    let set_slots = |world: &World, slots: Value| {
        world.send("PATCH", &format!("{NODE}/status"), &json!({"status": {"capacity": {"example.com/slot": slots}}}))
    };

    world.create("first", &spec);
    assert_eq!(world.pod_until("first", is_unschedulable)["spec"]["nodeName"], Value::Null);
    assert_eq!(set_slots(&world, "500m".into()).code, 422);
    set_slots(&world, "1".into()).ok();
    assert_eq!(world.pod_until("first", is_ready)["spec"]["nodeName"], "edge-7");

    world.create("second", &spec);
    world.pod_until("second", is_unschedulable);
    world.kill();
    world.start();
    wait_for(&mut world, NODE, |node| node["status"]["allocatable"]["example.com/slot"] == "1");
    world.wait_until_running("first");
    assert_eq!(world.pod_until("second", is_unschedulable)["spec"]["nodeName"], Value::Null);

    set_slots(&world, Value::Null).ok();
    wait_for(&mut world, NODE, |node| node["status"]["allocatable"]["example.com/slot"].is_null());
    world.send("DELETE", &format!("{PODS}/second"), &json!({})).ok();
    world.wait_until_gone("second");
}
