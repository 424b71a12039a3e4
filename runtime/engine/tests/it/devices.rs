//! Tests of peripherals from components and core modules, against register-level fakes.

use husk_core::io::{Outcome, Trap};
use husk_engine::{
    Container, ContainerConfig, Hardware, Log, OutputWiring, Peripheral, PeripheralKind, Sample, StartError,
};
use husk_test_support::async_wait::{until, until_true};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::it::fakes::{Fan, Flash, Line, Sensor, adc, missing, serial};
use crate::it::support::{engine, guest, next_line, start, text};

/// The test guest, as a component and as a core module.
pub(crate) const KINDS: [&str; 2] = ["device-tool", "device-tool.p1"];

pub(crate) fn config(kind: &str, devices: &[Peripheral], args: &[&str]) -> ContainerConfig {
    let mut config = ContainerConfig::new(guest(kind));
    config.args = args.iter().map(ToString::to_string).collect();
    config.devices = devices.to_vec();
    config
}

/// Runs the guest to completion, and returns its output and outcome.
pub(crate) async fn run(kind: &str, devices: &[Peripheral], args: &[&str]) -> (Vec<String>, Outcome) {
    let (container, log) = start(config(kind, devices, args)).await;
    let outcome = container.wait().await;
    (text(&log), outcome)
}

async fn assert_output(devices: &[Peripheral], args: &[&str], expected: &[&str]) {
    for kind in KINDS {
        let (output, outcome) = run(kind, devices, args).await;
        assert_eq!((output, outcome), (expected.iter().map(ToString::to_string).collect(), Outcome::Code(0)), "{kind}");
    }
}

pub(crate) async fn assert_fails(devices: &[Peripheral], args: &[&str], expected: &str) {
    for kind in KINDS {
        let (output, outcome) = run(kind, devices, args).await;
        assert_eq!(outcome, Outcome::Code(1), "{kind} {args:?}: {output:?}");
        assert!(output.last().is_some_and(|last| last.contains(expected)), "{kind} {args:?}: {output:?}");
    }
}

/// Waits for a condition that another thread makes true.
pub(crate) async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    until_true(what, async || condition()).await;
}

// spec: RES-14
#[tokio::test]
async fn guest_sees_only_claimed_peripherals() {
    let relay = Line::default().output("relay-1", OutputWiring::default());
    let sensor = Sensor::default().bus("bus0", None);
    assert_output(&[relay.clone(), sensor.clone()], &["names"], &["gpio.husk.dev/relay-1", "i2c.husk.dev/bus0"]).await;
    assert_output(&[], &["names"], &[]).await;
    for (args, resource) in [
        (&["set", "relay-2", "high"][..], "gpio.husk.dev/relay-2"),
        (&["get", "bus0"], "gpio.husk.dev/bus0"),
        (&["i2c", "relay-1", "0x48", "r2"], "i2c.husk.dev/relay-1"),
        (&["i2c", "gpio.husk.dev/relay-1", "0x48", "r2"], "i2c.husk.dev/gpio.husk.dev/relay-1"),
        (&["i2c", "", "0x48", "r2"], "i2c.husk.dev/"),
        (&["spi", "flash", "r2"], "spi.husk.dev/flash"),
        (&["pwm", "fan", "10"], "pwm.husk.dev/fan"),
        (&["adc", "light"], "adc.husk.dev/light"),
        (&["send", "modem", "AT"], "serial.husk.dev/modem"),
    ] {
        let expected = format!("{resource}: the container doesn't claim it");
        assert_fails(&[relay.clone(), sensor.clone()], args, &expected).await;
    }
}

