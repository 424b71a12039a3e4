//! Tests for deletion through the API: grace periods, preconditions, finalizers, collections, evictions with their
//! disruption budgets, and namespaces. The last tests cover events: pruning, rate limiting, and events in a deleted
//! namespace.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::{
    EventTimes, Expected, Key, Memory, Object, RESOURCES, Resource, Scope, Snapshot, Storage, StorageError, Watch,
};
use husk_core::event::{Event, EventKind};
use husk_test_support::async_wait::{until, within};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::it::client::{Client, MERGE};
use crate::it::server::{Server, pod, shell_pod};

const PODS: &str = "/api/v1/namespaces/default/pods";
const WEB: &str = "/api/v1/namespaces/default/pods/web";

async fn delete_with(client: &Client, path: &str, options: &Value) -> crate::it::client::Reply {
    client.send("DELETE", path, &[("content-type", "application/json")], options.to_string()).await
}

fn resource(kind: &str) -> &'static Resource {
    RESOURCES.iter().find(|resource| resource.kind == kind).expect("it is served")
}

async fn wait_until_running(client: &Client, path: &str) -> Value {
    until(&format!("{path} runs"), async || {
        Some(client.get(path).await.ok()).filter(|pod| pod["status"]["phase"] == "Running")
    })
    .await
}

/// Creates a pod that ignores SIGTERM, and waits until its trap is installed.
async fn pod_ignoring_sigterm(client: &Client) -> Value {
    client.post(PODS, &shell_pod("web", "trap '' TERM; echo deaf; while :; do sleep 0.05; done")).await.ok();
    let pod = wait_until_running(client, WEB).await;
    until("SIGTERM is ignored", async || {
        client.get(&format!("{WEB}/log")).await.bytes.starts_with(b"deaf").then_some(())
    })
    .await;
    pod
}

async fn wait_until_gone(client: &Client, path: &str) {
    until(&format!("{path} is gone"), async || (client.get(path).await.code == 404).then_some(())).await;
}

#[tokio::test]
async fn pod_is_removed_after_node_terminates_it() {
    let server = Server::start().await;
    let client = server.client();
    client.post(PODS, &pod("web")).await.ok();
    wait_until_running(&client, WEB).await;
    let deleted = client.delete(WEB).await.ok();
    assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], 5);
    assert_eq!(deleted["metadata"]["generation"], 2);
    assert!(deleted["metadata"]["deletionTimestamp"].is_string());
    wait_until_gone(&client, WEB).await;
    server.shut_down().await;
}

// spec: TERM-06
#[tokio::test]
async fn zero_grace_deletes_immediately_and_frees_name() {
    let server = Server::start().await;
    let client = server.client();
    let first = pod_ignoring_sigterm(&client).await;
    let mut watch = client.follow(&format!("{PODS}?watch=true&resourceVersion=1"), "").await;
    delete_with(&client, WEB, &json!({"gracePeriodSeconds": 0})).await.ok();
    assert_eq!(client.get(WEB).await.code, 404);
    let second = client.post(PODS, &pod("web")).await.ok();
    assert_ne!(first["metadata"]["uid"], second["metadata"]["uid"]);
    while watch.event().await.0 != "DELETED" {}
    // Killing the first pod must not affect the second.
    assert_eq!(wait_until_running(&client, WEB).await["metadata"]["uid"], second["metadata"]["uid"]);
    server.shut_down().await;
}

