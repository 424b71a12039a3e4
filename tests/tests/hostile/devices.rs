//! Attacks on peripherals. Another pod owns one, and the attacker may claim a different one.

use std::fs;
use std::path::PathBuf;

use husk_test_support::husk::share_code_cache;
use husk_test_support::world::World;
use serde_json::json;

use crate::hostile::arena::Arena;
use crate::hostile::attack::Attack;

/// The peripheral that the attacker may claim. The other pod owns the fan.
const ATTACKER_PERIPHERAL: &str = "pwm.husk.dev/own";
/// Error code for an invalid handle.
const INVALID: i64 = 3;
/// Error code for a peripheral that the container does not claim.
const NOT_CLAIMED: i64 = 1;
/// Exit code of a guest that is aborted for violating a rule.
const ABORTED: i64 = 134;

/// Returns a guest that imports the peripheral functions and runs `body`.
fn guest(body: &str) -> String {
    format!(
        r#"(module
    (import "husk:devices" "names" (func $names (param i32 i32) (result i32)))
    (import "husk:devices" "open" (func $open (param i32 i32 i32) (result i32)))
    (import "husk:devices" "close" (func $close (param i32) (result i32)))
    (import "husk:devices" "gpio_set" (func $gpio_set (param i32 i32) (result i32)))
    (import "husk:devices" "pwm_set" (func $pwm_set (param i32 i32) (result i32)))
    (import "husk:devices" "i2c_transaction" (func $i2c (param i32 i32 i32 i32) (result i32)))
    (import "husk:devices" "serial_read" (func $receive (param i32 i32 i32 i64) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "fanown")
    (global $n (mut i32) (i32.const -1))
    (func $fan (result i32) (call $open (i32.const 4) (i32.const 0) (i32.const 3)))
    (func $own (result i32) (call $open (i32.const 4) (i32.const 3) (i32.const 3)))
    (func (export "_start") {body}))"#
    )
}

/// Returns a guest that makes one call and exits with its negated result.
fn call(body: &str) -> String {
    guest(&format!("(call $exit (i32.sub (i32.const 0) {body}))"))
}

fn forever(body: &str) -> String {
    guest(&format!("(loop $again {body} (br $again))"))
}

fn duty_cycle_ns(world: &World, chip: &str) -> String {
    fs::read_to_string(world.path(chip).join("pwm0/duty_cycle")).expect("a file")
}

// spec: RES-14
#[test]
fn claimed_peripheral_is_unreachable_for_others() {
    let mut world = World::without_agent(&[]);
    share_code_cache(&world.data);
    let chip = |name: &str| -> PathBuf {
        let channel = world.path(name).join("pwm0");
        fs::create_dir_all(&channel).expect("a directory");
        ["duty_cycle", "period", "enable"].iter().for_each(|file| fs::write(channel.join(file), "0").expect("written"));
        world.path(name)
    };
    let (fan, own) = (chip("fan"), chip("own"));
    world.configure(&format!(
        "husk:
  devices:
    pwm.husk.dev/fan: {{chip: {}, period: 1ms}}
    {ATTACKER_PERIPHERAL}: {{chip: {}, period: 1ms}}
",
        fan.display(),
        own.display()
    ));
    world.start();
    let owner = json!({"containers": [{
        "name": "app", "image": "device-tool", "args": ["pwm", "fan", "75", "forever"],
        "resources": {"limits": {"pwm.husk.dev/fan": "1"}},
    }]});
    world.create("owner", &owner);
    world.until("the fan runs", |world| (duty_cycle_ns(world, "fan").len() > 5).then_some(()));
    let initial_duty = duty_cycle_ns(&world, "fan");
    let mut arena = Arena::with_world(world);
    arena.run_all([
        Attack::new("lists the peripherals of others", call("(call $names (i32.const 64) (i32.const 1024))")).exits(0),
        Attack::new("opens another pod's peripheral", call("(call $fan)")).exits(NOT_CLAIMED),
        Attack::new("opens an unclaimed peripheral", call("(call $own)")).exits(NOT_CLAIMED),
        Attack::new("opens one and sets the other", call("(call $pwm_set (call $own) (call $fan))"))
            .claims(ATTACKER_PERIPHERAL)
            .exits(8),
        Attack::new("opens another pod's peripheral in a loop", forever("(drop (call $fan))")),
        Attack::new("tries all handles", forever(ALL_HANDLES)),
        Attack::new("tries all handles with a claim", forever(&format!("(drop (call $own)) {ALL_HANDLES}")))
            .claims(ATTACKER_PERIPHERAL)
            .exits(ABORTED),
        Attack::new("opens in a loop", forever("(drop (call $own))")).claims(ATTACKER_PERIPHERAL).exits(ABORTED),
        Attack::new("opens and closes in a loop", forever("(drop (call $close (call $own)))"))
            .claims(ATTACKER_PERIPHERAL),
        Attack::new("closes twice", guest(CLOSE_TWICE)).claims(ATTACKER_PERIPHERAL).exits(INVALID),
        Attack::new(
            "sets an invalid handle in a loop",
            forever("(drop (call $pwm_set (global.get $n) (i32.const 1)))"),
        )
        .claims(ATTACKER_PERIPHERAL),
        Attack::new(
            "sets its own output in a loop",
            guest("(global.set $n (call $own)) (loop $l (drop (call $pwm_set (global.get $n) (i32.const 1))) (br $l))"),
        )
        .claims(ATTACKER_PERIPHERAL),
    ]);
    assert_eq!(duty_cycle_ns(&arena.world, "fan"), initial_duty, "the fan's duty cycle changed");
    // The attacker's own peripheral returns to its safe state.
    arena.world.until("it is off", |world| (duty_cycle_ns(world, "own") == "0").then_some(()));
}

const ALL_HANDLES: &str = "
    (global.set $n (i32.add (global.get $n) (i32.const 1)))
    (drop (call $pwm_set (global.get $n) (i32.const 1)))
    (drop (call $gpio_set (global.get $n) (i32.const 1)))
    (drop (call $i2c (global.get $n) (i32.const 72) (i32.const 64) (i32.const 1)))
    (drop (call $receive (global.get $n) (i32.const 64) (i32.const 64) (i64.const -1)))";

const CLOSE_TWICE: &str = "
    (global.set $n (call $own))
    (drop (call $close (global.get $n)))
    (call $exit (i32.sub (i32.const 0) (call $close (global.get $n))))";
