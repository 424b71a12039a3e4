//! A fault in the agent resets the board. A fault on a fiber terminates only its container.

use crate::board::{Board, Sleep, kind};
use crate::debugger::{Debugger, Mishap};
use crate::manifests::{actor, apps, single};

#[test]
fn agent_fault_resets_board_and_reports_cause() {
    let board = Board::new().start(&single("web", "lines=1 sleep=2000000000 wait"), "", Sleep::Skipped);
    let causes = [
        (Mishap::IllegalInstruction, "was reset: hard fault"),
        (Mishap::Push { bytes: 64 << 10 }, "was reset: stack overflow"),
        (Mishap::Hang, "was reset: watchdog timeout"),
    ];
    for ((mishap, words), restarts) in causes.into_iter().zip(1..) {
        board.hear("logs web", "line");
        board.link().summary().expect("its guest sleeps by now");
        Debugger::stop(&board, |_| true).cause(mishap);
        board.hear("get events", words);
        let status = board.container("web", "app", |status| status["ready"] == true);
        assert!(
            status["restartCount"] == restarts && status["lastState"]["terminated"]["reason"] == "NodeRebooted",
            "{status}"
        );
    }
}

#[test]
fn fiber_fault_terminates_only_its_container() {
    let causes = [
        (Mishap::Push { bytes: kind().fiber_stack as u32 }, "fiber stack overflow"),
        (Mishap::IllegalInstruction, "hard fault"),
    ];
    for (mishap, words) in causes {
        let board = Board::with(&apps(
            "pod",
            "Always",
            &[actor("other", "lines=1 wait exit=5", ""), actor("app", "lines=1 spin", "")],
        ));
        board.hear("logs pod -c other", "line");
        board.hear("logs pod -c app", "line");
        // The agent's stack is at the start of RAM, and the second container's stack is well above it.
        Debugger::stop(&board, |stack| stack % (1 << 20) > 32 << 10).cause(mishap);
        let end = board.end("pod", "app");
        assert!(end["exitCode"] == 139 && end.to_string().contains(words), "{end}");
        board.container("pod", "app", |status| status["restartCount"] == 1 && status["ready"] == true);
        board.hear("logs pod -c app", "line");
        board.ask("delete pod pod --wait=false");
        board.hear("get events", "other of pod pod ended with exit code 5");
        board.assert_unharmed();
    }
}
