//! `husk board`: subcommands specific to microcontrollers. General subcommands such as `get` and `logs` reach a
//! microcontroller through `--device`.

mod node;
mod uf2;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use husk_images::bundle::PublicKey;
use husk_mcu_host::{Address, Link, board_of_model, check_not_older, check_peripherals, flashed_part, read_file};

use crate::bundle::mcu::{read, read_devices, write_secret};
use crate::client::DurationArg;
use crate::out::{err, out, printable};

pub(crate) const HELP: &str = "\
get, describe, logs, events, top, wait and delete work with --device as they do for a gateway.

Examples:
  husk bundle build --target mcu:netduinoplus2 pods/*.yaml -o pods.husk
  husk bundle sign --key release.pem pods.husk
  husk board image --firmware firmware.bin --key release.pub.pem pods.husk -o flash.bin    for a new board
  husk --device serial:/dev/ttyUSB0 board apply pods.husk                                  for a running board
  husk --device serial:/dev/ttyUSB0 get pods

For a board that takes its pods from a gateway:
  husk board image --board mps2-an505 --firmware firmware.bin --key release.pub.pem --gateway-key gateway.pub.pem -o flash.bin
  husk board sign meter.wasm --key release.pem
  husk board firmware firmware.bin --board mps2-an505 --version 1.4.0 --key release.pem -o update.husk";

/// Arguments of `husk board`.
#[derive(Args)]
pub(crate) struct Board {
    #[command(subcommand)]
    verb: BoardCommand,
}

#[derive(Subcommand)]
enum BoardCommand {
    /// Write a complete flash image for a new board
    Image {
        /// The initial bundle, which must be signed
        #[arg(required_unless_present = "board")]
        bundle: Option<PathBuf>,
        /// Firmware binary, such as husk-firmware-VERSION-rp2350.bin of a release
        #[arg(long, value_name = "FILE")]
        firmware: PathBuf,
        /// YAML file that declares the pins and buses in husk.devices (default: led, button and bus0)
        #[arg(long, value_name = "FILE")]
        devices: Option<PathBuf>,
        /// Public key that the board will verify bundles with
        #[arg(short, long, value_name = "FILE")]
        key: PathBuf,
        /// Output file; for rp2350, a name that ends in .uf2 selects the format of its USB drive
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
        #[command(flatten)]
        node: node::Provisioning,
    },
    /// Add signed code for boards to a module, which then runs on them and on Linux
    Sign(node::Sign),
    /// Write a signed update of a board's firmware
    Firmware(node::Firmware),
    /// Deploy a bundle to a board; exits with 1 if the board rolls back
    Apply {
        /// The bundle, signed with the key that the board trusts
        bundle: PathBuf,
        /// Roll back unless all pods are Ready or have Succeeded within this time; 0 disables rollback
        #[arg(long, value_name = "TIME", default_value = "1m")]
        ready_within: DurationArg,
        /// Deploy a bundle that was signed before the running one
        #[arg(long)]
        allow_downgrade: bool,
    },
    /// Show a board's bundle and resource usage
    Status,
    /// Reset a board immediately, as after a power cut
    Reset,
}

impl Board {
    /// Runs the subcommand.
    pub(crate) fn run(self, device: Option<&Address>) -> Result<ExitCode> {
        let link =
            || Link::open(device.context("no board specified: use --device serial:/dev/ttyUSB0 or tcp:HOST:PORT")?);
        match self.verb {
            BoardCommand::Image { bundle, firmware, devices, key, output, node } => {
                let (firmware, key) = (read(&firmware)?, PublicKey::read(&key)?);
                let content = bundle.as_deref().map(read).transpose()?;
                let image = node.image(&firmware, key.as_bytes(), content.as_deref());
                let (mut flash, id) = match &bundle {
                    Some(path) => image.with_context(|| path.display().to_string())?,
                    None => image?,
                };

                let standard = node.board(content.as_deref())?;
                let mut board = standard;
                if let Some(path) = &devices {
                    let devices = read_devices(path)?;
                    devices.install(standard, &firmware, &mut flash).with_context(|| path.display().to_string())?;
                    board = devices.board(standard)?;
                }
                if let Some(bundle) = &content {
                    check_peripherals(read_file(bundle)?.manifest.board, board)?;
                }

                let (file, step) = match output.extension().is_some_and(|it| it.eq_ignore_ascii_case("uf2")) {
                    true => (uf2::encode(standard, &flash)?, "copy it to the board's USB drive"),
                    false => (flash, "write it to the start of the board's flash"),
                };

                write_secret(&output, &file)?;
                out(format_args!("{}: {step}", output.display()));
                if let Some(id) = id {
                    out(format_args!("to change this board's pins later, add --identity {}", output.display()));
                    out(format_args!("it holds the secret of one device, whose id is {id}"));
                }
            }
            BoardCommand::Sign(sign) => sign.run()?,
            BoardCommand::Firmware(firmware) => firmware.run()?,
            BoardCommand::Apply { bundle, ready_within, allow_downgrade } => {
                let seconds =
                    ready_within.seconds().try_into().ok().context("--ready-within: duration out of range")?;
                let (content, mut link) = (read(&bundle)?, link()?);
                if !allow_downgrade {
                    check_not_older(&content, &mut link).with_context(|| bundle.display().to_string())?;
                }
                return apply(&content, link, seconds).with_context(|| bundle.display().to_string());
            }
            BoardCommand::Status => status(link()?)?,
            BoardCommand::Reset => link()?.reset().map(|()| out("the board is restarting"))?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn apply(bundle: &[u8], mut link: Link, ready_within_secs: u32) -> Result<ExitCode> {
    let manifest = read_file(bundle)?.manifest;
    if let Some(board) = board_of_model(&link.summary()?.board) {
        check_peripherals(manifest.board, board)?;
    }

    let name = printable(manifest.name);
    let bundle = flashed_part(bundle);
    link.upload(bundle, &mut |written| {
        if std::io::stderr().is_terminal() {
            eprint!("{written} of {} bytes\r", bundle.len());
        }
    })?;
    err(format_args!("uploaded {} bytes; the board will verify them, stop its pods and restart", bundle.len()));
    if link.apply(ready_within_secs)? {
        out(format_args!("bundle {name} is running"));
        return Ok(ExitCode::SUCCESS);
    }
    err(format_args!(
        "the pods of {name} did not become Ready, so the board rolled back; use --ready-within 0 to inspect them"
    ));
    Ok(ExitCode::FAILURE)
}

fn status(mut link: Link) -> Result<()> {
    let summary = link.summary()?;
    let line = |name: &str, text: String| out(format_args!("{name:<11} {}", printable(&text)));
    let uptime_ms = summary.now.saturating_sub(summary.booted).max(1);
    let mut model = summary.board.split_terminator(husk_mcu_wire::pins::SEPARATOR);
    line("Board:", format!("{}, firmware {}", model.next().unwrap_or_default(), summary.version));
    model.for_each(|device| line("Peripheral:", device.to_owned()));
    line(
        "Up:",
        format!("{} s, asleep for {} % of the time", uptime_ms / 1000, summary.slept.saturating_mul(100) / uptime_ms),
    );
    line("Agent:", format!("{} bytes of heap and {} of stack at peak", summary.heap_peak, summary.stack_peak));
    line("Records:", format!("{} bytes written since boot", summary.written));
    match summary.bundle {
        None => line("Bundle:", "none; deploy one with `husk board apply`".into()),
        Some(bundle) => {
            let state = if bundle.is_settled { "" } else { ", update in progress" };
            line("Bundle:", format!("{} in slot {:?}{state}", bundle.name, bundle.slot));
            line("Memory:", format!("{} bytes for its pods", bundle.memory));
            line("CPU:", format!("1000m is {} fuel per second", bundle.fuel_per_second));
        }
    }
    Ok(())
}
