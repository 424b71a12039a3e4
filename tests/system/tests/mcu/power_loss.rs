//! Power cuts at arbitrary times, and flash wear.

use std::fs;
use std::time::{Duration, Instant};

use husk_core::PodRecord;
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::message::Subject;

use crate::mcu::board::{Board, Sleep, board_type, numbers, rng, until};
use crate::mcu::manifests::{actor, pod, pod_with_containers, single_actor_pod};

/// Waits until the first pod's container is ready, and returns its restart count.
fn restart_count_when_ready(board: &Board) -> u32 {
    let record = || PodRecord::from_bytes(&board.link().read(Subject::Record(0)).expect("read")).expect("a record");
    until(|| record().status().container_statuses[0].clone(), |status| status.ready).restart_count
}

#[test]
fn pods_survive_two_hundred_power_cuts() {
    let spec = format!(
        "initContainers: [{}], containers: [{}]",
        actor("init", "send=app", ""),
        actor("app", "receive receive=0 wait", "")
    );
    let mut board =
        Board::with_pods(&(pod("web", &spec) + &pod_with_containers("job", "Never", &[actor("app", "lines=1", "")])));
    board.wait_for_exit("job", "app");
    let (uid, mut previous_count, mut random) =
        (board.pod("web")["metadata"]["uid"].clone(), restart_count_when_ready(&board), rng());
    for _ in 0..20 {
        // Time one boot, then spread the following cuts over that duration, which is when records are written.
        board.cut_power();
        let (boot_started, flash) = (Instant::now(), fs::read(board.path("flash.bin")).expect("a flash"));
        board.switch_on(Sleep::Real);
        while fs::read(board.path("flash.bin")).expect("a flash") == flash && boot_started.elapsed().as_secs() < 5 {
            std::thread::sleep(Duration::from_millis(10));
        }
        let (boot_time, count) = (boot_started.elapsed(), restart_count_when_ready(&board));
        assert!(
            (previous_count + 1..=previous_count + 10).contains(&count),
            "{previous_count} restarts became {count}"
        );
        previous_count = count;
        for _ in 0..9 {
            board.cut_power();
            board.switch_on(Sleep::Real);
            std::thread::sleep(boot_time * (50 + random(100)) as u32 / 100);
        }
    }
    assert_eq!(
        numbers(&board.wait_for_output("logs web -c app", "got -1"), "got"),
        [5, -1],
        "init ran once at this start"
    );
    assert_eq!(board.pod("web")["metadata"]["uid"], uid);
    assert_eq!(
        (board.wait_for_exit("job", "app")["exitCode"].as_i64(), &*board.query("logs job")),
        (Some(0), ""),
        "the job must not run again"
    );
    board.assert_unharmed();
}

#[test]
fn torn_write_loses_only_that_record() {
    let mut board = Board::with_pods(&single_actor_pod("web", "wait"));
    let mut states = Vec::new();
    for count in 0..3 {
        assert_eq!(restart_count_when_ready(&board), count);
        board.tamper(|flash| states.push(flash[board_type().state()].to_vec()));
    }
    let (before, after) = (&states[1], &states[2]);
    let written: Vec<usize> = (0..2 * SECTOR).filter(|at| before[*at] != after[*at]).collect();
    for part in [1, 5, 8, 9, written.len() / 2, written.len() - 8] {
        let cut = written[part];
        board.tamper(|flash| flash[board_type().state()].copy_from_slice(&[&after[..cut], &before[cut..]].concat()));
        assert_eq!(restart_count_when_ready(&board), 2, "cut after {part} bytes");
        board.wait_for_output("get events", "power-on");
        board.query("board reset");
        assert_eq!(restart_count_when_ready(&board), 3, "the log continues after {part} torn bytes");
    }
}

#[test]
fn full_sector_is_compacted() {
    let mut board = Board::with_pods(&single_actor_pod("web", "wait"));
    assert_eq!(restart_count_when_ready(&board), 0);
    // Fill the sector with copies of its only record. After the sector marker, each record has an eight-byte header
    // that contains its length.
    board.tamper(|flash| {
        let log = &mut flash[board_type().state()][4..SECTOR - 4];
        let record = log[..8 + usize::from(u16::from_le_bytes([log[4], log[5]])).next_multiple_of(4)].to_vec();
        log.chunks_exact_mut(record.len()).for_each(|copy| copy.copy_from_slice(&record));
    });
    assert_eq!(restart_count_when_ready(&board), 1);
    board.assert_unharmed();
    board.tamper(|flash| {
        assert!(flash[board_type().state()][..SECTOR].iter().all(|byte| *byte == 0xff), "it was erased")
    });
    assert_eq!(restart_count_when_ready(&board), 2);
}

