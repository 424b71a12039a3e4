//! The heap that the kubelet and the engine need to start and to keep idle pods.

use std::alloc::{GlobalAlloc, Layout, System};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use husk_core::io::PodUid;
use husk_core::status::Phase;
use husk_node::{Kubelet, NodeUpdate};
use serde_json::json;

use crate::local_node::{node, until};

const PODS: usize = 32;
/// Size of a variable's value. Only the instance's WASI context may keep a copy for each pod.
const VALUE_BYTES: usize = 16 << 10;
const MAX_BYTES_PER_POD: usize = 45_000;
const MAX_ALLOCATIONS_PER_START: usize = 1400;

/// A guest that sleeps for an hour.
const SLEEPER: &str = r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"#;

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);
static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// An allocator that counts for the whole process, because a start passes through several threads.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: every call is forwarded to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        LIVE_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(block, layout) }
    }
}

async fn start(node: &Kubelet, dir: &Path, number: usize) {
    let name = format!("idle-{number}");
    let env = json!([{"name": "VALUE", "value": "x".repeat(VALUE_BYTES)}]);
    let spec = json!({"containers": [{"name": "app", "image": "sleeper.wat", "env": env}]});
    let pod = json!({"metadata": {"name": name, "namespace": "default", "uid": name}, "spec": spec});
    let mut pod = serde_json::from_value(pod).expect("a pod");
    husk_api::default_pod(&mut pod);

    let mut updates = node.watch();
    let uid = node.apply(pod, dir.to_owned()).uid;
    until(&mut updates, |update| match update {
        NodeUpdate::Status { pod, status, .. } => *pod == uid && status.phase == Phase::Running,
        _ => false,
    })
    .await;
}

/// Repeats a test in a process of its own, unless this is that process. Returns whether it did.
fn has_run_alone(test: &str) -> bool {
    if std::env::var_os("ALONE").is_some() {
        return false;
    }

    let mut command = std::process::Command::new(std::env::current_exe().expect("a path"));
    command.args([test, "--exact"]).env("ALONE", "1");
    let output = command.output().expect("it starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
    true
}

/// Starts a pod with this many containers, named `c0` and so on.
async fn start_large(node: &Kubelet, dir: &Path, containers: usize) -> PodUid {
    let name = "large";
    let container = |number| json!({"name": format!("c{number}"), "image": "sleeper.wat"});
    let spec = json!({"containers": Vec::from_iter((0..containers).map(container))});
    let pod = json!({"metadata": {"name": name, "namespace": "default", "uid": name}, "spec": spec});
    let mut pod = serde_json::from_value(pod).expect("a pod");
    husk_api::default_pod(&mut pod);

    let mut updates = node.watch();
    let uid = node.apply(pod, dir.to_owned()).uid;
    until(&mut updates, |update| matches!(update, NodeUpdate::Status { status, .. } if status.phase == Phase::Running))
        .await;
    uid
}

/// Starts and deletes a pod with this many containers, and returns the number of allocations.
async fn start_and_delete(node: &Kubelet, dir: &Path, containers: usize) -> usize {
    ALLOCATIONS.store(0, Ordering::Relaxed);
    let uid = start_large(node, dir, containers).await;

    let mut updates = node.watch();
    node.delete(&uid, None);
    until(&mut updates, |update| matches!(update, NodeUpdate::Forgotten { .. })).await;
    ALLOCATIONS.load(Ordering::Relaxed)
}

#[tokio::test]
async fn allocations_are_linear_in_containers() {
    if has_run_alone("cost::allocations_are_linear_in_containers") {
        return;
    }

    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("sleeper.wat"), SLEEPER).expect("written");
    let node = node(dir.path());
    start_and_delete(&node, dir.path(), 1).await;

    let few = start_and_delete(&node, dir.path(), 10).await;

    // A busy machine spreads the results over more batches, so the best run counts.
    let mut many = usize::MAX;
    for _ in 0..10 {
        many = many.min(start_and_delete(&node, dir.path(), 100).await);
        if many <= 12 * few {
            break;
        }
    }
    println!("{few} and {many} allocations");
    assert!(many <= 12 * few, "{few} and {many} allocations");
    node.shutdown().await.expect("clean shutdown");
}

#[tokio::test]
async fn idle_replicas_stay_small() {
    if has_run_alone("cost::idle_replicas_stay_small") {
        return;
    }

    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("sleeper.wat"), SLEEPER).expect("written");
    let node = node(dir.path());
    start(&node, dir.path(), 0).await;

    let bytes = LIVE_BYTES.load(Ordering::Relaxed);
    ALLOCATIONS.store(0, Ordering::Relaxed);
    for number in 1..=PODS {
        start(&node, dir.path(), number).await;
    }
    let bytes = (LIVE_BYTES.load(Ordering::Relaxed).saturating_sub(bytes) / PODS).saturating_sub(VALUE_BYTES);
    let allocations = ALLOCATIONS.load(Ordering::Relaxed) / PODS;

    println!("{bytes} bytes and {allocations} allocations per pod");
    assert!(bytes <= MAX_BYTES_PER_POD && allocations <= MAX_ALLOCATIONS_PER_START);
    node.shutdown().await.expect("clean shutdown");
}
