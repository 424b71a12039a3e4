//! `husk bundle import`, `ls` and `rm`: manage the bundles installed on a node.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use husk_api::internal::trial::REVERTED_BUNDLES;
use husk_images::bundle::{TakenBundle, installed, installed_versions, remove, take};
use jiff::Timestamp;

use super::import::Import;
use super::node::NodeArgs;
use crate::agent_user::act_as_agent;
use crate::cells::NO_NAME;
use crate::out::{err, out};
use crate::style;

/// Arguments of `husk bundle ls`.
#[derive(Args)]
pub(crate) struct Ls {
    #[command(flatten)]
    device: NodeArgs,
}

/// Arguments of `husk bundle rm`.
#[derive(Args)]
pub(crate) struct Rm {
    /// Names of the bundles to remove
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    device: NodeArgs,
}

impl Import {
    /// Imports the bundles into the data directory, in order.
    pub(super) fn run_locally(self) -> Result<ExitCode> {
        let settings = self.device.settings()?;
        let (trust, node) = (settings.trust().allow_downgrade(self.allow_downgrade), settings.node());
        let trust = if self.signed_only { trust.signed_only(true) } else { trust };
        act_as_agent(&settings.data_dir)?;
        for path in &self.bundles {
            print_imported(&take(path, &settings.data_dir, &trust, &node)?);
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn print_imported(imported: &TakenBundle) {
    for image in &imported.images {
        let name = image.names.first().map_or(NO_NAME, String::as_str);
        out(format_args!("image {name} {}", image.digest));
        for note in &image.notes {
            err(format_args!("{}: {name}: {note}", style::yellow("warning")));
        }
    }
    imported.pods.iter().for_each(|pod| out(format_args!("pod {pod}")));
    let replaces = imported.replaces.map(|before| format!("; replaces {before}")).unwrap_or_default();
    out(format_args!("imported {imported}{replaces}"));
}

impl Ls {
    /// Prints one line per installed bundle.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let data_dir = self.device.settings()?.data_dir;
        act_as_agent(&data_dir)?;
        let (bundles, versions) = (installed(&data_dir)?, installed_versions(&data_dir)?);
        let mut rows = vec![["BUNDLE", "DIGEST", "IMAGES", "SIGNED BY", "IMPORTED", "VERSION"].map(String::from)];
        rows.extend(bundles.into_iter().map(|bundle| {
            let key = bundle.signed_by.map_or_else(|| NO_NAME.to_owned(), |key| key.hex()[..12].to_owned());
            let imported_at =
                Timestamp::try_from(bundle.imported).map_or_else(|_| "unknown".into(), |at| format!("{at:.0}"));
            let version = versions.get(&bundle.name).map_or_else(|| NO_NAME.to_owned(), ToString::to_string);
            [bundle.name, bundle.digest.hex()[..12].to_owned(), bundle.images.to_string(), key, imported_at, version]
        }));
        out(crate::cells::columns(&rows));

        let reverted = std::fs::read_to_string(data_dir.join(REVERTED_BUNDLES)).unwrap_or_default();
        reverted.lines().for_each(|line| err(format_args!("{}: {line}", style::yellow("warning"))));
        Ok(ExitCode::SUCCESS)
    }
}

impl Rm {
    /// Removes the bundles.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let data_dir = self.device.settings()?.data_dir;
        act_as_agent(&data_dir)?;
        for name in &self.names {
            if !remove(name, &data_dir)? {
                bail!("no bundle `{}`; list installed bundles with `husk bundle ls`", name.escape_debug());
            }
            out(format_args!("removed {name}"));
        }
        Ok(ExitCode::SUCCESS)
    }
}
