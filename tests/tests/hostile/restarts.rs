//! Attacks by exiting. A container that exits immediately on every start is restarted with increasing back-off.

use husk_test_support::wat::{guest, module};
use serde_json::Value;

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;

#[test]
fn containers_that_exit_immediately_back_off() {
    let exit = |code: i32| guest(&format!("(call $exit (i32.const {code}))"));
    let twenty = (1..20).fold(Attack::new("twenty immediate exits", exit(1)), |attack, _| attack.beside(exit(1)));
    assert_contained(
        [
            Attack::new("an immediate failure", exit(3)).backs_off("Error", 3),
            Attack::new("an immediate success", exit(0)).backs_off("Completed", 0),
            twenty.backs_off("Error", 1),
            Attack::new("a start function that traps", module("(func $s unreachable) (start $s)", ""))
                .backs_off("Error", 134),
            Attack::new("a memory that is too large at the start", module("(memory 1000)", ""))
                .memory(8)
                .backs_off("OOMKilled", 137),
            Attack::new("a segment that doesn't fit", module("(memory 1) (data (i32.const 65536) \"x\")", ""))
                .backs_off("Error", 139),
            Attack::new("a stack overflow", module("(func $f (call $f) (call $f))", "(call $f)"))
                .backs_off("Error", 139),
        ]
        .map(|attack| attack.with(restart_always)),
    );
}

fn restart_always(spec: &mut Value) {
    spec["restartPolicy"] = "Always".into();
}
