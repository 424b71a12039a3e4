//! Boot and shutdown: from power-on to running pods, and back.

use std::process::Command;

use crate::board::Board;
use crate::kind::KIND;
use crate::workstation::{Workstation, idler, manifest, said, script};

// spec: NODE-05
// spec: TERM-10
#[test]
fn board_without_network_or_clock_boots_and_shuts_down() {
    let polite = "trap 'echo goodbye > /books/last; exit 0' TERM; date +year=%Y; while true; do sleep 1; done";
    let mut board = Board::new(Workstation::with(&[script("polite", polite)]));
    board.address = None;
    board.add("-rtc base=1970-01-02T00:00:00");
    board.on();
    board.shows("/dev/watchdog: timeout 45 s");
    board.answers("status", "1/1");
    // The clock is advanced to the date of the image.
    board.answers("logs polite-husk", "year=2026");
    board.off();
    assert_eq!(board.workstation.examine("cat last"), "goodbye\n");
}

// spec: TERM-10
#[test]
fn reboot_is_graceful_while_console_is_busy() {
    let polite = "trap 'echo goodbye >> /books/last; exit 0' TERM; echo hello; while true; do sleep 1; done";
    let mut polite = script("polite", polite);
    polite["spec"]["restartPolicy"] = "Always".into();
    let mut board = Board::new(Workstation::with(&[polite]));
    board.on();
    board.log("polite-husk", "hello");
    board.answers("logs -f polite-husk", "hello");
    board.say("reboot");
    board.started(2);
    board.log("polite-husk", "hello");
    board.off();
    assert_eq!(board.workstation.examine("cat last"), "goodbye\ngoodbye\n");
}

#[test]
fn usb_drive_imports_only_intact_trusted_bundles_in_2038() {
    let here = Workstation::new();
    here.bundle("husk/whole.tar", &manifest(&[idler("carried")]), &KIND.code);
    let whole = std::fs::read(here.path("husk/whole.tar")).expect("a bundle");
    here.write("husk/cut.tar", &whole[..whole.len() / 2]);
    here.write("stranger.yaml", manifest(&[idler("stranger")]));
    here.husk(&["bundle", "build", "stranger.yaml", "-o", "husk/unsigned.tar"]);
    said(Command::new("mformat").args(["-C", "-T", "32768", "-i", "stick", "::"]).current_dir(here.path("")));
    said(Command::new("mcopy").args(["-s", "-i", "stick", "husk", "::"]).current_dir(here.path("")));
    // This configuration does not require signatures.
    here.write(
        "data/config.yaml",
        "husk: {trustedKeys: [/data/trust.d], secureListen: '0.0.0.0:6443', credentialsPath: /data/credentials}",
    );
    let mut board = Board::new(here);
    board.add("-rtc base=2038-01-20T00:00:00");
    board.add("-device qemu-xhci -drive file=stick,format=raw,if=none,id=stick -device usb-storage,drive=stick");
    board.on();
    board.shows("3 found in directory husk; safe to unplug");
    board.shows("/run/stick/husk/cut.tar");
    assert!(board.shows("/run/stick/husk/unsigned.tar").contains("signed"));
    let pod = board.ready("carried-husk");
    assert!(pod["status"]["startTime"].to_string().contains("2038-01-20"), "{pod}");
    assert!(!board.ask("GET", crate::api::PODS, None).body.contains("stranger"));
    board.cut();
    board.on();
    board.shows("safe to unplug");
    assert!(board.console().contains("whole.tar: seen before") && !board.console().contains("imported bundle"));
}