#[tokio::test]
async fn grace_only_shrinks_and_preconditions_hold() {
    let server = Server::start().await;
    let client = server.client();
    let existing = pod_ignoring_sigterm(&client).await;
    let other = json!({"preconditions": {"uid": "another"}});
    let (code, _, message) = delete_with(&client, WEB, &other).await.error();
    assert_eq!(code, 409);
    assert!(message.contains("Precondition failed: UID in precondition: another"), "{message}");
    let old = json!({"preconditions": {"resourceVersion": "1"}});
    assert_eq!(delete_with(&client, WEB, &old).await.error().0, 409);
    let seconds = |answer: &Value| answer["metadata"]["deletionGracePeriodSeconds"].clone();
    let uid = json!({"preconditions": {"uid": existing["metadata"]["uid"]}, "gracePeriodSeconds": 60});
    assert_eq!(seconds(&delete_with(&client, WEB, &uid).await.ok()), 60);
    assert_eq!(seconds(&client.delete(&format!("{WEB}?gracePeriodSeconds=90")).await.ok()), 60);
    assert_eq!(seconds(&client.delete(&format!("{WEB}?gracePeriodSeconds=30")).await.ok()), 30);
    let dry = json!({"dryRun": ["All"], "gracePeriodSeconds": 0});
    assert_eq!(seconds(&delete_with(&client, WEB, &dry).await.ok()), 0);
    assert_eq!(client.get(WEB).await.code, 200);
    for broken in [json!({"dryRun": ["Some"]}), json!({"propagationPolicy": "Up"}), json!({"gracePeriodSeconds": "x"})]
    {
        assert_eq!(delete_with(&client, WEB, &broken).await.error().0, 400, "{broken}");
    }
    server.shut_down().await;
}

// spec: POD-07
#[tokio::test]
async fn finalizers_block_removal_and_cannot_be_added() {
    let server = Server::start().await;
    let client = server.client();
    let mut protected = pod("web");
    protected["metadata"]["finalizers"] = json!(["example.com/guard"]);
    client.post(PODS, &protected).await.ok();
    let deleted = delete_with(&client, WEB, &json!({"gracePeriodSeconds": 0})).await.ok();
    assert!(deleted["metadata"]["deletionTimestamp"].is_string());
    until("the node has terminated it", async || {
        let pod = client.get(WEB).await.ok();
        ["Succeeded", "Failed"].iter().any(|phase| pod["status"]["phase"] == **phase).then_some(())
    })
    .await;
    assert_eq!(client.get(WEB).await.code, 200);
    let more = json!({"metadata": {"finalizers": ["example.com/guard", "example.com/more"]}});
    let (code, _, message) = client.patch(WEB, MERGE, &more).await.error();
    assert_eq!(code, 422);
    assert!(message.contains("no new finalizers can be added if the object is being deleted"), "{message}");
    client.patch(WEB, MERGE, &json!({"metadata": {"finalizers": null}})).await.ok();
    assert_eq!(client.get(WEB).await.code, 404);
    server.shut_down().await;
}

#[tokio::test]
async fn a_collection_is_deleted_by_selector() {
    let server = Server::start().await;
    let client = server.client();
    let maps = "/api/v1/namespaces/default/configmaps";
    for (name, tier) in [("a", "1"), ("b", "2"), ("c", "1")] {
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"tier": tier}}});
        client.post(maps, &map).await.ok();
    }
    let deleted = client.delete(&format!("{maps}?labelSelector=tier%3D1")).await.ok();
    assert_eq!((&deleted["kind"], deleted["items"].as_array().map(Vec::len)), (&json!("ConfigMapList"), Some(2)));
    assert_eq!(client.get(maps).await.ok()["items"].as_array().map(Vec::len), Some(1));
    let status = client.delete(&format!("{maps}/b")).await.ok();
    assert_eq!((&status["status"], &status["details"]["name"]), (&json!("Success"), &json!("b")));
    assert_eq!(client.delete("/api/v1/namespaces").await.error().0, 405);
    server.shut_down().await;
}

/// Storage in which each deletion needs a permit, and takes 20 virtual seconds.
struct SlowDeletions(Memory, Arc<Semaphore>);

#[async_trait]
impl Storage for SlowDeletions {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        self.0.read(key).await
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        self.0.snapshot(scope, after).await
    }

    async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError> {
        self.0.write(key, expected, object).await
    }

    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
        self.1.acquire().await.expect("open").forget();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(20)).await;
        tokio::time::resume();

        self.0.erase(key, revision).await
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        self.0.watch(scope, since)
    }
}

