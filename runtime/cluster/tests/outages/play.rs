//! Plays a schedule, and checks that the node converges afterwards.

use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::CONFIG_MAPS;
use husk_cluster::simulate;
use serde_json::{Value, json};
use tokio::time::{advance, sleep};

use crate::outages::authority::rotating_authorities;
use crate::outages::cluster::name_of;
use crate::outages::network::BLOCKS_UPLINK;
use crate::outages::node::Node;
use crate::outages::schedule::{Change, Credential, Schedule};
use crate::outages::world::World;

/// Seconds that the node gets to converge. The longest back-off, which follows a rejection, is five minutes.
const RECOVERY_SECONDS: u64 = 600;
/// Seconds before and after a jump of the clock in which every timer fires. They suffice to detect a stall.
const MARGIN_SECONDS: u64 = 400;

/// Returns whether the node converged without a stall. Otherwise prints the cause and the schedule.
pub(crate) fn play(schedule: Schedule) -> bool {
    let outcome = catch_unwind(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("a runtime").block_on(run(schedule.clone()))
    });
    let outcome = outcome.unwrap_or_else(|_| Err("the run panicked".into()));
    outcome.inspect_err(|cause| println!("seed {}: {cause}\n{schedule:?}\n", schedule.seed)).is_ok()
}

async fn run(schedule: Schedule) -> Result<(), String> {
    let world = Arc::new(World::new(schedule));
    simulate(world.clone());
    let metadata = json!({"namespace": "default", "name": "settings"});
    world.cluster().create("configmaps", json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
    create_pod(&world);
    let mut node = Node::start(&world).await;

    for (at, change) in &world.schedule.changes {
        pass_time(&world, *at).await;
        apply(&world, &mut node, *change).await;
    }
    pass_time(&world, world.schedule.end()).await;
    converge(&world, &node).await?;

    // A list alone could have produced this state, so further changes show that the watches work.
    apply(&world, &mut node, Change::ConfigMapEdited).await;
    label_pods(&world);
    converge(&world, &node).await?;

    if world.schedule.credential == Credential::ExpiringOnFullDisk {
        node.free_disk();
        sleep(Duration::from_secs(65)).await;
        converge(&world, &node).await?;
        ensure(node.stored_expiry() > Some(world.date()), "the new certificate is not stored")?;
    }
    if world.schedule.credential != Credential::Permanent {
        start_rotation(&world, &node).await?;
    }

    let refusals = world.cluster().refusals;
    ensure(refusals <= world.schedule.max_refusals, &format!("{refusals} requests were refused"))
}

/// Publishes a second CA, and waits until the node has stored it.
async fn start_rotation(world: &World, node: &Node) -> Result<(), String> {
    let metadata = json!({"namespace": "kube-public", "name": "kube-root-ca.crt"});
    world.cluster().create("configmaps", json!({"metadata": metadata, "data": {"ca.crt": rotating_authorities()}}));

    let deadline = world.now() + RECOVERY_SECONDS;
    while node.stored_authorities() != Some(2) {
        ensure(world.now() <= deadline, "the new CA is not stored")?;
        sleep(Duration::from_secs(3)).await;
    }
    Ok(())
}

/// Runs until the second `end`. In the middle of a long outage the clock jumps, as after a suspension.
async fn pass_time(world: &World, end: u64) {
    while world.now() < end {
        world.sleep_until(end.min(world.now() + MARGIN_SECONDS)).await;
        let offline_for = world.end_of(BLOCKS_UPLINK).map_or(0, |back| back.min(end).saturating_sub(world.now()));
        if world.schedule.skips_time && offline_for > 3600 {
            advance(Duration::from_secs(offline_for - MARGIN_SECONDS)).await;
        }
    }
}

async fn apply(world: &World, node: &mut Node, change: Change) {
    let revision = world.cluster().revision();
    match change {
        Change::Address => node.set_address(world.address()).await,
        Change::BrokenBackend => world.cluster().silence_watches(),
        Change::Compaction => world.cluster().compact(),
        Change::NodeDeleted => {
            world.cluster().delete("nodes", "edge");
            world.cluster().delete("leases", "edge");
        }
        Change::PodCreated => create_pod(world),
        Change::PodDeleted => {
            let name = world.cluster().pod_names().pop().unwrap_or_default();
            let deletion = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30});
            world.cluster().patch("pods", &name, json!({"metadata": deletion}));
        }
        Change::ConfigMapEdited => {
            world.cluster().patch("configmaps", "settings", json!({"data": {"revision": revision.to_string()}}));
        }
        Change::ContainersRestarted => node.set_restart_counts(world.count(change)).await,
        Change::AgentRestarted => node.restart().await,
        Change::Relabelled => node.restart_with_label("generation", world.count(change).to_string()).await,
    }
}

