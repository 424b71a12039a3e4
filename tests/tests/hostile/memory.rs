//! Attacks on memory. Everything that a guest allocates counts against its limit, wherever it is stored.

use husk_test_support::wat::{forever, guest, guest_with, module};
use serde_json::json;

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;

// spec: RES-04
#[test]
fn guest_memory_is_limited() {
    let until_refused = |grow: &str| format!("(loop $more (br_if $more (i32.ne {grow} (i32.const -1))))");
    let grow = |pages: i64| format!("(memory.grow (i32.const {pages}))");
    let grow_table = |table: u32| format!("(table.grow {table} (ref.null func) (i32.const 10000))");
    assert_contained([
        Attack::new("growth page by page", module("(memory 1)", &until_refused(&grow(1)))).memory(16).oom_killed(),
        Attack::new("growth by 65,535 pages at once", module("(memory 1)", &until_refused(&grow(65_535))))
            .memory(16)
            .oom_killed(),
        Attack::new("growth by u32::MAX pages", module("(memory 1)", &until_refused(&grow(-1)))).memory(16).exits(0),
        Attack::new("growth, and a write to each page", guest_with(1, "", TOUCHES)).memory(32).oom_killed(),
        Attack::new("an initial memory of 4 GiB", module("(memory 65536)", "")).memory(16).oom_killed(),
        Attack::new("sixteen memories that grow in turn", many_memories(16)).memory(16).oom_killed(),
        Attack::new("a thousand memories", many_memories(1000)).rejected(""),
        Attack::new("a memory with addresses of 64 bits", module("(memory i64 1)", GROW_64)).memory(16).oom_killed(),
        Attack::new("a memory of 64 bits with 2^48 pages", module("(memory i64 281474976710656)", ""))
            .memory(16)
            .oom_killed(),
        Attack::new("a table of ten million", module("(table 10000000 funcref)", "")).exits(134),
        Attack::new("a table that grows without end", module("(table 1 funcref)", &until_refused(&grow_table(0))))
            .exits(0),
        Attack::new("a table that grows beyond the limit", module("(table 1 funcref)", &until_refused(&grow_table(0))))
            .memory(4)
            .oom_killed(),
        Attack::new("a hundred tables that grow in turn", many_tables(100, &grow_table)).memory(16).oom_killed(),
        Attack::new("a thousand tables", module(&"(table 1 funcref)".repeat(1000), "")).rejected(""),
        Attack::new("16 MiB of data segments", data_segments(16)).memory(16).grows(160).oom_killed(),
        Attack::new("initializing and dropping passive segments", guest_with(2, DATA, &forever(INIT))).memory(8),
        Attack::new("an element segment of 100,000", elements(100_000)).memory(8).exits(0),
        Attack::new(
            "fills beyond the end",
            module("(memory 1)", "(memory.fill (i32.const 65535) (i32.const 1) (i32.const -1))"),
        )
        .exits(139),
        Attack::new(
            "copies from a negative address",
            module("(memory 1)", "(memory.copy (i32.const 0) (i32.const -8) (i32.const 64))"),
        )
        .exits(139),
        Attack::new("an out-of-bounds indirect call", module("(table 1 funcref)", "(call_indirect (i32.const 77))"))
            .exits(139),
        Attack::new("a probe that exhausts its memory", guest(GREEDY_PROBE))
            .memory(8)
            .with(|spec| {
                let probe = json!({"exec": {"command": ["take", "all"]}, "periodSeconds": 1, "timeoutSeconds": 60});
                spec["containers"][0]["readinessProbe"] = probe;
            })
            .becomes_ready(),
    ]);
}

const TOUCHES: &str = "(local i32)
    (loop $more
        (local.set 0 (memory.grow (i32.const 16)))
        (memory.fill (i32.mul (local.get 0) (i32.const 65536)) (i32.const 1) (i32.const 1048576))
        (br $more))";
const GROW_64: &str = "(loop $more (br_if $more (i64.ne (memory.grow (i64.const 100)) (i64.const -1))))";
const DATA: &str = r#"(data $d "0123456789abcdef")"#;
const INIT: &str = "(memory.init $d (i32.const 65536) (i32.const 0) (i32.const 0)) (data.drop $d)";
/// Without an argument, creates `/tmp/up` and sleeps. With one, it is a probe that allocates all available memory once,
/// and succeeds afterwards. It waits for `/tmp/up`, because the main program needs memory from the same limit to start.
const GREEDY_PROBE: &str = "(call $must (call $args_sizes_get (i32.const 0) (i32.const 4)))
    (if (i32.gt_u (i32.load (i32.const 0)) (i32.const 1)) (then
        (call $must (call $path_filestat_get (i32.const 3) (i32.const 0) {tmp/up} (i32.const 128)))
        (if (i32.eqz (call $path_filestat_get (i32.const 3) (i32.const 0) {tmp/taken} (i32.const 128))) (then (return)))
        (call $must (call $path_create_directory (i32.const 3) {tmp/taken}))
        (loop $more (drop (memory.grow (i32.const 1))) (br $more))))
    (call $must (call $path_create_directory (i32.const 3) {tmp/up})) (call $sleep)";

fn many_memories(count: u32) -> String {
    let grow = |n: u32| format!("(drop (memory.grow $m{n} (i32.const 10)))");
    let memories: String = (0..count).map(|n| format!("(memory $m{n} 0)")).collect();
    module(&memories, &forever(&(0..count).map(grow).collect::<String>()))
}

fn many_tables(count: u32, grow: &dyn Fn(u32) -> String) -> String {
    let body: String = (0..count).map(|n| format!("(drop {})", grow(n))).collect();
    module(&"(table 0 funcref)".repeat(count as usize), &forever(&body))
}

/// Returns a module with `mib` data segments of 1 MiB each.
fn data_segments(mib: u32) -> String {
    let text = "0123456789abcdef".repeat(1 << 16);
    let segments: String = (0..mib).map(|n| format!("(data (i32.const {}) {text:?})", n << 20)).collect();
    module(&format!("(memory {}) {segments}", (mib << 4) + 1), "")
}

fn elements(count: usize) -> String {
    let segment = "$f ".repeat(count);
    module(&format!("(table {count} funcref) (func $f) (elem (i32.const 0) {segment})"), "")
}
