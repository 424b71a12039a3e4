//! Broken system updates are refused, or rolled back without help, through the real U-Boot.

use std::fs;

use husk_update::{Phase, Release, Slot, UpdateSpec, write_update};
use serde_json::{Value, json};

use crate::boards::board::Board;
use crate::boards::card::{NEWER, first_version};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, idle_pod, script, stdout_of};

/// Duration of a trial. The agent and its pods must be able to start within half of it.
const TRIAL_SECONDS: u32 = 60;

/// Installs an update that replaces `files` on a board that runs idle pods and `service`. Asserts that the old version
/// returns with its pods, and that the status gives `reason`.
fn assert_rolls_back(files: &[(&str, &str)], service: Option<Value>, reason: &str) -> Board {
    // The idle pod also provides the image of the one that is created through the API.
    let pods: Vec<Value> = service.into_iter().chain([idle_pod("bundled")]).collect();
    let name = format!("{}-husk", pods[0]["metadata"]["name"].as_str().expect("a name"));
    let mut board = Board::with_slots(Workstation::with(&pods), TRIAL_SECONDS, TRIAL_SECONDS / 2);
    board.power_on();
    board.workstation.delta_update(NEWER[0], files);
    board.wait_until_ready(&name);
    board.create(&idle_pod("applied"));
    let before = board.wait_until_ready("applied");

    stdout_of(&mut board.update(&format!("install {}.huskup", NEWER[0])));
    board.wait_for_sequence(&["husk: booting slot b", "husk: booting slot a", "was rolled back"]);
    assert_rolled_back(&board, reason);
    board.wait_until_ready(&name);
    assert_eq!(board.wait_until_ready("applied")["metadata"]["uid"], before["metadata"]["uid"]);
    board
}

fn assert_rolled_back(board: &Board, reason: &str) {
    let status = board.update_status();
    assert_eq!((status.version.to_string(), status.slot, status.phase), (first_version(), Slot::A, Phase::RolledBack));
    assert!(status.message.as_ref().is_some_and(|message| message.contains(reason)), "{status:?}");
}

/// Returns a pod that runs `first` and then idles, at every boot.
fn service(first: &str) -> Value {
    let mut pod = script("service", &format!("{first}; sleep 100000"));
    pod["spec"]["restartPolicy"] = "Always".into();
    pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    pod
}

#[test]
fn kernel_panic_rolls_back() {
    // The kernel panics if it cannot execute process 1.
    let mut board = assert_rolls_back(&[("/init", "")], None, "was reset");
    assert!(board.console().contains("Kernel panic"));
    // The trial is not repeated.
    board.cut();
    board.power_on();
    assert_rolled_back(&board, "was reset");
}

#[test]
fn hang_rolls_back() {
    // The kernel's suspend test mode freezes all processes, including PID 1, while interrupts continue.
    let freeze = "if grep -q husk.slot=b /proc/cmdline; then echo 100000 > /sys/module/suspend/parameters/pm_test_delay; \
                  echo freezer > /sys/power/pm_test; echo freeze > /sys/power/state; fi";
    let board = assert_rolls_back(&[], Some(service(freeze)), "was reset");
    // The kernel's lockup detector and the watchdog race to reset the board.
    let console = board.console();
    assert!(console.contains("softlockup: hung tasks") || console.contains("softdog: Initiating system reboot"));
}

#[test]
fn agent_that_never_starts_rolls_back() {
    let board = assert_rolls_back(&[("/etc/husk/config.yaml", "maxPod: 3")], None, "agent");
    assert!(board.console().contains("the agent exited with code"));
}

#[test]
fn pod_that_never_becomes_ready_rolls_back() {
    let mut pod = service("true");
    let check = ["grep", "-q", "husk.slot=a", "/proc/cmdline"];
    pod["spec"]["containers"][0]["readinessProbe"] = json!({"exec": {"command": check}, "timeoutSeconds": 30});
    assert_rolls_back(&[], Some(pod), "pod default/service-husk is not Ready");
}

#[test]
fn lost_uplink_rolls_back() {
    let board = assert_rolls_back(&[("/lib/modules/virtio_net.ko", "")], None, "the uplink is down");
    assert!(board.console().contains("virtio_net.ko: cannot load kernel module"));
}

/// Returns a signed update for a release that differs from the running one.
fn update_for(workstation: &Workstation, change: fn(&mut Release)) -> Vec<u8> {
    let (mut release, key, path) =
        (BOARD_SPEC.u_boot.release.clone(), workstation.path("key.pem"), workstation.path("other"));
    change(&mut release);
    let spec = UpdateSpec { release: &release, image: b"image", base: None, bundles: &[], key: &key };
    write_update(&spec, &path).expect("an update");
    fs::read(path).expect("a file")
}

#[test]
fn bad_files_are_refused() {
    let mut board = Board::with_slots(Workstation::with(&[idle_pod("bundled")]), 150, 3);
    board.power_on();
    board.workstation.delta_update(NEWER[0], &[]);
    let intact = fs::read(board.workstation.path(&format!("{}.huskup", NEWER[0]))).expect("an update");
    let mut changed = intact.clone();
    *changed.last_mut().expect("bytes") ^= 1;
    let mut forged = intact.clone();
    let version = forged.windows(NEWER[0].len()).position(|window| window == NEWER[0].as_bytes());
    forged[version.expect("a version")] = b'9';
    let own = |change| update_for(&board.workstation, change);
    let cases = [
        (intact[..intact.len() - 1].to_vec(), "truncated"),
        (changed, "does not match its signed digest"),
        (forged, "signature is invalid"),
        (update_for(&Workstation::new(), |_| ()), "not trusted"),
        (own(|release| release.board = "toaster".into()), "is for board toaster"),
        (own(|release| release.version = "0.0.1".parse().expect("a version")), "--allow-downgrade"),
        (own(|release| (release.engine, release.compiler) = ("1000".into(), false)), "these images lack: "),
    ];
    board.wait_until_ready("bundled-husk");

    for (bytes, cause) in cases {
        board.workstation.write("bad.huskup", bytes);
        let output = board.update("install bad.huskup").output().expect("husk");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
        assert!(!board.update("switch").output().expect("husk").status.success());
    }
    assert_eq!(board.console().matches("husk: booting slot").count(), 1);
    stdout_of(&mut board.update(&format!("install {}.huskup --stage-only", NEWER[0])));
    board.assert_slot_holds(Slot::B, NEWER[0]);
}
