//! `husk bundle ls` and `rm`: manage the bundles installed on a node.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, ValueEnum};
use husk_api::static_pod::BUNDLE_PREFIX;
use husk_images::bundle::Release;
use jiff::Timestamp;

use super::host::HostArgs;
use super::import::print_effect;
use crate::cells::NO_NAME;
use crate::out::{out, printable, warn};

/// Arguments of `husk bundle ls`.
#[derive(Args)]
pub(crate) struct Ls {
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The table, with the status of each release
    Wide,
    Json,
}

/// Arguments of `husk bundle rm`.
#[derive(Args)]
pub(crate) struct Rm {
    /// Names of the bundles to remove
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    host: HostArgs,
}

impl Ls {
    /// Prints one line per installed bundle, and a warning for each object that does not run as it was shipped.
    pub(crate) fn run(self) -> Result<ExitCode> {
        self.host.run(&|host| {
            let releases = host.list()?;
            match self.output {
                Some(Format::Json) => out(format_args!("{:#}", serde_json::json!(releases))),
                Some(Format::Wide) | None => self.print_table(&releases),
            }
            Ok(ExitCode::SUCCESS)
        })
    }

    fn print_table(&self, releases: &[Release]) {
        let mut rows = vec![
            ["BUNDLE", "DIGEST", "IMAGES", "SIGNED BY", "IMPORTED", "VERSION", "RUNNING", "STATUS"].map(String::from),
        ];
        rows.extend(releases.iter().map(row));
        match self.output {
            Some(Format::Wide) => out(crate::cells::columns(&rows)),
            _ => out(crate::cells::columns(&Vec::from_iter(rows.into_iter().map(|[narrow @ .., _]| narrow)))),
        }

        for release in releases {
            for cause in release.causes.iter().filter(|cause| cause.state.is_failure()) {
                let state = cause.state.as_str().to_ascii_lowercase();
                let joint = if cause.object.is_empty() { ":" } else { " in" };
                warn(printable(&format!("{BUNDLE_PREFIX}{}.yaml is {state}{joint} {cause}", release.name)));
            }
        }
    }
}

fn row(release: &Release) -> [String; 8] {
    let imported = i64::try_from(release.imported).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    [
        printable(&release.name),
        release.digest.hex()[..12].to_owned(),
        release.images.to_string(),
        release.signed_by.map_or_else(|| NO_NAME.to_owned(), |key| key.hex()[..12].to_owned()),
        imported.map_or_else(|| "unknown".into(), |at| format!("{at:.0}")),
        printable(release.version.as_deref().unwrap_or(NO_NAME)),
        printable(release.running.as_deref().unwrap_or(NO_NAME)),
        release.state.as_str().to_owned(),
    ]
}

impl Rm {
    /// Removes the bundles.
    pub(crate) fn run(self) -> Result<ExitCode> {
        self.host.run(&|host| {
            for name in &self.names {
                print_effect(&host.remove(name)?);
                out(format_args!("removed {name}"));
            }
            Ok(ExitCode::SUCCESS)
        })
    }
}