#[test]
fn corrupt_log_is_reinitialized() {
    let mut board = Board::with_pods(&single_actor_pod("web", "wait"));
    let mut random = rng();
    board.tamper(|flash| flash[board_type().state()].fill_with(|| random(256) as u8));
    assert_eq!(restart_count_when_ready(&board), 0);
    board.query("board reset");
    assert_eq!(restart_count_when_ready(&board), 1);
}

#[test]
fn back_off_resumes_after_power_cut() {
    let mut board = Board::new().start(&single_actor_pod("loop", "exit=1"), "", Sleep::Skipped);
    let count = |status: &serde_json::Value| status["restartCount"].as_u64().expect("a count");
    let before = count(&board.wait_for_container("loop", "app", |status| count(status) >= 4));
    board.cut_power();
    board.switch_on(Sleep::Real);
    let after =
        board.wait_for_container("loop", "app", |status| status["state"]["waiting"]["reason"] == "CrashLoopBackOff");
    let message = after["state"]["waiting"]["message"].as_str().expect("a message");
    assert!(
        count(&after) >= before.min(10) && ["1m20s", "2m40s", "5m0s"].iter().any(|long| message.contains(long)),
        "{after}"
    );
}

#[test]
fn crash_loops_stay_within_flash_write_budget() {
    let containers = Vec::from_iter((1..5).map(|at| actor(&format!("c{at}"), &format!("sleep={at}00 exit=1"), "")));
    let board = Board::new().start(&pod_with_containers("loop", "Always", &containers), "", Sleep::Skipped);
    let summary = until(|| board.link().summary().expect("a summary"), |now| now.now > 160_000);
    // The write budget is 64 KiB at once, plus 8 bytes per second of board time.
    let allowed = (64 << 10) + 8 * summary.now / 1000;
    assert!(
        (60_000..allowed + 2 * board_type().record as u64).contains(&summary.written),
        "{} of {allowed}",
        summary.written
    );
}

#[test]
fn forced_deletion_outlasts_a_power_cut_before_the_kill() {
    let deaf = actor("app", "lines=1 spin", "resources: {limits: {cpu: 100m}}");
    let pods = pod_with_containers("deaf", "Always", &[deaf]) + &single_actor_pod("other", "lines=1 wait");
    let mut board = Board::with_pods(&pods);
    board.wait_for_output("logs deaf", "line");

    board.query("delete pod deaf --force --wait=false");
    board.cut_power();
    board.switch_on(Sleep::Real);

    board.wait_for_container("other", "app", |status| status["ready"] == true);
    assert!(!board.query("get pods").contains("deaf"));
}

// spec: TERM-11
#[test]
fn never_policy_is_not_rerun_after_a_power_cut() {
    let once = actor("once", "lines=1 wait", "restartPolicy: Never");
    let pods = pod_with_containers("job", "Never", &[actor("app", "lines=1 wait", "")])
        + &pod_with_containers("mixed", "Always", &[actor("app", "lines=1 wait", ""), once]);
    let mut board = Board::with_pods(&pods);
    board.wait_for_output("logs job", "line");
    board.wait_for_output("logs mixed -c once", "line");
    board.cut_power();
    board.switch_on(Sleep::Real);
    board.wait_for_container("mixed", "app", |status| status["restartCount"] == 1 && status["ready"] == true);
    for (pod, container) in [("job", "app"), ("mixed", "once")] {
        let status = board.wait_for_container(pod, container, |status| status["state"]["waiting"].is_null());
        assert!(status["state"]["terminated"]["exitCode"] == 137 && status["restartCount"] == 0, "{status}");
        assert_eq!(board.query(&format!("logs {pod} -c {container}")), "");
    }
    assert_eq!(board.pod("job")["status"]["phase"], "Failed");
}