#[tokio::test]
async fn slow_deletion_of_a_collection_responds_early_and_outlives_its_client() {
    let permits = Arc::new(Semaphore::new(1));
    let server = Server::with(SlowDeletions(Memory::default(), permits.clone())).await;
    let client = server.client();
    let maps = "/api/v1/namespaces/default/configmaps";
    for name in ["a", "b", "c"] {
        client.post(maps, &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})).await.ok();
    }

    let request = hyper::Request::delete(maps).header("host", "localhost").body("".into()).expect("a request");
    assert_eq!(within("a response", client.open(request)).await.status(), 200);

    permits.add_permits(2);
    let is_empty = async || client.get(maps).await.ok()["items"] == json!([]);
    until("all are deleted", async || is_empty().await.then_some(())).await;
    server.shut_down().await;
}

// spec: DISR-01
#[tokio::test]
async fn eviction_respects_disruption_budget() {
    let server = Server::start().await;
    let client = server.client();
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    for name in ["a", "b"] {
        let mut pod = pod(name);
        pod["metadata"]["labels"] = json!({"app": "web"});
        client.post(PODS, &pod).await.ok();
        wait_until_running(&client, &format!("{PODS}/{name}")).await;
    }
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    client.post(budgets, &budget).await.ok();
    let evict = async |name: &str, options: Value| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options});
        client.post(&format!("{PODS}/{name}/eviction"), &eviction).await
    };
    assert_eq!(evict("a", json!({"dryRun": ["All"]})).await.code, 201);
    assert!(client.get(&format!("{PODS}/a")).await.ok()["metadata"]["deletionTimestamp"].is_null());
    // A rejected eviction neither charges the budget nor sets `DisruptionTarget`.
    for other in [json!({"uid": "another"}), json!({"resourceVersion": "1"})] {
        let (code, _, message) = evict("a", json!({"preconditions": other})).await.error();
        assert_eq!(code, 409);
        assert!(message.contains("Precondition failed"), "{message}");
        let budget = client.get(&format!("{budgets}/web")).await.ok();
        assert!(budget["status"]["disruptedPods"].is_null(), "{budget}");
        let conditions = client.get(&format!("{PODS}/a")).await.ok()["status"]["conditions"].clone();
        assert!(!conditions.to_string().contains("DisruptionTarget"), "{conditions}");
    }
    let evicted = until("the eviction's preconditions match", async || {
        let existing = client.get(&format!("{PODS}/a")).await.ok()["metadata"].clone();
        let exactly = json!({"uid": existing["uid"], "resourceVersion": existing["resourceVersion"]});
        Some(evict("a", json!({"preconditions": exactly})).await).filter(|evicted| evicted.code != 409)
    })
    .await;
    assert_eq!((evicted.code, &evicted.json()["status"]), (201, &json!("Success")));
    let refused = evict("b", json!(null)).await;
    let (code, reason, message) = refused.error();
    assert_eq!((code, reason.as_str()), (429, "TooManyRequests"));
    assert_eq!(message, "Cannot evict pod as it would violate the pod's disruption budget.");
    let cause = refused.json()["details"]["causes"][0].clone();
    assert_eq!(cause["reason"], "DisruptionBudget");
    assert_eq!(cause["message"], "The disruption budget web needs 1 healthy pods and has 1 currently");
    assert!(!refused.headers.contains_key("retry-after"), "clients would retry silently");
    wait_until_gone(&client, &format!("{PODS}/a")).await;
    assert_eq!(evict("none", json!(null)).await.error().0, 404);
    server.shut_down().await;
}

