//! Attacks that use exceptions and garbage-collected objects.

use husk_test_support::wat::{forever, guest_with, module};

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;

const HEAP: &str = "(type $bytes (array (mut i8))) (type $node (struct (field anyref)))
    (global $kept (mut anyref) (ref.null any)) (tag $e (param anyref)) (table $roots 1 anyref)";
const KEEP_ONE_MORE: &str = "(global.set $kept (struct.new $node (global.get $kept)))";
const GARBAGE: &str = "(drop (array.new_default $bytes (i32.const 100000)))";
const THROW_AND_CATCH: &str =
    "(drop (block $h (result anyref) (try_table (catch $e $h) (throw $e (ref.null any))) (unreachable)))";
const KEEP_EXCEPTION: &str = "(global.set $last (block $h (result exnref)
    (try_table (catch_all_ref $h) (throw $chain (global.get $last))) (unreachable)))";

#[test]
fn heap_counts_against_memory_limit() {
    let attack = |name, body: &str| Attack::new(name, module(HEAP, body)).memory(16);
    let exceptions = "(tag $chain (param exnref)) (global $last (mut exnref) (ref.null exn))";
    assert_contained([
        attack("an endless list", &forever(KEEP_ONE_MORE)).oom_killed(),
        attack("an array of 1 GB", "(drop (array.new_default $bytes (i32.const 1000000000)))").oom_killed(),
        attack("an array of 4 GB", "(drop (array.new_default $bytes (i32.const -1)))").oom_killed(),
        Attack::new("an endless chain of exceptions", module(exceptions, &forever(KEEP_EXCEPTION)))
            .memory(16)
            .oom_killed(),
        Attack::new(
            "a huge array in a global",
            module("(type $a (array i64)) (global anyref (array.new_default $a (i32.const 100000000)))", ""),
        )
        .memory(16)
        .oom_killed(),
    ]);
}

// spec: TERM-04
#[test]
fn collecting_and_throwing_guests_are_preempted() {
    let attack = |name, body: &str| Attack::new(name, guest_with(1, HEAP, body)).memory(80);
    let long_list = format!(
        "(loop $grow {KEEP_ONE_MORE} (global.set $n (i32.add (global.get $n) (i32.const 1)))
            (br_if $grow (i32.lt_u (global.get $n) (i32.const 200000))))"
    );
    let fill = "(array.fill $bytes (ref.cast (ref $bytes) (global.get $kept)) (i32.const 0) (i32.const 7) (i32.const 16000000))";
    let big_array = "(global.set $kept (array.new_default $bytes (i32.const 16000000)))";
    let deeper = "(func $deeper (block $h (try_table (catch_all $h) (call $deeper))) (call $deeper))";
    assert_contained([
        attack("endless garbage", &forever(GARBAGE)),
        attack("endless garbage with a CPU limit", &forever(GARBAGE)).cpu("10m"),
        attack("endless collections of a long list", &format!("{long_list} {}", forever(GARBAGE))),
        attack("endless fills of a large array", &format!("{big_array} {}", forever(fill))),
        attack("endless exceptions", &forever(THROW_AND_CATCH)),
        attack("a handler around a sleep", &forever("(block $h (try_table (catch_all $h) (call $sleep)))")),
        attack("an uncaught exception", "(throw $e (ref.null any))").exits(134),
        Attack::new("a handler for a stack overflow", module(deeper, "(call $deeper)")).exits(139),
    ]);
}
