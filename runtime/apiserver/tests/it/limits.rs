//! LimitRanges and ResourceQuotas.

use futures_util::future::join_all;
use husk_apiserver::{CONFIG_MAPS, PODS as POD_RESOURCE};
use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use crate::it::client::{Client, MERGE, Reply, STRATEGIC};
use crate::it::server::{Server, pod, shell_pod};

const CORE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

async fn create(client: &Client, plural: &str, name: &str, spec: Value) -> Reply {
    client.post(&format!("{CORE}/{plural}"), &json!({"metadata": {"name": name}, "spec": spec})).await
}

/// Returns a pod that never starts, so that only the test changes it.
fn gated_pod(name: &str, resources: Value) -> Value {
    let mut pod = pod(name);
    pod["spec"]["schedulingGates"] = json!([{"name": "test"}]);
    pod["spec"]["containers"][0]["resources"] = resources;
    pod
}

fn claim(size: &str) -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": size}}})
}

/// Asserts that a request was forbidden, and returns the reason.
#[track_caller]
fn denial(reply: &Reply) -> String {
    let (code, _, message) = reply.error();
    assert_eq!(code, 403, "{message}");
    message.split_once(" is forbidden: ").expect("a reason").1.to_owned()
}

async fn wait_for_use(client: &Client, quota: &str, used: Value) {
    let path = format!("{QUOTAS}/{quota}");
    until(&format!("{quota} has the use {used}"), async || {
        (client.get(&path).await.ok()["status"]["used"] == used).then_some(())
    })
    .await;
}

#[tokio::test]
async fn range_gives_defaults_to_containers() {
    let server = Server::start().await;
    let client = server.client();
    let limited = gated_pod("limited", json!({"limits": {"cpu": 1, "memory": "8Mi"}}));
    assert_eq!(client.post(PODS, &limited).await.ok()["status"]["qosClass"], "Guaranteed");

    let item = json!({"type": "Container", "max": {"memory": "1024Mi"}, "min": {"cpu": 0.1}});
    let range = create(&client, "limitranges", "r", json!({"limits": [item]})).await.ok();
    assert_eq!(range["spec"]["limits"][0]["default"], json!({"memory": "1Gi"}));
    assert_eq!(range["spec"]["limits"][0]["defaultRequest"], json!({"cpu": "100m", "memory": "1Gi"}));

    let mut bare = gated_pod("a", json!({}));
    bare["spec"]["initContainers"] =
        json!([{"name": "i", "image": "shell", "resources": {"limits": {"memory": "8Mi"}}}]);
    let stored = client.post(PODS, &bare).await.ok();
    let expected = json!({"limits": {"memory": "1Gi"}, "requests": {"cpu": "100m", "memory": "1Gi"}});
    assert_eq!(stored["spec"]["containers"][0]["resources"], expected);
    assert_eq!(stored["spec"]["initContainers"][0]["resources"]["requests"], json!({"cpu": "100m", "memory": "8Mi"}));
    assert_eq!(stored["status"]["qosClass"], "Burstable");
    assert_eq!(
        stored["metadata"]["annotations"]["kubernetes.io/limit-ranger"],
        "LimitRanger plugin set: cpu, memory request for container main; memory limit for container main; cpu request \
         for init container i"
    );

    // The default limit is below this request.
    assert_eq!(client.post(PODS, &gated_pod("b", json!({"requests": {"memory": "2Gi"}}))).await.code, 422);
    server.shut_down().await;
}

