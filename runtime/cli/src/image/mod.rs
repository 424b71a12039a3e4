//! `husk image`: manages the image store in an agent's data directory, whether or not the agent is running.

mod builtin;
mod list;
pub(crate) mod pull;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use husk_core::duration::HumanDuration;
use husk_images::{Collected, ImageStore, ImagesConfig};

use crate::cells::{NO_NAME, bytes};
use crate::out::{err, out};
use crate::style;

/// Arguments of `husk image`.
#[derive(Args)]
pub(crate) struct Image {
    #[command(subcommand)]
    verb: ImageCommand,
    /// The agent's data directory
    #[arg(long, value_name = "DIR", env = "HUSK_DATA_DIR", global = true)]
    data_dir: Option<PathBuf>,
}

const PULL_HELP: &str = "\
Blobs already in the store are not fetched again, and an interrupted pull resumes. The agent pulls the images of its pods
automatically; use this command to pull images in advance.

Examples:
  husk image pull ghcr.io/example/app:1.0
  husk image pull registry.local:5000/app:1.0 --insecure
  husk image pull registry.local/app:1.0 --ca-file ca.pem --creds-file ~/.docker/config.json
  husk image pull registry.local/app:1.0 --config /etc/husk/config.yaml";

#[derive(Subcommand)]
enum ImageCommand {
    /// List images
    #[command(visible_alias = "list")]
    Ls {
        /// Output format
        #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
        output: Output,
        /// List the images embedded in this binary instead of those in the store
        #[arg(long)]
        builtin: bool,
    },
    /// Import an OCI image layout, a `docker save` archive, a .wasm file, or a directory of modules and files
    #[command(visible_alias = "load")]
    Import {
        /// Files or directories to import
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Name of the image, such as registry.example.com/web:1.0; in a layout with several images, selects the one to
        /// import
        #[arg(short, long, value_name = "NAME")]
        name: Option<String>,
    },
    /// Pull images from registries
    #[command(after_help = PULL_HELP)]
    Pull(pull::Pull),
    /// Show an image's manifest and configuration
    Inspect {
        /// Image name, digest or digest prefix
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Remove images that no pod uses
    #[command(visible_alias = "remove")]
    Rm {
        /// Image name, digest or digest prefix
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Remove unused images, least recently used first, until disk usage is below the low threshold
    Gc(Gc),
}

#[derive(Args)]
struct Gc {
    /// Remove all images that no pod, bundle or revision uses, regardless of disk usage
    #[arg(long)]
    all: bool,
    /// Disk usage in percent above which images are removed (imageGCHighThresholdPercent)
    #[arg(long, value_name = "PERCENT", default_value_t = ImagesConfig::default().high_threshold_percent)]
    high: u8,
    /// Disk usage in percent to reduce to (imageGCLowThresholdPercent)
    #[arg(long, value_name = "PERCENT", default_value_t = ImagesConfig::default().low_threshold_percent)]
    low: u8,
    /// Keep images that were added more recently than this (imageMinimumGCAge)
    #[arg(long, value_name = "TIME", default_value = "2m")]
    minimum_age: HumanDuration,
    /// Remove images unused for longer than this, regardless of disk usage (imageMaximumGCAge)
    #[arg(long, value_name = "TIME")]
    maximum_age: Option<HumanDuration>,
}

/// Output format of `husk image ls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// One row per image name
    Table,
    /// A JSON array
    Json,
}

impl Image {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let data_dir = self.data_dir.unwrap_or_else(husk_agent::default_data_dir);
        #[cfg(target_os = "linux")]
        crate::agent_user::act_as_agent(&data_dir)?;
        let store = ImageStore::of(&data_dir);
        match self.verb {
            ImageCommand::Ls { output: Output::Table, builtin: true } => out(builtin::table()),
            ImageCommand::Ls { output: Output::Json, builtin: true } => out(builtin::json()?),
            ImageCommand::Ls { output, builtin: false } => {
                let images = store.list()?;
                out(match output {
                    Output::Table => list::table(&images),
                    Output::Json => list::json(&images)?,
                });
            }
            ImageCommand::Import { paths, name } => {
                if paths.len() > 1 && name.is_some() {
                    bail!("--name applies to a single path; import the paths separately");
                }
                for path in paths {
                    for imported in store.import(&path, name.as_deref())? {
                        let digest = imported.digest.to_string();
                        let names = if imported.names.is_empty() { NO_NAME.into() } else { imported.names.join(", ") };
                        out(format_args!("imported {names} {digest}"));
                        for note in &imported.notes {
                            err(format_args!("{}: {names}: {note}", style::yellow("warning")));
                        }
                    }
                }
            }
            ImageCommand::Pull(pull) => return pull.run(&store),
            ImageCommand::Inspect { images } => {
                let found = images.iter().map(|image| builtin::inspect(&store, image));
                let found = found.collect::<Result<Vec<_>>>()?;
                out(serde_json::to_string_pretty(&found)?);
            }
            ImageCommand::Rm { images } => {
                for image in images {
                    store.remove(&image)?.iter().for_each(|gone| out(format_args!("removed {gone}")));
                }
            }
            ImageCommand::Gc(gc) => {
                let Collected { removed, freed, missing } = gc.run(&store)?;
                removed.iter().for_each(|digest| out(format_args!("removed {digest}")));
                out(format_args!("{} images removed, {} freed", removed.len(), bytes(freed)));
                if missing > 0 {
                    out(format_args!(
                        "{} more needs to be freed, but the remaining images are in use or too recent",
                        bytes(missing)
                    ));
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Gc {
    fn run(self, store: &ImageStore) -> Result<Collected> {
        if self.all {
            return Ok(store.prune()?);
        }
        let config = ImagesConfig {
            high_threshold_percent: self.high,
            low_threshold_percent: self.low,
            minimum_age: self.minimum_age.0,
            maximum_age: self.maximum_age.map_or_else(Default::default, |age| age.0),
            ..ImagesConfig::default()
        };
        match config.problems().as_slice() {
            [] => Ok(store.collect(&config, &Default::default())?),
            problems => bail!("{}", problems.join("; ")),
        }
    }
}
