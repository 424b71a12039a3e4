//! A fault in the agent resets the board. A fault on a fiber, the separate stack on which a container runs, terminates
//! only that container.

use crate::mcu::board::{Board, Sleep, board_type};
use crate::mcu::debugger::{Debugger, Fault};
use crate::mcu::manifests::{actor, pod_with_containers, single_actor_pod};

#[test]
fn agent_fault_resets_board_and_reports_cause() {
    let board = Board::new().start(&single_actor_pod("web", "lines=1 sleep=2000000000 wait"), "", Sleep::Skipped);
    let causes = [
        (Fault::IllegalInstruction, "was reset: hard fault"),
        (Fault::Push { bytes: 64 << 10 }, "was reset: stack overflow"),
        (Fault::Hang, "was reset: watchdog timeout"),
    ];
    for ((fault, message), restarts) in causes.into_iter().zip(1..) {
        board.wait_for_output("logs web", "line");
        board.link().summary().expect("its guest sleeps by now");
        Debugger::stop(&board, |_| true).inject(fault);
        board.wait_for_output("get events", message);
        let status = board.wait_for_container("web", "app", |status| status["ready"] == true);
        assert!(
            status["restartCount"] == restarts && status["lastState"]["terminated"]["reason"] == "NodeRebooted",
            "{status}"
        );
    }
}

#[test]
fn fiber_fault_terminates_only_its_container() {
    let causes = [
        (Fault::Push { bytes: board_type().fiber_stack as u32 }, "fiber stack overflow"),
        (Fault::IllegalInstruction, "hard fault"),
    ];
    for (fault, message) in causes {
        let board = Board::with_pods(&pod_with_containers(
            "pod",
            "Always",
            &[actor("other", "lines=1 wait exit=5", ""), actor("app", "lines=1 spin", "")],
        ));
        board.wait_for_output("logs pod -c other", "line");
        board.wait_for_output("logs pod -c app", "line");
        // The agent's stack is at the start of RAM, and the second container's stack is well above it.
        Debugger::stop(&board, |stack| stack % (1 << 20) > 32 << 10).inject(fault);
        let end = board.wait_for_exit("pod", "app");
        assert!(end["exitCode"] == 139 && end.to_string().contains(message), "{end}");
        board.wait_for_container("pod", "app", |status| status["restartCount"] == 1 && status["ready"] == true);
        board.wait_for_output("logs pod -c app", "line");
        board.query("delete pod pod --wait=false");
        board.wait_for_output("get events", "other of pod pod ended with exit code 5");
        board.assert_unharmed();
    }
}