#[tokio::test]
async fn range_rejects_pods_resizes_and_claims() {
    let server = Server::start().await;
    let client = server.client();
    client.post(PODS, &gated_pod("earlier", json!({}))).await.ok();
    let limits = json!([
        {"type": "Container", "min": {"memory": "4Mi"}, "maxLimitRequestRatio": {"memory": 2}},
        {"type": "Pod", "max": {"memory": "64Mi"}},
        {"type": "PersistentVolumeClaim", "min": {"storage": "1Mi"}, "max": {"storage": "1Gi"}},
    ]);
    create(&client, "limitranges", "r", json!({"limits": limits})).await.ok();

    let memory = |request: &str, limit: &str| json!({"requests": {"memory": request}, "limits": {"memory": limit}});
    for (resources, expected) in [
        (memory("3Mi", "4Mi"), "minimum memory usage per Container is 4Mi, but request is 3Mi"),
        (memory("64Mi", "65Mi"), "maximum memory usage per Pod is 64Mi, but limit is 65Mi"),
        (memory("4Mi", "10Mi"), "memory max limit to request ratio per Container is 2, but provided ratio is 2.500000"),
        (
            json!({}),
            "[memory max limit to request ratio per Container is 2, but no limit is specified or limit is 0, maximum \
             memory usage per Pod is 64Mi.  No limit is specified]",
        ),
    ] {
        assert_eq!(denial(&client.post(PODS, &gated_pod("a", resources)).await), expected);
    }

    client.post(PODS, &gated_pod("a", memory("32Mi", "64Mi"))).await.ok();
    let resize = json!({"spec": {"containers": [{"name": "main", "resources": memory("64Mi", "128Mi")}]}});
    let reply = client.patch(&format!("{PODS}/a/resize"), STRATEGIC, &resize).await;
    assert_eq!(denial(&reply), "maximum memory usage per Pod is 64Mi, but limit is 128Mi");
    let image = json!({"spec": {"containers": [{"name": "main", "image": "other"}]}});
    client.patch(&format!("{PODS}/earlier"), STRATEGIC, &image).await.ok();

    let reply = create(&client, "persistentvolumeclaims", "c", claim("2Gi")).await;
    assert_eq!(denial(&reply), "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi");
    create(&client, "persistentvolumeclaims", "c", claim("1Gi")).await.ok();
    server.shut_down().await;
}

#[tokio::test]
async fn quota_charges_pods_and_resizes() {
    let server = Server::start().await;
    let client = server.client();
    let hard =
        json!({"requests.cpu": 1, "limits.memory": "64Mi", "requests.example.com/slot": 1, "count/no.example.com": 1});
    create(&client, "resourcequotas", "q", json!({"hard": hard})).await.ok();
    let used = |cpu: &str, memory: &str| json!({"requests.cpu": cpu, "limits.memory": memory, "requests.example.com/slot": "0"});
    wait_for_use(&client, "q", used("0", "0")).await;

    let reply = client.post(PODS, &gated_pod("a", json!({}))).await;
    assert_eq!(denial(&reply), "failed quota: q: must specify limits.memory for: main; requests.cpu for: main");

    let sized =
        |cpu: &str, memory: &str| json!({"requests": {"cpu": cpu, "memory": "1Mi"}, "limits": {"memory": memory}});
    client.post(&format!("{PODS}?dryRun=All"), &gated_pod("a", sized("1", "64Mi"))).await.ok();
    client.post(PODS, &gated_pod("a", sized("600m", "32Mi"))).await.ok();
    assert_eq!(client.get(&format!("{QUOTAS}/q")).await.ok()["status"]["used"], used("600m", "32Mi"));
    let reply = client.post(PODS, &gated_pod("b", sized("500m", "32Mi"))).await;
    assert_eq!(
        denial(&reply),
        "exceeded quota: q, requested: requests.cpu=500m, used: requests.cpu=600m, limited: requests.cpu=1"
    );

    let resize = async |cpu| {
        let patch = json!({"spec": {"containers": [{"name": "main", "resources": sized(cpu, "32Mi")}]}});
        client.patch(&format!("{PODS}/a/resize"), STRATEGIC, &patch).await
    };
    assert!(denial(&resize("1100m").await).starts_with("exceeded quota: q, requested: requests.cpu=500m,"));
    resize("1").await.ok();

    // A quota that is lowered below its use still lets pods shrink.
    client.patch(&format!("{QUOTAS}/q"), MERGE, &json!({"spec": {"hard": {"requests.cpu": "100m"}}})).await.ok();
    resize("900m").await.ok();
    wait_for_use(&client, "q", used("900m", "32Mi")).await;
    let table = client.get_as(&format!("{QUOTAS}/q"), "application/json;as=Table;v=v1;g=meta.k8s.io").await.ok();
    assert_eq!(table["rows"][0]["cells"][2], "limits.memory: 32Mi/64Mi");

    client.patch(&format!("{QUOTAS}/q/status"), MERGE, &json!({"status": {"used": {"requests.cpu": "0"}}})).await.ok();
    wait_for_use(&client, "q", used("900m", "32Mi")).await;
    client.delete(&format!("{PODS}/a?gracePeriodSeconds=0")).await.ok();
    wait_for_use(&client, "q", used("0", "0")).await;
    server.shut_down().await;
}

