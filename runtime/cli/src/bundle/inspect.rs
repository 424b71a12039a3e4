//! `husk bundle inspect`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, ValueEnum};
use husk_agent::bundle::{Bundle, Summary};

use super::device::Device;
use super::text;
use crate::out::out;

/// What `husk bundle inspect` is asked.
#[derive(Args)]
pub(crate) struct Inspect {
    /// Bundles: tars or folders
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// How they are shown
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Output,
    /// Public keys that signatures are checked with, instead of those that the device trusts
    #[arg(short, long = "key", value_name = "FILE")]
    keys: Vec<PathBuf>,
    #[command(flatten)]
    device: Device,
}

/// How bundles are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people
    Text,
    /// A JSON array
    Json,
}

impl Inspect {
    /// Shows them.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let trust = self.device.settings()?.trust_or(&self.keys)?;
        let shown = self.bundles.iter().map(|path| {
            #[cfg(feature = "mcu")]
            if let Some(bytes) = super::mcu::bundle_at(path) {
                return husk_mcu_host::describe(&bytes).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()));
            }
            let summary: Summary = Bundle::open(path)?.summary(&trust)?;
            Ok((text::whole(&summary), text::json(&summary)))
        });
        let (texts, objects): (Vec<_>, Vec<_>) = shown.collect::<Result<_>>()?;
        match self.output {
            Output::Text => out(texts.join("\n\n")),
            Output::Json => out(serde_json::to_string_pretty(&objects)?),
        }
        Ok(ExitCode::SUCCESS)
    }
}
