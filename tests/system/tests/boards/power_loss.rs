//! Power loss, simulated by killing the emulator.

use std::sync::{LazyLock, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use husk_test_support::random;
use serde_json::{Value, json};

use crate::boards::api::{self, CONFIG_MAPS, app};
use crate::boards::board::Board;
use crate::boards::workstation::{Workstation, pod, script};

const POWER_CUTS: u64 = 20;
/// Every fourth power cut happens during boot.
const BOOT_CUT_INTERVAL: u64 = 4;
/// One pod from the bundle, whose name has the node name as a suffix, and one created through the API.
const PODS: [&str; 2] = ["bundled-husk", "applied"];

/// Returns a pod whose guest, `scribe`, writes a counter to its own volume continuously. It fails if data is missing or
/// if its init container did not run exactly once per boot.
pub(crate) fn writer_pod(name: &str) -> Value {
    let mut scribe = pod(name, "scribe", &["count"]);
    scribe["spec"]["volumes"][0] = json!({"name": "volume-0", "emptyDir": {}});
    scribe["spec"]["initContainers"] = pod(name, "scribe", &["boot"])["spec"]["containers"].take();
    scribe["spec"]["initContainers"][0]["name"] = "once".into();
    scribe
}

/// State of a pod as a client observes it.
#[derive(Debug)]
pub(crate) struct Observed {
    pub(crate) uid: Value,
    /// Restart counts of the app container and the init container.
    restarts: [u64; 2],
    /// Counter values in the log: the value read from the volume at startup, then each value written.
    pub(crate) numbers: Vec<u64>,
}

pub(crate) fn observe(board: &Board, name: &str) -> Observed {
    let pod = board.wait_until_ready(name);
    let restarts = |status: &Value| status["restartCount"].as_u64().expect("a count");
    Observed {
        uid: pod["metadata"]["uid"].clone(),
        restarts: [app(&pod), &pod["status"]["initContainerStatuses"][0]].map(restarts),
        numbers: board.wait_for_log(name, "\n").lines().map(|line| line.parse().expect(line)).collect(),
    }
}

/// Returns the next number of the sequence that `HUSK_SEED` selects.
pub(crate) fn random_below(limit: u64) -> u64 {
    static RNG: LazyLock<Mutex<Rng>> = LazyLock::new(|| Mutex::new(Rng::with_seed(random::seed())));

    RNG.lock().expect("no limit was zero").u64(..limit)
}

/// Cuts the power at a random moment within this time.
pub(crate) fn cut_within(board: &mut Board, time: Duration) {
    let delay = time * random_below(1000) as u32 / 1000;
    println!("cutting power after {delay:?} of {time:?}");
    sleep(delay);
    board.cut();
}

// spec: INIT-06
// spec: NODE-04
#[test]
fn pods_and_data_survive_twenty_power_cuts() {
    let mut board = Board::new(Workstation::with(&[writer_pod("bundled")]));
    board.power_on();
    board.wait_for_console("init: husk");
    let start = Instant::now();
    board.wait_until_ready(PODS[0]);
    let boot_time = start.elapsed();
    board.create(&writer_pod("applied"));
    let (mut before, mut cuts, mut written) = (PODS.map(|name| observe(&board, name)), 0, 0);
    while cuts < POWER_CUTS {
        written += 1;
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("note-{written}")}});
        board.request("POST", CONFIG_MAPS, Some(&object)).ok();
        cut_within(&mut board, Duration::from_millis(500));
        let boots = if (cuts + 2) % BOOT_CUT_INTERVAL == 0 { 2 } else { 1 };
        if boots == 2 {
            board.power_on();
            board.wait_for_console("init: husk");
            cut_within(&mut board, boot_time);
        }
        cuts += boots;
        board.power_on();
        let after = PODS.map(|name| observe(&board, name));
        for (before, after) in before.iter().zip(&after) {
            // An interrupted boot may or may not have started a container.
            let is_counted =
                |n: usize| (before.restarts[n] + 1..=before.restarts[n] + boots).contains(&after.restarts[n]);
            let is_intact = after.numbers.first() >= before.numbers.last();
            assert!(
                after.uid == before.uid && is_counted(0) && is_counted(1) && is_intact,
                "cut {cuts}: {before:?}, then {after:?}"
            );
        }
        let own = format!("{CONFIG_MAPS}?fieldSelector=metadata.name!=kube-root-ca.crt");
        assert_eq!(board.request("GET", &own, None).ok()["items"].as_array().map(Vec::len), Some(written));
        before = after;
    }
    board.power_off();
    let left = board.workstation.debugfs("ls husk/containers");
    assert!(left.matches("husk-").count() < POWER_CUTS as usize / 2, "power cuts leak directories: {left}");
}

#[test]
fn log_of_a_crash_survives_a_power_cut() {
    let mut flaky = script(
        "flaky",
        "if [ ! -e /books/crashed ]; then touch /books/crashed; echo overheated; exit 3; fi; sleep 100000",
    );
    flaky["spec"]["restartPolicy"] = "Always".into();
    let mut board = Board::new(Workstation::with(&[flaky]));
    board.power_on();
    board.wait_for_pod("flaky-husk", |pod| app(pod)["restartCount"] == 1 && app(pod)["ready"] == true);
    board.cut();
    board.power_on();
    board.wait_for_pod("flaky-husk", |pod| app(pod)["restartCount"] == 2 && app(pod)["ready"] == true);
    let get = |path: &str| board.request("GET", &format!("{}/flaky-husk/{path}", api::PODS), None);
    let log = get("log?previous=true").body;
    assert!(log.starts_with("overheated\n") && log.contains("code 3 (Error)"), "{log}");
    assert_eq!(get("timeline").ok()["containers"][0]["exits"][0]["exitCode"], 3);
}