#[tokio::test]
async fn pins_honour_active_low() {
    for active_low in [false, true] {
        let (relay, button) = (Line::default(), Line::default());
        let wiring = OutputWiring { active_low, safe: false };
        let devices = [relay.output("relay", wiring), button.input("button", active_low)];
        for kind in KINDS {
            let args = ["get", "relay", "set", "relay", "high", "get", "relay", "say", "moved", "forever"];
            let (container, log) = start(config(kind, &devices, &args)).await;
            wait_until("moved", || text(&log).last().is_some_and(|last| last == "moved")).await;
            assert_eq!(text(&log), ["low", "high", "moved"]);
            assert_eq!(relay.is_high(), !active_low);
            container.kill();
            container.wait().await;
            assert_eq!(relay.is_high(), active_low, "its safe state is inactive");
        }
        button.set(true);
        assert_output(&devices, &["get", "button"], &[if active_low { "low" } else { "high" }]).await;
        button.set(false);
        assert_output(&devices, &["get", "button"], &[if active_low { "high" } else { "low" }]).await;
    }
}

#[tokio::test]
async fn wrong_pin_direction_is_rejected() {
    let devices = [Line::default().output("relay", OutputWiring::default()), Line::default().input("button", false)];
    assert_fails(&devices, &["set", "button", "high"], "gpio.husk.dev/button: wrong pin direction").await;
    assert_fails(&devices, &["edges", "relay", "1", "1s"], "gpio.husk.dev/relay: wrong pin direction").await;
}

#[tokio::test]
async fn guest_waits_for_pin_edges() {
    for (kind, active_low) in [(KINDS[0], false), (KINDS[1], false), (KINDS[0], true), (KINDS[1], true)] {
        let line = Line::default();
        line.set(active_low);
        let device = line.input("button", active_low);
        device.probe().expect("it opens");
        // Edges from before the subscription are discarded.
        line.set(!active_low);
        line.set(active_low);
        let (container, log) = start(config(kind, &[device], &["edges", "button", "3", "1m"])).await;
        assert_eq!(next_line(&log).await, "watching");
        for is_high in [!active_low, active_low, !active_low] {
            line.set(is_high);
        }
        assert_eq!(container.wait().await, Outcome::Code(0), "{kind}: {:?}", text(&log));
        assert_eq!(text(&log), ["watching", "rising", "falling", "rising"], "{kind}");
    }
    let silent = Line::default().input_without_edges("button");
    assert_fails(&[silent], &["edges", "button", "1", "1s"], "the GPIO controller raises no interrupts").await;
    // A waiting guest can be killed.
    for kind in KINDS {
        let (container, log) =
            start(config(kind, &[Line::default().input("button", false)], &["edges", "button", "1", "1h"])).await;
        assert_eq!(next_line(&log).await, "watching");
        container.kill();
        assert_eq!(container.wait().await, Outcome::Signal(9));
    }
}

#[tokio::test]
async fn i2c_operations_form_one_transaction() {
    let sensor = Sensor::default();
    sensor.set(0, 0x1940);
    let bus = [sensor.bus("bus0", None)];
    assert_output(&bus, &["i2c", "bus0", "0x48", "w00", "r2"], &["1940"]).await;
    assert_output(&bus, &["i2c", "bus0", "0x48", "w02", "w4b00"], &[]).await;
    assert_eq!(sensor.get(2), 0x4b00, "two writes are one message");
    assert_output(&bus, &["i2c", "bus0", "0x48", "w00", "r1", "r1", "r2"], &["19", "40", "1940"]).await;
    let seen = sensor.seen.lock().expect("a lock").clone();
    assert_eq!(seen, ["w1r2", "w1r2", "w3", "w3", "w1r4", "w1r4"]);
}

#[tokio::test]
async fn i2c_errors_keep_their_kind() {
    let sensor = Sensor::default();
    let bus = [sensor.bus("bus0", None)];
    let all: Vec<&str> = ["i2c", "bus0", "0x48"].into_iter().chain(["r1"; 43]).collect();
    assert_fails(&bus, &all, "more than 42 reads and writes").await;
    assert_fails(&bus, &["i2c", "bus0", "0x48", "r8193"], "more than 42 reads and writes, or 8192 bytes").await;
    assert_fails(&bus, &["i2c", "bus0", "0x49", "r1"], "I2C address not acknowledged").await;
    assert_fails(&bus, &["i2c", "bus0", "0x80", "r1"], "I2C address not allowed for this container").await;
    let part = [sensor.bus("bus0", Some(vec![0x50]))];
    assert_fails(&part, &["i2c", "bus0", "0x48", "r1"], "I2C address not allowed for this container").await;
    assert_fails(&part, &["i2c", "bus0", "0x50", "r1"], "I2C address not acknowledged").await;
    assert!(sensor.seen.lock().expect("a lock").is_empty());
}

