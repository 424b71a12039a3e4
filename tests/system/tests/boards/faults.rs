//! Faults on a board are reported, and everything else keeps working.

use husk_test_support::wat::guest_with;
use serde_json::json;

use crate::boards::api::{CONFIG_MAPS, app};
use crate::boards::board::{Board, READY, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, idle_pod, job, manifest, script};

#[test]
fn missing_partition_runs_from_memory_then_reboots() {
    let workstation = Workstation::new();
    workstation.write("data.ext4", vec![0x5a; 1 << 20]);
    let mut board = Board::new(workstation);
    // With these options, the emulated clock skips idle time.
    board.add_args("-icount shift=0,sleep=off -no-reboot");
    board.power_on();
    board.wait_for_console("kept in memory");
    board.wait_for_console(READY);
    board.wait_for_console("no data partition: stopping pods");
    board.wait_for_console("Restarting system");
}

#[test]
fn board_reboots_when_partition_turns_read_only() {
    let workstation = Workstation::with(&[idle_pod("neighbour"), script("shell", "sleep 100000")]);
    workstation.write("data/board.yaml", "watchdog: {timeoutSeconds: 45, rebootAfterSeconds: 25}");
    // The kernel finds the damage only when the file is used.
    workstation.write("data/worn/file", "");
    let mut debugfs = std::process::Command::new("/sbin/debugfs");
    crate::boards::workstation::stdout_of(debugfs.args(["-w", "-R", "clri worn/file"]).arg(workstation.partition()));

    let mut board = Board::new(workstation);
    board.power_on();
    let before = board.wait_until_ready("neighbour-husk");
    board.run("! cat /books/worn/file");
    let status = || board.request("GET", "/ui/status", None).body;
    until("the status page's warning", || status().contains("read-only after an error").then_some(()));
    board.wait_for_console("data partition is no longer writable: stopping pods");
    board.wait_for_starts(2);
    board.wait_for_console(": repaired");
    assert_eq!(board.wait_until_ready("neighbour-husk")["metadata"]["uid"], before["metadata"]["uid"]);
    board.create(&idle_pod("applied"));
    board.wait_until_ready("applied");
}

#[test]
fn board_reboots_when_agent_cannot_start() {
    let workstation = Workstation::new();
    workstation.write("data/husk", "a file where its folder would be");
    workstation.write("data/board.yaml", "watchdog: {timeoutSeconds: 45, rebootAfterSeconds: 8}");
    let mut board = Board::new(workstation);
    board.add_args("-no-reboot");
    board.power_on();
    board.wait_for_console("the agent exited with code");
    board.wait_for_console("no healthy agent: stopping pods");
    board.wait_for_console("Restarting system");
}

#[test]
fn pods_survive_read_only_disk_bad_config_missing_module() {
    let mut board = Board::new(Workstation::with(&[idle_pod("bundled")]));
    board.workstation.write("data/config.yaml", "maxPod: 3");
    board.kernel_args = "module_blacklist=i2c_dev";
    board.power_on();
    board.wait_for_console("i2c_dev.ko: cannot load kernel module");
    board.wait_for_console("falling back to /etc/husk/config.yaml");
    board.wait_for_console("/dev/i2c-0");
    board.wait_until_ready("bundled-husk");
    board.create(&idle_pod("applied"));
    board.wait_until_ready("applied");
    board.power_off();
    board.disk_options = ",readonly=on";
    board.power_on();
    board.wait_for_console("mounted read-only; changes will not be saved");
    board.wait_until_ready("bundled-husk");
    board.wait_until_ready("applied");
}

#[test]
fn console_noise_is_harmless() {
    let mut board = Board::new(Workstation::new());
    board.power_on();
    board.wait_for_console(READY);
    // EOF, XOFF, and a break (QEMU's escape sequence) followed by the SysRq key for power-off.
    for noise in ["\x04", "\x13", "\x01bo"] {
        board.type_line(noise);
        board.query_console("help", "as in kubectl");
    }
    board.power_off();
}

#[test]
fn watchdog_resets_only_a_frozen_board() {
    // The kernel's suspend test mode freezes all processes, including PID 1, while interrupts continue.
    let freeze =
        "sleep 18; echo freezer > /sys/power/pm_test; echo now > /books/frozen; echo freeze > /sys/power/state";
    let mut board = Board::new(Workstation::with(&[idle_pod("neighbour"), script("frost", freeze)]));
    board.workstation.write("data/board.yaml", "watchdog: {timeoutSeconds: 15}");
    board.kernel_args = "suspend.pm_test_delay=100000";
    board.power_on();
    let before = board.wait_until_ready("neighbour-husk");
    board.wait_for_console("softdog: Initiating system reboot");
    board.wait_for_starts(2);
    let after = board.wait_until_ready("neighbour-husk");
    assert_eq!((&after["metadata"]["uid"], &app(&after)["restartCount"]), (&before["metadata"]["uid"], &json!(1)));
    board.power_off();
    assert_eq!(board.workstation.debugfs("cat frozen"), "now\n", "the watchdog fired early");
}

