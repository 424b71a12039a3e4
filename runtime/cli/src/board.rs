//! `husk board`: what only a microcontroller is asked. All else is as for a gateway, with `--device`.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use husk_agent::bundle::PublicKey;
use husk_mcu_host::{Address, Link};
use husk_mcu_wire::bundle::Bundle;

use crate::bundle::mcu::{read, write};
use crate::client::Span;
use crate::out::{err, out, printable};

pub(crate) const HELP: &str = "\
get, describe, logs, events, top, wait and delete work with --device as they do for a gateway.

Examples:
  husk bundle build --target mcu:netduinoplus2 pods/*.yaml -o pods.husk
  husk bundle sign --key release.pem pods.husk
  husk board image --firmware firmware.bin --key release.pub.pem pods.husk -o flash.bin    for a new board
  husk --device serial:/dev/ttyUSB0 board apply pods.husk                                  for one that runs
  husk --device serial:/dev/ttyUSB0 get pods";

/// What `husk board` is asked.
#[derive(Args)]
pub(crate) struct Board {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Write all of a new board's flash to a file
    Image {
        /// Its first bundle, signed
        bundle: PathBuf,
        /// As `cargo xtask boards build` makes it
        #[arg(long, value_name = "FILE")]
        firmware: PathBuf,
        /// The public key whose bundles it runs
        #[arg(short, long, value_name = "FILE")]
        key: PathBuf,
        /// The file
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Give a board another bundle; exit code 1 if it goes back to the one before
    Apply {
        /// Signed with the key that the board trusts
        bundle: PathBuf,
        /// The bundle before comes back unless all pods are Ready or have Succeeded by then; 0 for never
        #[arg(long, value_name = "TIME", default_value = "1m")]
        ready_within: Span,
    },
    /// Show a board's bundle, and what it uses
    Status,
    /// Start a board anew at once, as after a power cut
    Reset,
}

impl Board {
    /// Does it.
    pub(crate) fn run(self, device: Option<&Address>) -> Result<ExitCode> {
        let link =
            || Link::open(device.context("say where the board is: --device serial:/dev/ttyUSB0, or tcp:HOST:PORT")?);
        match self.verb {
            Verb::Image { bundle, firmware, key, output } => {
                let flash =
                    husk_mcu_host::flash_image(&read(&firmware)?, PublicKey::read(&key)?.as_bytes(), &read(&bundle)?);
                write(&output, &flash.with_context(|| bundle.display().to_string())?)?;
                out(format_args!("{}: write it to the beginning of the board's flash", output.display()));
            }
            Verb::Apply { bundle, ready_within } => {
                let seconds =
                    ready_within.seconds().try_into().ok().context("--ready-within: no time that can be waited for")?;
                return apply(&read(&bundle)?, link()?, seconds).with_context(|| bundle.display().to_string());
            }
            Verb::Status => status(link()?)?,
            Verb::Reset => link()?.reset().map(|()| out("the board starts anew"))?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn apply(bundle: &[u8], mut link: Link, ready_within: u32) -> Result<ExitCode> {
    let name = printable(Bundle::read(bundle)?.manifest.name);
    link.upload(bundle, &mut |written| {
        if std::io::stderr().is_terminal() {
            eprint!("{written} of {} bytes\r", bundle.len());
        }
    })?;
    err(format_args!("{} bytes are on the board, which verifies them, ends its pods and starts anew", bundle.len()));
    if link.apply(ready_within)? {
        out(format_args!("bundle {name} runs"));
        return Ok(ExitCode::SUCCESS);
    }
    err(format_args!(
        "the pods of {name} did not become Ready, and the bundle before is back; --ready-within 0 keeps them to look at"
    ));
    Ok(ExitCode::FAILURE)
}

fn status(mut link: Link) -> Result<()> {
    let now = link.summary()?;
    let line = |name: &str, text: String| out(format_args!("{name:<11} {}", printable(&text)));
    let up = now.now.saturating_sub(now.booted).max(1);
    line("Board:", format!("{}, firmware {}", now.board, now.version));
    line("Up:", format!("{} s, asleep for {} % of that", up / 1000, now.slept.saturating_mul(100) / up));
    line("Agent:", format!("{} bytes of heap and {} of stack at most", now.heap_peak, now.stack_peak));
    line("Records:", format!("{} bytes written since the start", now.written));
    match now.bundle {
        None => line("Bundle:", "none; `husk board apply` gives it one".into()),
        Some(bundle) => {
            let state = if bundle.is_settled { "" } else { ", which is being tried or left" };
            line("Bundle:", format!("{} in slot {:?}{state}", bundle.name, bundle.slot));
            line("Memory:", format!("{} bytes for its pods", bundle.memory));
            line("Processor:", format!("1000m are {} fuel per second", bundle.fuel_per_second));
        }
    }
    Ok(())
}
