//! Counts a node's writes over an hour of virtual time.

use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::PODS;
use husk_cluster::simulate;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::outages::cluster::name_of;
use crate::outages::node::Node;
use crate::outages::play::create_pod;
use crate::outages::schedule::{Fault, Schedule};
use crate::outages::world::World;

/// Starts a node with one pod, and lets it settle.
async fn start(schedule: Schedule) -> (Arc<World>, Node) {
    let world = Arc::new(World::new(schedule));
    simulate(world.clone());
    let metadata = json!({"namespace": "default", "name": "settings"});
    world.cluster().create("configmaps", json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
    create_pod(&world);

    let node = Node::start(&world).await;
    sleep(Duration::from_secs(400)).await;
    world.cluster().patches.clear();
    (world, node)
}

fn patches(world: &World, resource: &str) -> usize {
    world.cluster().patches.get(resource).copied().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn idle_node_sends_each_report_once() {
    let (world, _node) = start(Schedule::new(0)).await;
    sleep(Duration::from_secs(3600)).await;

    assert!((11..=12).contains(&patches(&world, "nodes")), "{}", patches(&world, "nodes"));
    assert_eq!(patches(&world, "pods"), 0);
}

#[tokio::test(start_paused = true)]
async fn crash_loop_is_reported_rarely_on_a_metered_link() {
    let (world, node) = start(Schedule { is_metered: true, ..Schedule::new(0) }).await;
    let key = PODS.key("default", name_of(&node.pods().await[0]));
    let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});

    for restarts in 3..15 {
        for (state, ready, seconds) in [(&waiting, "False", 300), (&running, "True", 8)] {
            let set = |pod: &mut Value| {
                pod["status"]["conditions"] = json!([{"type": "Ready", "status": ready}]);
                pod["status"]["containerStatuses"] =
                    json!([{"name": "main", "restartCount": restarts, "state": state}]);
                true
            };
            node.objects.update(&key, set).await.expect("updated");
            sleep(Duration::from_secs(seconds)).await;
        }
    }
    assert!((4..=6).contains(&patches(&world, "pods")), "{}", patches(&world, "pods"));

    // The last run lasts.
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.cluster().list("pods", "")[0]["status"]["containerStatuses"][0]["state"], running);
}

#[tokio::test(start_paused = true)]
async fn node_connects_behind_a_full_queue() {
    let (world, _node) = start(Schedule::new(0).fault(0..2000, Fault::FullQueue)).await;
    sleep(Duration::from_secs(600)).await;

    assert!(patches(&world, "leases") >= 12, "{}", patches(&world, "leases"));
}
