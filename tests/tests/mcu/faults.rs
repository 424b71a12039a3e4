//! What goes wrong in the agent resets the board; what goes wrong on a fiber ends its container.

use crate::board::{Board, Sleep, kind};
use crate::debugger::{Debugger, Mishap};
use crate::manifests::{actor, apps, single};

#[test]
fn a_fault_of_the_agent_is_a_reset_whose_cause_is_told_and_pods_come_back() {
    let board = Board::new().start(&single("web", "lines=1 sleep=2000000000 wait"), "", Sleep::Skipped);
    let causes = [
        (Mishap::IllegalInstruction, "was reset: hard fault"),
        (Mishap::Push { bytes: 64 << 10 }, "was reset: stack overflow"),
        (Mishap::Hang, "was reset: the watchdog bit"),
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
fn a_fault_on_a_fiber_is_the_end_of_its_container_alone() {
    let causes = [
        (Mishap::Push { bytes: kind().fiber_stack as u32 }, "the stack of its fiber has overflowed"),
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
        // The agent's stack is the first thing in memory, and the second container is well behind it.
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