/// Creates a pod that needs the ConfigMap and a token.
pub(crate) fn create_pod(world: &World) {
    let mut cluster = world.cluster();
    let sources = json!([{"configMap": {"name": "settings"}}, {"serviceAccountToken": {"path": "token"}}]);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": format!("pod-{}", cluster.revision())},
        "spec": {
            "containers": [{"name": "main", "image": "app"}],
            "volumes": [{"name": "data", "projected": {"sources": sources}}],
        },
    });
    cluster.create("pods", pod);
}

fn label_pods(world: &World) {
    let mut cluster = world.cluster();
    for name in cluster.pod_names() {
        cluster.patch("pods", &name, json!({"metadata": {"labels": {"recovered": "true"}}}));
    }
}

async fn converge(world: &World, node: &Node) -> Result<(), String> {
    let deadline = world.now() + RECOVERY_SECONDS;
    loop {
        sleep(Duration::from_secs(3)).await;
        let outcome = compare(world, node).await;
        if outcome.is_ok() || world.now() > deadline {
            let mut stalled = node.supervisor.statuses();
            stalled.retain(|_, status| status.stalls > 0);
            return ensure(stalled.is_empty(), &format!("loops stalled: {:?}", stalled.keys())).and(outcome);
        }
    }
}

/// Returns the first difference between the node and the cluster.
async fn compare(world: &World, node: &Node) -> Result<(), String> {
    ensure(world.cluster().renewed > Some(world.schedule.end()), "the lease is not renewed")?;
    let replicas = node.pods().await;
    let settings = node.objects.get(&CONFIG_MAPS.key("default", "settings")).await.expect("a store");
    let mut cluster = world.cluster();
    cluster.monitor_node(world.now());

    let remote = cluster.get("nodes", "edge").ok_or("the Node is missing")?;
    let lease = cluster.get("leases", "edge").ok_or("the lease is missing")?;
    ensure(is_ready(remote), "the Node is not ready")?;
    ensure(node.has_own_labels(remote), "a label is outdated")?;
    ensure(remote["status"]["addresses"][0]["address"] == world.address().to_string(), "the address is outdated")?;
    ensure(lease["metadata"]["ownerReferences"][0]["uid"] == remote["metadata"]["uid"], "the lease has an old owner")?;

    ensure(replicas.len() == cluster.pod_names().len(), "the numbers of pods differ")?;
    for replica in &replicas {
        let pod = cluster.get("pods", name_of(replica)).ok_or("a replica has outlived its pod")?;
        ensure(pod["metadata"]["deletionTimestamp"].is_null(), "a deleted pod remains")?;
        ensure(is_ready(pod) && pod["status"]["phase"] == "Running", "a pod is not ready")?;
        for field in ["/metadata/labels", "/status/containerStatuses"] {
            ensure(pod.pointer(field) == replica.pointer(field), &format!("{field} of a pod differs"))?;
        }
    }

    let wanted = cluster.get("configmaps", "settings").filter(|_| !replicas.is_empty());
    ensure(settings.as_deref().map(|copy| &copy["data"]) == wanted.map(|map| &map["data"]), "the ConfigMap differs")
}

fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn ensure(holds: bool, problem: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem.into()) }
}
