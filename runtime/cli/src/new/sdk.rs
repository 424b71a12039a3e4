//! The sources of the guest SDK, which `husk new --sdk` copies into a project.

use std::path::Path;

use anyhow::Result;

/// Expands to the path and the text of each of these files in `guest-sdk`.
macro_rules! embed {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../../../../guest-sdk/", $path)))),*] };
}

/// A test fails if a source of the SDK is missing here.
const FILES: &[(&str, &str)] = embed![
    "src/devices/adc.rs",
    "src/devices/asynch/buses.rs",
    "src/devices/asynch/delay.rs",
    "src/devices/asynch/executor.rs",
    "src/devices/asynch/input.rs",
    "src/devices/asynch/mod.rs",
    "src/devices/asynch/uart.rs",
    "src/devices/can.rs",
    "src/devices/can_frame.rs",
    "src/devices/delay.rs",
    "src/devices/gpio.rs",
    "src/devices/i2c.rs",
    "src/devices/mod.rs",
    "src/devices/open_drain.rs",
    "src/devices/poll.rs",
    "src/devices/pwm.rs",
    "src/devices/raw_spi.rs",
    "src/devices/serial.rs",
    "src/devices/spi.rs",
    "src/devices/sys/component.rs",
    "src/devices/sys/component_can.rs",
    "src/devices/sys/core_module.rs",
    "src/devices/sys/core_module_can.rs",
    "src/devices/sys/native.rs",
    "src/devices/sys/native_can.rs",
    "src/devices/sys/native_open_drain.rs",
    "src/devices/uart.rs",
    "src/env.rs",
    "src/exit.rs",
    "src/health.rs",
    "src/lib.rs",
    "src/log.rs",
    "src/mailbox.rs",
    "src/net.rs",
    "src/random.rs",
    "src/signals.rs",
    "src/socket.rs",
    "src/sys/bare.rs",
    "src/sys/component.rs",
    "src/sys/core_module.rs",
    "src/sys/mod.rs",
    "src/sys/native.rs",
    "src/sys/signal.rs",
    "src/sys/system.rs",
    "src/time.rs",
    "wit/deps/devices/adc.wit",
    "wit/deps/devices/can.wit",
    "wit/deps/devices/gpio.wit",
    "wit/deps/devices/i2c.wit",
    "wit/deps/devices/pwm.wit",
    "wit/deps/devices/serial.wit",
    "wit/deps/devices/spi.wit",
    "wit/deps/devices/world.wit",
    "wit/deps/files.wit",
    "wit/deps/io.wit",
    "wit/lifecycle.wit",
];

/// The headers for guests in C.
pub(super) const HEADERS: &[(&str, &str)] =
    embed!["include/husk-devices.h", "include/husk-mcu.h", "include/husk-net.h", "include/husk.h",];

const MANIFEST: &str = include_str!("../../../../guest-sdk/Cargo.toml");
const LICENSE: &str = include_str!("../../../../LICENSE");

/// Writes the package `husk-guest` to `directory`.
pub(super) fn write(directory: &Path) -> Result<()> {
    // The copy belongs to the project's workspace. The comments concern only the original.
    let lines = MANIFEST.split_inclusive('\n');
    let manifest: String = lines.filter(|line| !line.starts_with("workspace = ") && !line.starts_with('#')).collect();

    for (file, text) in [("Cargo.toml", manifest.as_str()), ("LICENSE", LICENSE)].iter().chain(FILES) {
        super::write_file(directory, file, text)?;
    }
    Ok(())
}
