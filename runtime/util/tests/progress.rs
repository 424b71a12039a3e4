//! Progress supervision, in virtual time.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use husk_util::{STALL_TIMEOUT, Supervisor, idle, inherit, monitor, progress, run_blocking, supervise};
use tokio::sync::Mutex;
use tokio::time::{advance, sleep};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
/// Long enough for one stall, and too short for two.
const ONE_STALL: Duration = Duration::from_secs(STALL_TIMEOUT.as_secs() * 3 / 2);

fn start(work: impl Future<Output = ()> + Send + 'static) -> Supervisor {
    let supervisor = Supervisor::default();
    tokio::spawn(supervisor.clone().run());
    tokio::spawn(supervisor.scope(work));
    supervisor
}

/// Returns the stalls and restarts of the loop `a`, and whether it has failed.
fn observe(supervisor: &Supervisor) -> (u64, u64, bool) {
    let status = supervisor.statuses()["a"];
    (status.stalls, status.restarts, supervisor.failed().contains(&"a"))
}

#[tokio::test(start_paused = true)]
async fn waiting_and_slow_work_are_not_stalls() {
    let supervisor = start(supervise("a", || async {
        for _ in 0..100 {
            sleep(STALL_TIMEOUT - SECOND).await;
            progress();
        }
        idle(pending()).await
    }));

    sleep(DAY).await;
    assert_eq!(observe(&supervisor), (0, 0, false));
}

#[tokio::test(start_paused = true)]
async fn clock_jump_is_not_a_stall() {
    let supervisor = start(supervise("a", pending));
    for _ in 0..3 {
        sleep(SECOND).await;
        advance(DAY).await;
    }

    sleep(SECOND).await;
    assert_eq!(observe(&supervisor), (0, 0, false));
}

#[tokio::test(start_paused = true)]
async fn restart_resolves_deadlock_with_stored_idle_future() {
    let lock = Arc::new(Mutex::new(()));
    let mut starts = 0;
    let supervisor = start(supervise("a", move || {
        starts += 1;
        let lock = lock.clone();
        async move {
            let mut stored = pin!(async {
                let _guard = lock.lock().await;
                idle(pending()).await
            });
            tokio::select! {
                biased;
                () = &mut stored => {}
                () = sleep(SECOND), if starts == 1 => drop(lock.lock().await),
            }
        }
    }));

    sleep(ONE_STALL).await;
    assert_eq!(observe(&supervisor), (1, 1, false));

    sleep(DAY).await;
    assert_eq!(observe(&supervisor), (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn repeated_stall_fails_until_a_restart_helps() {
    let lock = Arc::new(Mutex::new(()));
    let guard = lock.clone().lock_owned().await;
    let supervisor = start(supervise("a", move || {
        let lock = lock.clone();
        async move {
            idle(sleep(SECOND)).await;
            drop(lock.lock().await);
            idle(pending()).await
        }
    }));

    sleep(ONE_STALL + STALL_TIMEOUT).await;
    assert_eq!(observe(&supervisor), (2, 2, true));

    drop(guard);
    sleep(STALL_TIMEOUT * 2).await;
    assert_eq!(observe(&supervisor), (2, 2, false));
}

#[tokio::test(start_paused = true)]
async fn rare_stalls_never_fail() {
    let supervisor = start(supervise("a", || async {
        idle(sleep(DAY)).await;
        pending().await
    }));

    for stalls in 1..=3 {
        supervisor.stalled().await;
        assert_eq!(observe(&supervisor), (stalls, stalls, false));
    }
}

#[tokio::test(start_paused = true)]
async fn monitored_loop_fails_until_it_continues() {
    let supervisor = start(monitor("a", async {
        sleep(STALL_TIMEOUT * 3).await;
        idle(pending()).await
    }));

    sleep(ONE_STALL).await;
    assert_eq!(observe(&supervisor), (1, 0, false));

    sleep(STALL_TIMEOUT).await;
    assert_eq!(observe(&supervisor), (2, 0, true));

    sleep(STALL_TIMEOUT).await;
    assert_eq!(observe(&supervisor), (2, 0, false));
}

#[tokio::test(start_paused = true)]
async fn loop_that_blocks_its_thread_fails() {
    let supervisor = start(async {});
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (enter, entered) = std::sync::mpsc::channel();
    let work = supervisor.scope(monitor("a", async move {
        enter.send(()).unwrap();
        let _ = released.recv();
    }));
    let thread = std::thread::spawn(|| tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work));
    entered.recv().unwrap();

    sleep(STALL_TIMEOUT * 3).await;
    assert_eq!(supervisor.failed(), ["a"]);

    drop(release);
    thread.join().unwrap();
    assert!(supervisor.failed().is_empty(), "the loop has ended");
}

#[tokio::test(start_paused = true)]
async fn stall_affects_only_its_own_loop_and_supervisor() {
    let other = start(supervise("a", || idle(pending())));
    let supervisor = start(monitor("outer", async {
        tokio::spawn(inherit(supervise("spawned", pending::<()>)));
        tokio::join!(supervise("a", pending::<()>), supervise("sibling", || idle(pending::<()>())));
    }));

    sleep(DAY).await;
    assert_eq!(supervisor.failed(), ["a", "spawned"]);
    assert_eq!(observe(&other), (0, 0, false));
}

#[tokio::test(start_paused = true)]
async fn loop_without_supervisor_runs_to_its_end() {
    let work = supervise("a", || async {
        sleep(DAY).await;
        7
    });
    assert_eq!(work.await, 7);
}

#[tokio::test(start_paused = true)]
async fn blocking_work_stalls_only_when_its_thread_stops_running() {
    let (step, steps) = std::sync::mpsc::sync_channel(0);
    let supervisor = start(monitor("a", async {
        run_blocking(move || steps.iter().count()).await.unwrap();
    }));

    // The paused clock does not advance by itself while a blocking task runs.
    for _ in 0..100 {
        advance(STALL_TIMEOUT / 10).await;
        step.send(()).unwrap();
    }
    assert_eq!(observe(&supervisor), (0, 0, false));

    let mut attempts = 0..100_000;
    while supervisor.failed().is_empty() {
        attempts.next().expect("the loop fails");
        advance(STALL_TIMEOUT / 10).await;
    }
}