// spec: DISR-02
#[tokio::test]
async fn budget_status_follows_its_pods() {
    let server = Server::start().await;
    let client = server.client();
    let path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"tier": "front"}}}});
    client.post(path, &budget).await.ok();
    let status = async |expected: [i64; 4]| {
        let fields = ["expectedPods", "currentHealthy", "desiredHealthy", "disruptionsAllowed"];
        until(&format!("the budget's status is {expected:?}"), async || {
            let status = client.get(&format!("{path}/web")).await.ok()["status"].clone();
            (fields.map(|field| status[field].as_i64().unwrap_or(-1)) == expected).then_some(status)
        })
        .await
    };
    for name in ["a", "b"] {
        let mut pod = pod(name);
        pod["metadata"]["labels"] = json!({"tier": "front"});
        client.post(PODS, &pod).await.ok();
    }
    // A pod that never becomes ready and then fails.
    let mut gated = pod("c");
    gated["metadata"]["labels"] = json!({"tier": "front"});
    gated["spec"]["schedulingGates"] = json!([{"name": "example.com/wait"}]);
    client.post(PODS, &gated).await.ok();
    status([3, 2, 1, 1]).await;
    let ended = |pod: &mut Value| {
        pod["status"]["phase"] = "Failed".into();
        true
    };
    server.api.objects().update(&resource("Pod").key("default", "c"), ended).await.expect("the write succeeds");
    let good = status([2, 2, 1, 1]).await;
    assert_eq!(good["conditions"][0]["reason"], "SufficientPods");
    delete_with(&client, &format!("{PODS}/a"), &json!({"gracePeriodSeconds": 0})).await.ok();
    let short = status([1, 1, 1, 0]).await;
    assert_eq!(
        (&short["conditions"][0]["status"], &short["conditions"][0]["reason"]),
        (&json!("False"), &json!("InsufficientPods"))
    );
    server.shut_down().await;
}

#[tokio::test]
async fn namespace_is_deleted_with_its_contents() {
    let server = Server::start().await;
    let client = server.client();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    let created = client.post("/api/v1/namespaces", &namespace).await.ok();
    assert_eq!(created["status"]["phase"], "Active");
    assert_eq!(created["metadata"]["labels"]["kubernetes.io/metadata.name"], "team");
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});
    client.post("/api/v1/namespaces/team/configmaps", &map).await.ok();
    client.post("/api/v1/namespaces/team/pods", &pod("web")).await.ok();
    wait_until_running(&client, "/api/v1/namespaces/team/pods/web").await;
    let deleted = client.delete("/api/v1/namespaces/team").await.ok();
    assert_eq!(deleted["status"]["phase"], "Terminating");
    let (code, _, message) = client.post("/api/v1/namespaces/team/configmaps", &map).await.error();
    assert!(code == 404 || code == 403 && message.contains("because it is being terminated"), "{code} {message}");
    wait_until_gone(&client, "/api/v1/namespaces/team").await;
    assert_eq!(client.get("/api/v1/namespaces/team/configmaps").await.ok()["items"], json!([]));
    assert_eq!(client.post("/api/v1/namespaces/team/configmaps", &map).await.error().0, 404);
    server.shut_down().await;
}

#[tokio::test]
async fn system_namespaces_cannot_be_deleted() {
    let server = Server::start().await;
    let client = server.client();
    for name in ["default", "kube-system"] {
        let path = format!("/api/v1/namespaces/{name}");
        let (code, reason, message) = client.delete(&path).await.error();
        assert_eq!((code, reason.as_str()), (403, "Forbidden"));
        assert_eq!(message, format!("namespaces \"{name}\" is forbidden: this namespace may not be deleted"));
        assert!(client.get(&path).await.ok()["metadata"]["deletionTimestamp"].is_null());
    }
    server.shut_down().await;
}

#[tokio::test]
async fn finalizers_keep_an_empty_namespace() {
    let server = Server::start().await;
    let client = server.client();
    let team = "/api/v1/namespaces/team";
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "team", "finalizers": ["example.com/guard"]}});
    client.post("/api/v1/namespaces", &namespace).await.ok();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});
    client.post(&format!("{team}/configmaps"), &map).await.ok();
    client.delete(team).await.ok();
    until("the namespace is empty", async || client.get(team).await.ok()["spec"]["finalizers"].is_null().then_some(()))
        .await;
    assert_eq!(client.get(&format!("{team}/configmaps")).await.ok()["items"], json!([]));
    assert_eq!(client.get(team).await.ok()["status"]["phase"], "Terminating");
    client.patch(team, MERGE, &json!({"metadata": {"finalizers": null}})).await.ok();
    assert_eq!(client.get(team).await.code, 404);
    server.shut_down().await;
}