#[tokio::test]
async fn spi_device_reads_and_writes() {
    let flash = [Flash::device("flash")];
    assert_output(&flash, &["spi", "flash", "w9f", "r3"], &["ef4018"]).await;
    assert_output(&flash, &["spi", "flash", "x00f0", "d5", "x55"], &["ff0f", "aa"]).await;
    assert_fails(&flash, &["spi", "flash", "wff"], "Multiple devices on the SPI bus").await;
    assert_fails(&flash, &["spi", "flash", "d1000001"], "a second of delays").await;
}

// spec: RES-14
#[tokio::test]
async fn unclaimed_pwm_has_safe_duty_cycle() {
    let fan = Fan::default();
    let device = fan.device("fan", 100);
    device.probe().expect("it can be set");
    assert_eq!(fan.duty(), 100);
    for kind in KINDS {
        let (container, log) =
            start(config(kind, std::slice::from_ref(&device), &["pwm", "fan", "75", "say", "blows", "forever"])).await;
        assert_eq!(next_line(&log).await, "blows");
        assert_eq!(fan.duty(), 750);
        container.signal("SIGTERM").expect("a signal");
        container.wait().await;
        assert_eq!(fan.duty(), 100);
    }
}

/// embedded-hal only promises a minimum delay, and machine load cannot shorten it.
#[tokio::test]
async fn delay_waits_long_enough_without_claim() {
    for kind in KINDS {
        for (count, unit) in [("50000000", "ns"), ("50000", "us"), ("50", "ms")] {
            let (output, outcome) = run(kind, &[], &["delay", count, unit]).await;
            assert_eq!(outcome, Outcome::Code(0), "{kind} {unit}: {output:?}");
            assert!(output[0].parse::<u64>().expect("nanoseconds") >= 50_000_000, "{kind} {unit}: {output:?}");
        }
    }
}

#[tokio::test]
async fn adc_returns_sample_or_error() {
    let sample = Sample { raw: -12, scaled: -9.5 };
    assert_output(&[adc("light", Ok(sample))], &["adc", "light"], &["-12 -9.5"]).await;
    assert_fails(&[adc("light", Err("timed out".into()))], &["adc", "light"], "ADC read failed").await;
}

#[tokio::test]
async fn serial_port_is_bidirectional_until_closed() {
    for kind in KINDS {
        let (device, mut far) = serial("modem");
        let args = ["send", "modem", "AT+CSQ", "receive", "modem", "4", "1m", "receive", "modem", "1", "1m"];
        let (container, log) = start(config(kind, &[device], &args)).await;
        let mut request = [0; 7];
        far.read_exact(&mut request).await.expect("a line");
        assert_eq!(&request, b"AT+CSQ\n");
        far.write_all(b"O").await.expect("written");
        far.write_all(b"K\r\n").await.expect("written");
        assert_eq!(next_line(&log).await, "OK");
        drop(far);
        assert_eq!(container.wait().await, Outcome::Code(1), "{kind}");
        assert!(text(&log).last().is_some_and(|last| last.contains("serial port closed")), "{:?}", text(&log));
    }
}

