//! `cargo xtask site`: runs an emulated gateway with a meter, a CAN bus and a broker.

use std::ops::Range;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use pico_args::Arguments;

use crate::run::{build, run, target_dir, workspace};
use crate::{Task, boards, guests, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "site",
    summary: "Run an emulated gateway with a Modbus meter, a CAN bus and an MQTT broker",
    help: "\
Usage: cargo xtask site

Builds and boots the board virt-aarch64 under QEMU, with a pymodbus meter on a USB serial
adapter and a CAN bus. The pods in examples/site forward their readings to mosquitto, with
mutual TLS. The state is in target/site, and is discarded at the next start.

It prints how to reach the board and the broker, and then reads commands that cut the uplink
or the power, or unplug the adapter. Ctrl-C stops everything. See docs/tutorials/first-gateway.md.",
    run: site,
};

fn site(arguments: Arguments) -> Result<()> {
    reject_extra_args(arguments)?;
    let machine = prepare()?;

    let mut site = Command::new(build("demo-site")?);
    site.arg(target_dir().join("site")).arg(machine).arg(build("husk")?).arg(guests::dir());
    // The site replaces this process, so that a signal to it stops everything.
    Err(site.exec()).context("could not start the site")
}

/// Exposes the site to the faults of each seed.
pub(crate) fn soak(seeds: Range<u64>) -> Result<()> {
    let machine = prepare()?;

    let mut test = workspace("test");
    test.args(["--test", "system", "--", "--nocapture", "boards::demo_site_soak::"]);
    test.env("HUSK_BOARD", machine).env("HUSK_SEEDS", format!("{seeds:?}"));
    // A missing prerequisite must fail the run instead of skipping it.
    run(test.env("CI", "true"))
}

/// Installs the site's programs and builds its board. Returns the path of the board's description.
fn prepare() -> Result<PathBuf> {
    setup::site_peers()?;
    guests::build_components()?;

    eprintln!("site: building the board image, which takes long the first time");
    boards::tier::prepare_main_board()
}
