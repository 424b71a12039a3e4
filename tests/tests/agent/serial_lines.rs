//! The line settings of serial ports. A pseudo-terminal keeps stop bits and flow control, and refuses the rest.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;

use husk_test_support::world::{World, sleeper};
use serde_json::json;

use crate::agent::devices::terminal;

const BUS: &str = "serial.husk.dev/bus";

fn configure(world: &mut World, settings: &str) {
    world.configure(&format!("husk: {{devices: {{{BUS}: {{path: {}, {settings}}}}}}}", world.path("tty").display()));
}

/// Replaces the port with a new one, which exists until the result is dropped.
fn plug(world: &World) -> File {
    let (peer, port) = terminal();
    symlink(port, world.path("new")).expect("a symlink");
    fs::rename(world.path("new"), world.path("tty")).expect("moved");
    peer
}

fn until_flags(world: &mut World, flags: &str) {
    world.until(flags, |world| {
        let output = Command::new("stty").arg("-aF").arg(world.path("tty")).output().expect("stty starts");
        let text = String::from_utf8_lossy(&output.stdout);
        flags.split(' ').all(|flag| text.split_whitespace().any(|word| word == flag)).then_some(())
    });
}

#[test]
fn settings_follow_replugging_and_restarts() {
    let mut world = World::without_agent(&[]);
    let first = plug(&world);
    configure(&mut world, "baudRate: 19200, parity: none, stopBits: 2, flowControl: software, rs485: false");
    world.start();

    let image = world.path("idle.wat");
    fs::write(&image, sleeper("idle")).expect("written");
    world.create("meter", &json!({"containers": [{"name": "app", "image": image, "resources": {"limits": {BUS: 1}}}]}));
    world.wait_until_running("meter");
    until_flags(&mut world, "19200 cstopb ixon ixoff -crtscts");

    let _second = plug(&world);
    drop(first);
    until_flags(&mut world, "19200 cstopb ixon ixoff -crtscts");

    configure(&mut world, "baudRate: 19200, flowControl: hardware");
    world.signal("HUP");
    world.until("the change is logged", |world| world.log().contains("serial line settings").then_some(()));
    world.kill();
    world.start();
    until_flags(&mut world, "-cstopb -ixon -ixoff crtscts");
}

#[test]
fn refused_setting_makes_the_port_unavailable() {
    for (setting, message) in [
        ("parity: even", "does not support the configured parity"),
        ("dataBits: 7", "does not support the configured dataBits"),
        ("rs485: true", "has no RS-485 mode"),
    ] {
        let mut world = World::without_agent(&[]);
        let _peer = plug(&world);
        configure(&mut world, setting);
        world.start();
        world.event("edge-7", "DeviceUnavailable", message);
    }
}

#[test]
fn invalid_setting_fails_startup() {
    for (setting, message) in [
        ("parity: E", "`even`"),
        ("stopbits: 2", "`stopBits`"),
        ("stopBits: 3", "bus].stopBits: must be 1 or 2"),
        ("dataBits: 9", "dataBits: must be from 5 to 8"),
        ("rtsOnSend: false", "rs485: must be true"),
        ("rs485: true, flowControl: hardware", "both need RTS"),
        ("rs485: true, rtsDelayAfterSend: 500us", "rtsDelayAfterSend: must be whole milliseconds"),
    ] {
        let mut world = World::without_agent(&[]);
        configure(&mut world, setting);
        assert_ne!(world.run_to_exit(), Some(0));
        assert!(world.log().contains(message), "{}", world.log());
    }
}