#[tokio::test]
async fn oldest_events_are_pruned_for_all_writers() {
    let server = Server::start().await;
    let client = server.client();
    let start_second = Timestamp::now().as_second() - 2000;
    for n in 0..1500 {
        let at = Timestamp::from_second(start_second + n).expect("a time");
        if n % 10 == 0 {
            let time = at.to_string();
            let event = json!({
                "apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("e-{n}")}, "message": n.to_string(),
                "involvedObject": {"kind": "Pod", "name": "web", "namespace": "default"}, "lastTimestamp": time,
            });
            client.post("/api/v1/namespaces/default/events", &event).await.ok();
        } else {
            let event = Event { message: n.to_string(), ..killing_event() };
            let times = EventTimes { first: at, last: at };
            let about = json!({"metadata": {"namespace": "default", "name": "web", "uid": format!("u-{n}")}});
            server.api.objects().record_event(&about, &event, times, "device").await.expect("the write succeeds");
        }
    }
    let list = client.get("/api/v1/namespaces/default/events").await.ok();
    let mut left: Vec<i64> = list["items"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|event| event["message"].as_str().expect("text").parse().expect("n"))
        .collect();
    left.sort_unstable();
    assert!((900..=1000).contains(&left.len()), "{}", left.len());
    let newest: Vec<i64> = (1500 - i64::try_from(left.len()).expect("few")..1500).collect();
    assert_eq!(left, newest);
    server.shut_down().await;
}

// spec: NODE-02
#[tokio::test]
async fn noisy_pod_does_not_displace_other_events() {
    let server = Server::start().await;
    let client = server.client();
    let for_pod = |name: &str| json!({"metadata": {"namespace": "default", "name": name, "uid": name}});
    let now = Timestamp::now();
    let times = EventTimes { first: now, last: now };
    let objects = server.api.objects();
    objects.record_event(&for_pod("quiet"), &killing_event(), times, "device").await.expect("the write succeeds");
    for n in 0..3000 {
        let event = Event { reason: "Unhealthy".into(), message: format!("probe failed: {n}"), ..killing_event() };
        objects.record_event(&for_pod("noisy"), &event, times, "device").await.expect("the write succeeds");
    }
    let list = client.get("/api/v1/namespaces/default/events").await.ok();
    let events = list["items"].as_array().expect("a list");
    let for_pod =
        |name: &str| events.iter().filter(|event| event["involvedObject"]["name"] == name).collect::<Vec<_>>();
    assert_eq!((for_pod("quiet").len(), for_pod("noisy").len()), (1, 10));
    let combined: Vec<_> = for_pod("noisy").into_iter().filter(|event| event["count"] != 1).collect();
    // Of the 25 events that pass the rate limit, nine are stored separately and the rest are combined.
    let expected = json!(["(combined from similar events): probe failed: 24", 16]);
    assert_eq!(combined.iter().map(|event| json!([event["message"], event["count"]])).collect::<Vec<_>>(), [expected]);
    server.shut_down().await;
}

fn killing_event() -> Event {
    Event {
        pod: "uid".into(),
        field_path: String::new(),
        kind: EventKind::Normal,
        reason: "Killing".into(),
        message: "Stopping container main".into(),
        count: 1,
        first_seen: husk_core::Instant::ZERO,
        last_seen: husk_core::Instant::ZERO,
    }
}

#[tokio::test]
async fn events_are_not_recorded_in_deleted_namespace() {
    let server = Server::start().await;
    let client = server.client();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    client.post("/api/v1/namespaces", &namespace).await.ok();
    let existing = client.post("/api/v1/namespaces/team/pods", &pod("web")).await.ok();
    let event = killing_event();
    let times = EventTimes { first: Timestamp::now(), last: Timestamp::now() };
    let record = async || {
        server.api.objects().record_event(&existing, &event, times, "device").await.expect("the write succeeds");
        client.get("/api/v1/namespaces/team/events").await.ok()["items"].as_array().map(Vec::len)
    };
    assert_eq!(record().await, Some(1));
    client.delete("/api/v1/namespaces/team").await.ok();
    wait_until_gone(&client, "/api/v1/namespaces/team").await;
    assert_eq!(record().await, Some(0));
    server.shut_down().await;
}
