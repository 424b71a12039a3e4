//! `husk bundle import`, and what a device has of it.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use husk_agent::bundle::{TakenBundle, installed, remove, take};
use jiff::Timestamp;

use super::NO_NAME;
use super::device::Device;
use crate::out::{err, out};
use crate::style;

/// What `husk bundle import` is asked.
#[derive(Args)]
pub(crate) struct Import {
    /// Bundles: tars or folders
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// Take nothing but what a trusted key has signed, whatever the configuration says
    #[arg(long)]
    signed_only: bool,
    #[command(flatten)]
    device: Device,
}

/// What `husk bundle ls` is asked.
#[derive(Args)]
pub(crate) struct Ls {
    #[command(flatten)]
    device: Device,
}

/// What `husk bundle rm` is asked.
#[derive(Args)]
pub(crate) struct Rm {
    /// Names of bundles
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    device: Device,
}

impl Import {
    /// Takes them, one after the other.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let settings = self.device.settings()?;
        let (trust, node) = (settings.trust(), settings.node());
        let trust = if self.signed_only { trust.signed_only(true) } else { trust };
        for path in &self.bundles {
            told(&take(path, &settings.data_dir, &trust, &node)?);
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn told(taken: &TakenBundle) {
    for image in &taken.images {
        let name = image.names.first().map_or(NO_NAME, String::as_str);
        out(format_args!("image {name} {}", image.digest));
        for note in &image.notes {
            err(format_args!("{}: {name}: {note}", style::yellow("warning")));
        }
    }
    taken.pods.iter().for_each(|pod| out(format_args!("pod {pod}")));
    let replaces = taken.replaces.map(|before| format!("; in place of {before}")).unwrap_or_default();
    out(format_args!("took {taken}{replaces}"));
}

impl Ls {
    /// A line for each.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let bundles = installed(&self.device.settings()?.data_dir)?;
        let mut rows = vec![["BUNDLE", "DIGEST", "IMAGES", "SIGNED BY", "TAKEN"].map(String::from)];
        rows.extend(bundles.into_iter().map(|bundle| {
            let key = bundle.signed_by.map_or_else(|| NO_NAME.to_owned(), |key| key.hex()[..12].to_owned());
            let taken = Timestamp::try_from(bundle.imported).map_or_else(|_| "unknown".into(), |at| format!("{at:.0}"));
            [bundle.name, bundle.digest.hex()[..12].to_owned(), bundle.images.to_string(), key, taken]
        }));
        out(crate::cells::columns(&rows));
        Ok(ExitCode::SUCCESS)
    }
}

impl Rm {
    /// Forgets them.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let data_dir = self.device.settings()?.data_dir;
        for name in &self.names {
            if !remove(name, &data_dir)? {
                bail!("no bundle `{}`; `husk bundle ls` shows what there is", name.escape_debug());
            }
            out(format_args!("removed {name}"));
        }
        Ok(ExitCode::SUCCESS)
    }
}