// spec: RES-14
#[tokio::test]
async fn safe_state_is_restored_after_any_exit() {
    let line = Line::default();
    let relay = line.output("relay", OutputWiring { active_low: false, safe: false });
    let ends: [(&[&str], Option<&str>, Outcome); 6] = [
        (&["exit", "0"], None, Outcome::Code(0)),
        (&["exit", "7"], None, Outcome::Code(7)),
        (&["panic"], None, Outcome::Trap(Trap::Unreachable)),
        (&["out-of-memory"], None, Outcome::Trap(Trap::OutOfMemory)),
        (&["forever"], Some("SIGTERM"), Outcome::Signal(15)),
        (&["loop"], Some("SIGKILL"), Outcome::Signal(9)),
    ];
    for kind in KINDS {
        for (args, signal, expected) in &ends {
            let args = [&["set", "relay", "high", "say", "on"], *args].concat();
            let mut config = config(kind, std::slice::from_ref(&relay), &args);
            config.memory_limit = Some(32 << 20);
            let (container, log) = start(config).await;
            assert_eq!(next_line(&log).await, "on");
            if let Some(signal) = signal {
                assert!(line.is_high(), "{args:?}");
                container.signal(signal).expect("a signal");
            }
            assert_eq!(container.wait().await, *expected, "{args:?}");
            assert!(!line.is_high(), "{kind} {args:?}");
        }
        // Dropping the last handle to the container also restores the safe state.
        let (container, log) =
            start(config(kind, std::slice::from_ref(&relay), &["set", "relay", "high", "say", "on", "forever"])).await;
        assert_eq!(next_line(&log).await, "on");
        drop(container);
        wait_until("it is low", || !line.is_high()).await;
    }
}

fn expect_start_error(result: Result<Container, StartError>) -> StartError {
    match result {
        Ok(_) => panic!("it has started"),
        Err(error) => error,
    }
}

// spec: RES-14
#[tokio::test]
async fn claims_are_exclusive() {
    let line = Line::default();
    let relay = line.output("relay", OutputWiring::default());
    let fan = Fan::default().device("fan", 0);
    let own = config(KINDS[0], std::slice::from_ref(&relay), &["set", "relay", "high", "say", "on", "forever"]);
    let (first, log) = start(own).await;
    assert_eq!(next_line(&log).await, "on");
    let both = || config(KINDS[0], &[fan.clone(), relay.clone()], &["names"]);
    let error = expect_start_error(engine().start(both(), Log::default()).await);
    assert_eq!(error.reason(), "CreateContainerError");
    assert_eq!(error.to_string(), "device gpio.husk.dev/relay: in use by another container");
    assert!(line.is_high(), "the first container is unaffected");
    first.kill();
    first.wait().await;
    // The peripheral that the rejected container had already claimed is released too, asynchronously.
    let mut started = None;
    for _ in 0..1000 {
        match engine().start(both(), Log::default()).await {
            Ok(container) => {
                started = Some(container);
                break;
            }
            Err(error) => assert!(error.to_string().contains("in use by another container"), "{error}"),
        }
    }
    assert_eq!(started.expect("it starts").wait().await, Outcome::Code(0));
}

#[tokio::test]
async fn missing_peripheral_fails_container_creation() {
    let line = Line::default();
    let devices = [line.output("relay", OutputWiring::default()), missing(PeripheralKind::I2c, "bus0")];
    assert_eq!(devices[1].probe().map_err(|error| error.reason), Err("/dev/nowhere: no such file".into()));
    let error = expect_start_error(engine().start(config(KINDS[0], &devices, &["names"]), Log::default()).await);
    assert_eq!(error.to_string(), "device i2c.husk.dev/bus0: /dev/nowhere: no such file");
    let mistaken = Peripheral::new(PeripheralKind::Spi, "odd", || Ok(Hardware::pwm(Fan::default(), 0)));
    assert_eq!(mistaken.probe().map_err(|error| error.reason), Err("opened as the wrong kind: Pwm".into()));
}

