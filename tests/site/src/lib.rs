//! The demo site: an emulated gateway that reads a Modbus meter and a CAN bus, and forwards the readings to a broker.
//!
//! ```text
//! pymodbus ── USB serial adapter ──▶ modbus ─────┐
//! device-tool ── CAN bus ──────────▶ can-logger ─┴─▶ mqtt-bridge ── uplink, mutual TLS ──▶ mosquitto
//! ```
//!
//! The site needs no privileges. The board's network is isolated, and reaches only the forwarded ports on loopback.

#![forbid(unsafe_code)]

mod board;
mod broker;
mod card;
#[cfg(feature = "field")]
pub mod field;
#[cfg(feature = "field")]
pub mod ledger;
mod meter;
mod monitor;
mod wait;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use husk_control_plane::{Link, Process};
use husk_test_support::ports;

pub use self::board::{Board, Forward, Machine};
pub use self::broker::Broker;
pub use self::meter::start as start_meter;
pub use self::wait::wait_until;

/// The manifests in `examples/site`, in the order in which they are applied.
pub const MANIFESTS: [&str; 3] = ["bridge.yaml", "meter.yaml", "can.yaml"];
/// The broker's address as the board sees it, which `bridge.yaml` maps to a name.
const BROKER_ADDRESS: &str = "10.0.2.100:8883";

/// The files and programs that a site is made from.
pub struct Options {
    /// An empty directory for the site's state and logs.
    pub dir: PathBuf,
    /// The description of the board, which `cargo xtask` writes with its image.
    pub machine: PathBuf,
    /// The `husk` binary for the workstation.
    pub husk: PathBuf,
    /// The `demo-site` binary, which the emulator starts for each forwarded connection.
    pub relay: PathBuf,
    /// The directory with the compiled example guests.
    pub guests: PathBuf,
}

/// A site. Dropping it stops all of its processes.
pub struct Site {
    /// The gateway.
    pub board: Board,
    /// The connection from the gateway to the broker.
    pub uplink: Link,
    /// The broker.
    pub broker: Broker,
    options: Options,
    _meter: Process,
}

impl Site {
    /// Starts the meter and the broker, and prepares a board that is powered off.
    pub fn new(options: Options) -> Result<Self> {
        let machine = Machine::read(&options.machine)?;
        let api_port = ports::reserve();
        let disk = card::make(&options, &machine, api_port)?;

        let broker = Broker::start(&options.dir)?;
        let uplink = Link::to(broker.port());
        let (meter, meter_port) = meter::start(&options.dir)?;

        let mut board = Board::new(machine, &options, disk, meter_port)?;
        board.forwards.push(Forward::ToBoard { from: api_port, to: 6443 });
        board.forwards.push(Forward::FromBoard { from: BROKER_ADDRESS, to: uplink.port() });
        Ok(Self { board, uplink, broker, options, _meter: meter })
    }

    /// Returns the kubeconfig for the board's API.
    pub fn kubeconfig(&self) -> PathBuf {
        self.options.dir.join("kubeconfig")
    }

    /// Returns a command that runs a client subcommand of `husk` against the board.
    pub fn husk(&self, args: &[&str]) -> Command {
        let mut husk = Command::new(&self.options.husk);
        husk.args(args).arg("--kubeconfig").arg(self.kubeconfig());
        husk
    }

    /// Waits until the board has booted and serves its API.
    pub fn wait_for_api(&mut self) -> Result<()> {
        self.board.wait_for_network()?;
        wait_until("the board's API", || Ok(output(&mut self.husk(&["get", "nodes"])).is_ok()))
    }

    /// Waits until the board has imported the bundle of images, during the first boot of a card.
    pub fn wait_for_images(&self) -> Result<()> {
        wait::wait_for_log(&self.board.console(), "images.tar: bundle images")
    }

    /// Applies the broker's credentials and the [`MANIFESTS`] during the first boot, each after `edit` has changed its text.
    pub fn deploy(&self, edit: impl Fn(String) -> String) -> Result<()> {
        // The pods would otherwise start with a failed pull.
        self.wait_for_images()?;

        self.apply(&self.broker.secret())?;
        for name in MANIFESTS {
            let manifest = fs::read_to_string(example(name)).with_context(|| format!("examples/site/{name}"))?;
            self.apply(&edit(manifest)).with_context(|| format!("examples/site/{name}"))?;
        }
        Ok(())
    }

    fn apply(&self, manifest: &str) -> Result<()> {
        let mut apply = self.husk(&["apply", "-f", "-"]);
        let mut child = apply.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        child.stdin.take().context("no standard input")?.write_all(manifest.as_bytes())?;

        let result = child.wait_with_output()?;
        ensure!(result.status.success(), "husk apply failed: {}", String::from_utf8_lossy(&result.stderr));
        Ok(())
    }
}

/// Returns the path of a file in `examples/site`.
fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/site").join(name)
}

/// Returns a command for a program that `cargo xtask setup` installs.
fn program(name: &str) -> Result<Command> {
    let path = husk_prerequisites::find_program(name);
    path.map(Command::new).with_context(|| format!("{name} is not installed; run `cargo xtask setup`"))
}

/// Runs a command to its successful end, and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let result = command.output().with_context(|| format!("could not start {command:?}"))?;
    ensure!(result.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&result.stderr));
    Ok(String::from_utf8_lossy(&result.stdout).into_owned())
}
