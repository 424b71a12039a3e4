use std::sync::RwLock;

use tokio::time::timeout;

use super::*;

const SHORT: Duration = Duration::from_millis(20);

#[tokio::test]
async fn abandoned_calls_fill_only_their_own_share() {
    static VOLUME: RwLock<()> = RwLock::new(());
    let hung = VOLUME.write();
    let call = || drop(VOLUME.read());
    let pod = FileThreads::default();

    for _ in 0..MAX_CALLS {
        let forwarded = pod.forward(async { wasmtime_wasi::runtime::spawn_blocking(call).await });
        assert!(timeout(SHORT, forwarded).await.is_err());
        assert!(timeout(SHORT, pod.run(call)).await.is_err());
    }
    assert_eq!(pod.calls(), MAX_CALLS);
    FileThreads::default().run(assert_file_thread).await;

    // Callers that wait and are no longer polled must not keep the permits.
    let mut suspended = [(); MAX_CALLS].map(|()| Box::pin(pod.run(|| {})));
    for caller in &mut suspended {
        assert!(timeout(SHORT, caller).await.is_err());
    }
    drop(hung);
    timeout(Duration::from_secs(60), pod.run(call)).await.expect("the share is free again");
}

#[tokio::test]
async fn worker_cannot_start_a_second_thread() {
    let id = || std::thread::current().id();
    let worker = Worker::take(None).await;

    let outer = worker.handle().spawn_blocking(move || (id(), tokio::task::spawn_blocking(id)));
    let (outer, inner) = outer.await.expect("no panic");
    assert_eq!(inner.await.expect("no panic"), outer);
}
