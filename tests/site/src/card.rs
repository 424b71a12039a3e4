//! Prepares the board's data partition: its configuration, signed images and API credentials.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::board::Machine;
use crate::{Options, example, output, program};

/// The built-in images that the manifests use, and the toolbox for `kubectl exec`.
const BUILT_IN_IMAGES: [&str; 4] = ["modbus", "mqtt-bridge", "device-tool", "toolbox"];
/// The size makes two block groups, so that the superblock has a copy.
const PARTITION_SIZE: &str = "160M";

/// Creates the partition with native code for the machine, and a kubeconfig for `api_port`. Returns the partition's path.
pub(crate) fn make(options: &Options, machine: &Machine, api_port: u16) -> Result<PathBuf> {
    let data = options.dir.join("data");
    for name in ["bundles", "trust.d", "pods"] {
        fs::create_dir_all(data.join(name))?;
    }
    fs::write(data.join("config.yaml"), agent_config(machine)?)?;
    // On a busy machine, the emulator may stall for longer than the default watchdog timeout. The early reboot
    // shortens the wait after a fault of the card.
    fs::write(data.join("board.yaml"), "hostname: gateway\nwatchdog: {timeoutSeconds: 45, rebootAfterSeconds: 90}\n")?;

    let husk = |args: &[&str]| output(Command::new(&options.husk).args(args).current_dir(&options.dir));
    let server = format!("https://127.0.0.1:{api_port}");
    let kubeconfig = husk(&["kubeconfig", "--credentials", "data/credentials", "--server", &server])?;
    fs::write(options.dir.join("kubeconfig"), kubeconfig)?;

    husk(&["bundle", "keygen", "release"])?;
    fs::copy(options.dir.join("release.pub.pem"), data.join("trust.d/release.pub.pem"))?;

    let target = machine.code.as_str();
    let bundle = "data/bundles/images.tar";
    let logger = format!("can-logger={}", options.guests.join("can-logger.wasm").display());
    let mut build = vec!["bundle", "build", "--target", target, "-o", bundle];
    if matches!(target, "armv7" | "pulley32") {
        build.extend(["--fuel-counter", "husk", "--native=modbus,mqtt-bridge,device-tool,can-logger"]);
    }
    build.extend(["--image", &logger, "--add", "can-logger"]);
    build.extend(BUILT_IN_IMAGES.into_iter().flat_map(|image| ["--add", image]));
    husk(&build)?;
    husk(&["bundle", "sign", "--key", "release.pem", bundle])?;

    let partition = options.dir.join("data.ext4");
    let mut format = program("mke2fs")?;
    format.args(["-q", "-t", "ext4", "-b", "4096", "-m", "0", "-L", "husk-data", "-E", "lazy_itable_init=0", "-d"]);
    output(format.arg(data).arg(&partition).arg(PARTITION_SIZE))?;
    Ok(partition)
}

/// Returns the example's configuration. On a board without a driver for the CAN controllers, their bus is virtual.
fn agent_config(machine: &Machine) -> Result<String> {
    let config = fs::read_to_string(example("config.yaml"))?;
    if machine.has_can_driver() {
        return Ok(config);
    }

    // Two resources of one interface cannot both send the same IDs.
    let config = config.replace("can0, bitRate: 250000", "vcan0, virtual: true, send: []");
    Ok(config.replace("can1, bitRate: 250000", "vcan0, virtual: true"))
}