// spec: TERM-04
// spec: RES-14
#[tokio::test]
async fn hung_call_blocks_only_its_container() {
    let (sensor, line) = (Sensor::default(), Line::default());
    let (bus, relay) = (sensor.bus("bus0", None), line.output("relay", OutputWiring::default()));
    for kind in KINDS {
        sensor.hang(true);
        let args = ["set", "relay", "high", "say", "on", "i2c", "bus0", "0x48", "r2"];
        let (stuck, log) = start(config(kind, &[bus.clone(), relay.clone()], &args)).await;
        assert_eq!(next_line(&log).await, "on");
        // Other containers and peripherals are unaffected.
        assert_output(&[adc("light", Ok(Sample::default()))], &["adc", "light"], &["0 0"]).await;
        stuck.kill();
        assert_eq!(stuck.wait().await, Outcome::Signal(9));
        assert!(!line.is_high(), "the other peripheral is in its safe state");
        // The bus cannot be claimed until the call returns.
        let error = expect_start_error(
            engine().start(config(kind, std::slice::from_ref(&bus), &["names"]), Log::default()).await,
        );
        assert!(error.to_string().contains("has not returned yet"), "{error}");
        sensor.hang(false);
        sensor.set(0, 0x1234);
        assert_output(std::slice::from_ref(&bus), &["i2c", "bus0", "0x48", "w00", "r2"], &["1234"]).await;
    }
}

// spec: RES-14
#[tokio::test]
async fn hung_open_times_out_and_is_released() {
    let (free, hung) = std::sync::mpsc::channel::<()>();
    let hung = std::sync::Mutex::new(hung);
    let devices = [Peripheral::new(PeripheralKind::Pwm, "fan", move || {
        let _ = hung.lock().expect("a lock").recv();
        Ok(Hardware::pwm(Fan::default(), 0))
    })];
    let (engine, stuck) = (engine(), config(KINDS[0], &devices, &["names"]));
    let started = tokio::time::timeout(std::time::Duration::from_secs(60), engine.start(stuck, Log::default())).await;
    assert_eq!(
        expect_start_error(started.expect("start returns")).to_string(),
        "device pwm.husk.dev/fan: open timed out"
    );
    drop(free);
    // The release is asynchronous.
    let start = async || engine.start(config(KINDS[0], &devices, &["names"]), Log::default()).await.ok();
    let container = until("the failed container's claim is released", start).await;
    assert_eq!(container.wait().await, Outcome::Code(0));
}

// spec: RES-14
#[tokio::test]
async fn exec_shares_peripherals_until_container_exits() {
    let line = Line::default();
    let relay = line.output("relay", OutputWiring::default());
    for kind in KINDS {
        let (container, log) = start(config(kind, std::slice::from_ref(&relay), &["say", "up", "forever"])).await;
        assert_eq!(next_line(&log).await, "up");
        let command = ["device-tool", "set", "relay", "high"].map(String::from);
        let mut exec = container.exec(&command).await.expect("started");
        assert_eq!(exec.wait().await.outcome, Outcome::Code(0));
        assert!(line.is_high(), "the claim belongs to the container, which is still running");
        // An exec process cannot drive the pin after the container has exited.
        let args =
            ["device-tool"].into_iter().chain(["set", "relay", "high", "set", "relay", "low"].repeat(500).into_iter());
        let command: Vec<String> = args.map(String::from).collect();
        let mut exec = container.exec(&command).await.expect("started");
        container.kill();
        container.wait().await;
        exec.wait().await;
        assert!(!line.is_high());
    }
}

#[tokio::test]
async fn pin_failure_is_reported_to_guest() {
    let line = Line::default();
    let relay = line.output("relay", OutputWiring::default());
    relay.probe().expect("it works still");
    line.mark_broken();
    assert_fails(std::slice::from_ref(&relay), &["set", "relay", "high"], "GPIO pin failed").await;
    assert!(relay.probe().is_err());
}

