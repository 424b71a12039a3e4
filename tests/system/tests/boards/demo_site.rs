//! Follows the tutorial `docs/tutorials/first-gateway.md` on the demo site.

use std::fs;
use std::process::Command;

use husk_prerequisites::{MOSQUITTO, built, find_program, kubectl, pymodbus};
use husk_tests::tutorial::Tutorial;

use crate::boards::kind::BOARD_SPEC;

/// Returns whether the site can run on this board and machine, and reports the test as skipped otherwise.
pub(crate) fn is_possible() -> bool {
    if !BOARD_SPEC.has_kernel_module("ftdi_sio") {
        husk_prerequisites::not_applicable("the board has no driver for QEMU's serial adapter");
        return false;
    }
    MOSQUITTO.check(find_program("mosquitto").is_some()) && pymodbus::interpreter().is_some()
}

#[test]
fn tutorial_works() {
    if !is_possible() || kubectl::newest().is_none() {
        return;
    }
    let mut tutorial = Tutorial::open("docs/tutorials/first-gateway.md", &husk_test_support::husk::command());
    tutorial.show_on_failure("target/site/console.log");
    tutorial.skip("git clone");

    // The command builds the site's programs, and then starts this one.
    assert_eq!(tutorial.skip("cargo xtask"), "cargo xtask site\n");
    let mut site = Command::new(built::binary("demo-site"));
    site.arg(tutorial.path("target/site")).arg(std::env::var_os("HUSK_BOARD").expect("a description of a board"));
    site.arg(built::binary("husk")).arg(built::guests());
    tutorial.start_console(site, &["booting the board", "The site is running"]);

    tutorial.finish();
    let trace = fs::read_to_string(tutorial.path("target/site/adapter.log")).expect("a trace");
    assert!(trace.trim_end().ends_with("parity E, data bits 8, stop bits 1"), "{trace}");
}
