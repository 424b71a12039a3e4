//! The life of a board that nobody visits, and the status page that a technician then opens in Chromium.
//!
//! The screenshots are written to `target/tmp/status-page`.

use std::path::Path;
use std::process::Command;

use husk_prerequisites::{BROWSER, find_program};

use crate::api::app;
use crate::board::Board;
use crate::card::NEWER;
use crate::lan::{Peer, ROUTER, TAP};
use crate::time::{NO_CLOCK, assert_current, enter_with_chrony};
use crate::traffic::ADDRESS;
use crate::workstation::{Workstation, script, stdout_of};

/// A script that crashes once, after the file `fault` has been created. It recovers when the agent has saved its log.
const METER: &str = "trap 'exit 0' TERM; \
    if [ -e /books/crashed ]; then \
      while ! grep -rqs 'no response' /books/husk/pod-logs; do sleep 1; done; sleep 2; echo recovered; \
    fi; \
    while [ ! -e /books/fault ]; do sleep 1; done; \
    mv /books/fault /books/crashed; echo 'error: no response from the meter'; exit 3";

#[test]
fn page_shows_rollback_time_and_old_crash() {
    let programs = ["node", "playwright-core", "chromium"].map(find_program);
    let [Some(node), Some(playwright), Some(chromium)] = programs else { return BROWSER.missing() };
    if !enter_with_chrony("unattended::page_shows_rollback_time_and_old_crash") {
        return;
    }
    let mut meter = script("meter", METER);
    meter["spec"]["restartPolicy"] = "Always".into();
    let mut board = Board::with_slots(Workstation::with(&[meter]), 600, 3);
    (board.tap, board.address) = (Some(TAP), Some(format!("{ADDRESS}:6443").parse().expect("an address")));
    board.add_args(NO_CLOCK);
    let dir = board.workstation.path("");
    let _chrony = Peer::chrony(&dir, true);
    let _dhcp = Peer::dhcp(&dir, &format!("--dhcp-range={ADDRESS},{ADDRESS} --dhcp-option=option:ntp-server,{ROUTER}"));
    board.power_on();
    board.workstation.delta_update(NEWER[0], &[]);
    // The kernel panics if it cannot execute process 1.
    board.workstation.full_update(NEWER[1], &[("/init", "")]);

    board.wait_until_ready("meter-husk");
    stdout_of(&mut board.update(&format!("install {}.huskup", NEWER[0])));
    board.wait_for_sequence(&["husk: booting slot b", "update: committed"]);
    stdout_of(&mut board.update(&format!("install {}.huskup", NEWER[1])));
    board.wait_for_sequence(&["update: committed", "Kernel panic", "husk: booting slot b", "was rolled back"]);

    let restarts = app(&board.wait_until_ready("meter-husk"))["restartCount"].as_u64().expect("a count");
    stdout_of(&mut board.kubectl(&["exec", "meter-husk", "--", "touch", "/books/fault"]));
    board.wait_for_log("meter-husk", "recovered");
    board.wait_for_pod("meter-husk", |pod| app(pod)["restartCount"] == restarts + 1);
    board.cut();
    board.power_on();
    board.wait_until_ready("meter-husk");
    assert_current(&board.wait_for_clock(|clock| clock["known"] == true));

    // The program is a symlink into the directory of its package.
    let playwright = playwright.canonicalize().expect("a file");
    let mut browser = Command::new(node);
    browser.arg(crate::husk::root().join("tests/browser/board_page.js")).arg(playwright.parent().expect("a package"));
    browser.arg(chromium).arg(board.workstation.path("kubeconfig")).arg(format!("https://{ADDRESS}:6443"));
    browser.arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("status-page")).args(NEWER);
    assert_eq!(stdout_of(browser.env("HOME", &dir)), "done\n");
}