#[tokio::test]
async fn invalid_arguments_return_error_or_trap() {
    let sensor = Sensor::default();
    let devices = [sensor.bus("bus0", None), Line::default().output("relay", OutputWiring::default())];
    let module = |body: &str| {
        format!(
            r#"(module
            (import "husk:devices" "names" (func $names (param i32 i32) (result i32)))
            (import "husk:devices" "open" (func $open (param i32 i32 i32) (result i32)))
            (import "husk:devices" "close" (func $close (param i32) (result i32)))
            (import "husk:devices" "gpio_set" (func $gpio_set (param i32 i32) (result i32)))
            (import "husk:devices" "gpio_edge" (func $gpio_edge (param i32 i64) (result i32)))
            (import "husk:devices" "i2c_transaction" (func $i2c (param i32 i32 i32 i32) (result i32)))
            (import "husk:devices" "serial_read" (func $receive (param i32 i32 i32 i64) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1)
            (data (i32.const 0) "bus0relay")
            (func (export "_start") (call $exit (i32.sub (i32.const 0) {body}))))"#
        )
    };
    let bus = "(call $open (i32.const 2) (i32.const 0) (i32.const 4))";
    let relay = "(call $open (i32.const 0) (i32.const 4) (i32.const 5))";
    let steps = |what: u32, at: u32, length: u32| {
        format!(
            "(i32.store (i32.const 100) (i32.const {what})) (i32.store (i32.const 104) (i32.const {at}))
             (i32.store (i32.const 108) (i32.const {length}))"
        )
    };
    let transfer = |handle: &str, count: &str| {
        format!("(call $i2c {handle} (i32.const 0x48) (i32.const 100) (i32.const {count}))")
    };
    let block = |before: String, value: String| format!("(block (result i32) {before} {value})");
    // The exit code is the negated error code.
    for (what, body, expected) in [
        ("an unknown handle", "(call $gpio_set (i32.const 77) (i32.const 1))".into(), Outcome::Code(3)),
        ("a negative handle", "(call $close (i32.const -1))".into(), Outcome::Code(3)),
        ("a handle of another kind", format!("(call $gpio_set {bus} (i32.const 1))"), Outcome::Code(3)),
        ("an output that is watched", format!("(call $gpio_edge {relay} (i64.const 0))"), Outcome::Code(3)),
        ("no such kind", "(call $open (i32.const 8) (i32.const 0) (i32.const 4))".into(), Outcome::Code(3)),
        (
            "a name beyond its memory",
            "(call $open (i32.const 2) (i32.const 65535) (i32.const 4))".into(),
            Outcome::Trap(Trap::Unreachable),
        ),
        ("an oversized name", "(call $open (i32.const 2) (i32.const 0) (i32.const -1))".into(), Outcome::Code(1)),
        (
            "a names buffer beyond its memory",
            "(call $names (i32.const 65530) (i32.const 100))".into(),
            Outcome::Trap(Trap::Unreachable),
        ),
        (
            "steps beyond its memory",
            format!("(call $i2c {bus} (i32.const 0x48) (i32.const -4) (i32.const 2))"),
            Outcome::Trap(Trap::Unreachable),
        ),
        ("many steps", transfer(bus, "65"), Outcome::Code(7)),
        ("a negative step count", transfer(bus, "-1"), Outcome::Code(7)),
        ("no such step", block(steps(9, 0, 1), transfer(bus, "1")), Outcome::Code(3)),
        (
            "a read to beyond its memory",
            block(steps(0, 65535, 2), transfer(bus, "1")),
            Outcome::Trap(Trap::Unreachable),
        ),
        ("a write of 4 GiB", block(steps(1, 0, u32::MAX), transfer(bus, "1")), Outcome::Code(7)),
        ("a delay on a bus that has none", block(steps(3, 0, u32::MAX), transfer(bus, "1")), Outcome::Code(3)),
        (
            "a port that is a bus",
            format!("(call $receive {bus} (i32.const 0) (i32.const 4) (i64.const -1))"),
            Outcome::Code(3),
        ),
    ] {
        let mut config = ContainerConfig::new(crate::it::support::image(&module(&body)).await);
        config.devices = devices.to_vec();
        assert_eq!(start(config).await.0.wait().await, expected, "{what}");
    }
    assert!(sensor.seen.lock().expect("a lock").is_empty());
}
