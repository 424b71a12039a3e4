//! The heap that the kubelet and the engine need to start and to keep an idle pod.

use std::alloc::{GlobalAlloc, Layout, System};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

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
pub(crate) const SLEEPER: &str = r#"(module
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

#[tokio::test]
async fn idle_replicas_stay_small() {
    if std::env::var_os("ALONE").is_none() {
        let mut command = std::process::Command::new(std::env::current_exe().expect("a path"));
        command.args(["cost::idle_replicas_stay_small", "--exact"]).env("ALONE", "1");
        let output = command.output().expect("it starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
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