#[tokio::test]
async fn finished_pod_is_only_counted_as_an_object() {
    let server = Server::start().await;
    let client = server.client();
    create(&client, "resourcequotas", "q", json!({"hard": {"pods": 1, "count/pods": 5}})).await.ok();

    let mut once = shell_pod("once", "true");
    once["spec"]["restartPolicy"] = "Never".into();
    client.post(PODS, &once).await.ok();
    wait_for_use(&client, "q", json!({"pods": "0", "count/pods": "1"})).await;
    client.post(PODS, &gated_pod("next", json!({}))).await.ok();
    server.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_creates_do_not_exceed_quota() {
    let server = Server::start().await;
    let client = server.client();
    create(&client, "resourcequotas", "q", json!({"hard": {"pods": 3}})).await.ok();

    let pods: Vec<Value> = (0..16).map(|index| gated_pod(&format!("p{index}"), json!({}))).collect();
    let replies = join_all(pods.iter().map(|pod| client.post(PODS, pod))).await;
    let count = |code| replies.iter().filter(|reply| reply.code == code).count();
    assert_eq!((count(201), count(403)), (3, 13));
    server.shut_down().await;
}

#[tokio::test]
async fn quota_counts_services_claims_and_other_kinds() {
    let server = Server::start().await;
    let client = server.client();
    let hard = json!({
        "services.nodeports": 1, "services.loadbalancers": 0, "fast.storageclass.storage.k8s.io/requests.storage": "1Gi",
        "count/horizontalpodautoscalers.autoscaling": 0, "secrets": 0,
    });
    create(&client, "resourcequotas", "q", json!({"hard": hard})).await.ok();

    create(&client, "services", "s", json!({"ports": [{"name": "a", "port": 1}, {"name": "b", "port": 2}]})).await.ok();
    let reply = client.patch(&format!("{CORE}/services/s"), MERGE, &json!({"spec": {"type": "NodePort"}})).await;
    assert!(denial(&reply).contains("requested: services.nodeports=2,"));
    let reply = create(&client, "services", "l", json!({"type": "LoadBalancer", "ports": [{"port": 1}]})).await;
    assert!(denial(&reply).contains("requested: services.loadbalancers=1,"));

    create(&client, "persistentvolumeclaims", "a", claim("1Gi")).await.ok();
    assert!(denial(&create(&client, "persistentvolumeclaims", "b", claim("1")).await).contains("fast.storageclass"));
    assert!(
        denial(&client.post(&format!("{CORE}/secrets"), &json!({"metadata": {"name": "s"}})).await)
            .contains("secrets=1")
    );

    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let autoscaler = json!({"metadata": {"name": "h"}, "spec": {"scaleTargetRef": target, "maxReplicas": 2}});
    for version in ["v1", "v2"] {
        let path = format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
        assert!(
            denial(&client.post(&path, &autoscaler).await).contains("count/horizontalpodautoscalers.autoscaling=1")
        );
    }
    server.shut_down().await;
}

#[tokio::test]
async fn scopes_select_pods() {
    let server = Server::start().await;
    let client = server.client();
    let class = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["system-node-critical"]});
    for (name, mut spec) in [
        ("best-effort", json!({"scopes": ["BestEffort"]})),
        ("critical", json!({"scopeSelector": {"matchExpressions": [class]}})),
        ("terminating", json!({"scopes": ["Terminating"]})),
    ] {
        spec["hard"] = json!({"pods": 0});
        create(&client, "resourcequotas", name, spec).await.ok();
    }

    assert!(denial(&client.post(PODS, &gated_pod("a", json!({}))).await).contains("best-effort"));
    let mut burstable = gated_pod("a", json!({"requests": {"cpu": "1m"}}));
    client.post(PODS, &burstable).await.ok();
    let reply = client.patch(&format!("{PODS}/a"), MERGE, &json!({"spec": {"activeDeadlineSeconds": 9}})).await;
    assert!(denial(&reply).contains("terminating"));

    burstable["metadata"]["name"] = "b".into();
    burstable["spec"]["priorityClassName"] = "system-node-critical".into();
    assert!(denial(&client.post(PODS, &burstable).await).contains("critical"));
    server.shut_down().await;
}