/// Guest code that writes to a file in its working directory until a write fails, then exits with the error
/// number.
const FILL: &str = "(local $error i32) (call $must (call $open {filler} (i32.const 1)))
    (loop $more (br_if $more (i32.eqz (local.tee $error (call $write (i32.load (i32.const 0)) (i32.const 65536) (i32.const 1048576))))))
    (call $exit (local.get $error))";

#[test]
fn board_survives_oom_full_disk_and_crashes() {
    let workstation = Workstation::new();
    workstation.write("filler.wasm", ::wat::parse_str(guest_with(17, "", FILL)).expect("a module"));
    let filler_job = |name| {
        let mut pod = job(name, "filler", &[]);
        pod["spec"]["containers"][0]["workingDir"] = "/books".into();
        pod
    };
    // These pods only put their images into the bundle. This filler can write neither to its volume nor to its root.
    let mut filler = filler_job("brings-filler");
    filler["spec"]["containers"][0]["securityContext"] = json!({"readOnlyRootFilesystem": true});
    filler["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = true.into();
    let pods =
        [idle_pod("neighbour"), filler, job("brings-vandal", "vandal", &["twice"]), script("shell", "sleep 100000")];
    workstation.bundle("data/bundles/pods.tar", &manifest(&pods), &BOARD_SPEC.code);
    let mut board = Board::new(workstation);
    if BOARD_SPEC.has_kernel_module("ramoops") {
        // The last megabyte of RAM is hidden from the kernel and keeps its content across a reset.
        board.kernel_args =
            "mem=127M ramoops.mem_address=0x47f00000 ramoops.mem_size=0x40000 ramoops.record_size=0x8000";
    }
    board.power_on();
    let restarts = || app(&board.wait_until_ready("neighbour-husk"))["restartCount"].clone();
    board.wait_until_ready("shell-husk");
    assert_eq!(board.wait_for_exit("brings-filler-husk"), "169 Error", "EROFS");

    board.create(&job("hog", "vandal", &["hoard"]));
    // Either the node's memory limit for pods or the eviction check triggers first.
    let hog = board.wait_for_pod("hog", |pod| pod["status"]["phase"] == "Failed");
    assert!(board.wait_for_exit("hog") == "137 OOMKilled" || hog["status"]["reason"] == "Evicted", "{hog}");
    assert_eq!(restarts(), 0);

    // The node may still be under memory pressure, so it admits only pods with a memory request.
    let create = |mut pod: serde_json::Value| {
        pod["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": "1Mi"}});
        board.try_request("POST", crate::boards::api::PODS, Some(&pod));
    };
    create(filler_job("filler"));
    assert_eq!(board.wait_for_exit("filler"), "51 Error", "ENOSPC");
    let big = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "big-"}, "data": {"a": "x".repeat(300_000)}});
    let refused = until("a rejection", || {
        Some(board.request("POST", CONFIG_MAPS, Some(&big))).filter(|response| response.code != 201)
    });
    assert!(refused.body.contains("No space left"), "{refused:?}");
    board.run("rm /books/filler");
    until("room", || (board.request("POST", CONFIG_MAPS, Some(&big)).code == 201).then_some(()));
    assert_eq!(restarts(), 0);

    // Delay until the agent has recorded that the pod is running, or the pod would run again after the crash.
    let sysrq = |key: char| script(&format!("key-{key}"), &format!("sleep 3; echo {key} > /proc/sysrq-trigger"));
    // SysRq-f invokes the kernel's OOM killer.
    create(sysrq('f'));
    board.wait_for_starts(2);
    assert_eq!(restarts(), 1);
    create(sysrq('c'));
    board.wait_for_starts(3);
    assert_eq!(restarts(), 2);
    board.query_console("messages", "kernel: Out of memory: Killed process");
    board.query_console("messages", "init: the agent exited on signal 9");
    if BOARD_SPEC.has_kernel_module("ramoops") {
        board.query_console("crashes", "Kernel panic - not syncing: sysrq triggered crash");
    }
}
