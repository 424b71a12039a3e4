//! Bad neighbours on the smallest board, whose kernel enforces the memory.

use std::process::Command;
use std::time::Duration;

use husk_prerequisites::not_applicable;
use husk_test_support::client::Response;
use husk_tests::neighbours::{self, EACH_KIND, Mix, Node, SETTINGS};
use serde_json::Value;

use crate::boards::api::PODS;
use crate::boards::board::{Board, READY};
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, stdout_of};

const SHARE: &str = "data/volumes/share";

impl Node for Board {
    const TIMEOUT: Duration = Duration::from_secs(900);
    const MIN_CHARGED: f64 = 0.5;

    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Option<Response> {
        self.try_request(method, path, body)
    }

    fn share(&self) -> String {
        format!("/{SHARE}")
    }

    /// Only the file hangs. The board has no FUSE, and keeps no drive mounted except the one that the agent needs.
    fn hang_share(&self) {}

    /// The board has no compiler, so it only refuses the image.
    fn costly_image(&self) -> String {
        "registry.invalid/costly:1".into()
    }
}

#[test]
fn service_survives_drawn_neighbours() {
    if BOARD_SPEC.code != "aarch64" {
        return not_applicable("the neighbours are sized for the 96 MB of aarch64");
    }

    for mix in Mix::selected(EACH_KIND) {
        let board = boot();
        let warnings = neighbours::run(&mix, &board).unwrap_or_else(|error| panic!("HUSK_NEIGHBOURS={mix}\n{error:#}"));

        let console = board.console();
        assert!(!console.contains("Out of memory"), "HUSK_NEIGHBOURS={mix}: the kernel has killed a process");
        assert_eq!(console.matches(READY).count(), 1, "HUSK_NEIGHBOURS={mix}: the agent has restarted");
        println!("{mix} passed\n{warnings}");
    }
}

fn boot() -> Board {
    let workstation = Workstation::new();
    let looper = format!("--image=looper={}", husk_prerequisites::built::guest("looper.wasm").display());
    workstation.image_bundle("data/bundles/images.tar", "key.pem", &["--add", "busybox", "--add", "looper", &looper]);
    workstation.write("data/config.yaml", format!("{CONFIG}{SETTINGS}\n"));

    // Opening a FIFO without a writer blocks in the kernel, like opening a file on a stalled drive.
    std::fs::create_dir_all(workstation.path(SHARE)).expect("a directory");
    stdout_of(Command::new("mkfifo").arg(workstation.path(SHARE).join("file")));

    let mut board = Board::new(workstation);
    board.command = &BOARD_SPEC.run_only_command;
    board.memory = &BOARD_SPEC.budget.memory;
    board.power_on();

    board.wait_for_console("2 images, 0 pods");
    board.request("GET", PODS, None).ok();
    board
}