#[tokio::test]
async fn mirror_pods_count_and_replicas_do_not() {
    let server = Server::start().await;
    let client = server.client();
    create(&client, "resourcequotas", "q", json!({"hard": {"pods": 1, "configmaps": 1}})).await.ok();

    let objects = server.api.objects();
    let replica = json!({"namespace": "default", "name": "r", "uid": "1", "annotations": {"husk.dev/replica": "true"}});
    objects
        .create(&CONFIG_MAPS.key("default", "r"), json!({"kind": "ConfigMap", "metadata": replica}))
        .await
        .expect("stored");
    for (name, mark) in
        [("r", "husk.dev/replica"), ("s", "kubernetes.io/config.source"), ("t", "kubernetes.io/config.source")]
    {
        let mut pod = gated_pod(name, json!({}));
        pod["metadata"] = json!({"namespace": "default", "name": name, "uid": name, "annotations": {mark: "file"}});
        objects.create(&POD_RESOURCE.key("default", name), pod).await.expect("stored");
    }

    wait_for_use(&client, "q", json!({"pods": "2", "configmaps": "0"})).await;
    client.post(&format!("{CORE}/configmaps"), &json!({"metadata": {"name": "local"}})).await.ok();
    server.shut_down().await;
}

#[tokio::test]
async fn invalid_ranges_and_quotas_are_rejected() {
    let server = Server::start().await;
    let client = server.client();
    let range = |item: Value| ("limitranges", json!({"limits": [item]}));
    let quota = |spec: Value| ("resourcequotas", spec);
    for ((plural, spec), code, expected) in [
        (
            range(json!({"type": "Pod", "min": {"cpu": 2}, "max": {"cpu": 1}})),
            422,
            "min value 2 is greater than max value 1",
        ),
        (range(json!({"type": "Pod", "default": {"cpu": 1}})), 422, "may not be specified when `type` is 'Pod'"),
        (range(json!({"type": "Node"})), 422, "must be a standard limit type"),
        (range(json!({"type": "Pod", "max": {"cpu": "much"}})), 400, "spec.limits[0].max[cpu]: "),
        (quota(json!({"hard": {"pods": "1500m"}})), 422, "must be an integer"),
        (quota(json!({"hard": {"storage": 1}})), 422, "must be a standard resource for quota"),
        (quota(json!({"hard": {"cpu": 1}, "scopes": ["BestEffort"]})), 422, "unsupported scope applied to resource"),
        (quota(json!({"scopes": ["Terminating", "NotTerminating"]})), 422, "conflicting scopes"),
    ] {
        let (actual, _, message) = create(&client, plural, "x", spec).await.error();
        assert!(actual == code && message.contains(expected), "{actual}: {message}");
    }

    create(&client, "resourcequotas", "q", json!({"scopes": ["Terminating"]})).await.ok();
    let reply = client.patch(&format!("{QUOTAS}/q"), MERGE, &json!({"spec": {"scopes": null}})).await;
    assert!(reply.error().2.contains("field is immutable"));
    server.shut_down().await;
}
