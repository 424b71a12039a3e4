//! `husk bundle import`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use husk_images::Order;
use husk_images::bundle::{Effect, Report};

use super::host::{Error, Host, HostArgs};
use super::text::count;
use super::wait::WaitArgs;
use crate::cells::NO_NAME;
use crate::client::bundles::{ImportOptions, Purpose};
use crate::out::{out, printable, warn};

/// Arguments of `husk bundle import`.
#[derive(Args)]
pub(crate) struct Import {
    /// Bundles: tar archives or directories
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// Accept only bundles signed by a trusted key, regardless of the configuration
    #[arg(long)]
    signed_only: bool,
    /// Accept a bundle that has a lower version than the last imported one of its name, or was signed earlier
    #[arg(long)]
    allow_downgrade: bool,
    /// Only check each bundle, and compare it with the node as it is now
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Check and prepare the release, but start it only at `husk bundle switch`
    #[arg(long, conflicts_with = "dry_run")]
    stage_only: bool,
    #[command(flatten)]
    wait: WaitArgs,
    /// Also report the outcome as a node event, as a board does for its USB drives
    #[arg(long, hide = true)]
    unattended: bool,
    /// Reject a bundle that would replace one whose digest is not in this list, because that has arrived since
    #[arg(long, hide = true, value_name = "DIGESTS", requires = "unattended")]
    replaces_only: Option<String>,
    #[command(flatten)]
    host: HostArgs,
}

impl Import {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        self.host.run(&|host| self.import_all(host))
    }

    /// Imports the bundles in order, and only then waits, because one may need another.
    fn import_all(&self, host: &dyn Host) -> Result<ExitCode, Error> {
        let purpose = match self {
            Self { dry_run: true, .. } => Purpose::Compare,
            Self { wait: WaitArgs { wait: true, .. }, .. } => Purpose::Follow,
            Self { unattended: true, .. } => Purpose::Unattended,
            Self { .. } => Purpose::Import,
        };
        let options = ImportOptions {
            signed_only: self.signed_only,
            allow_downgrade: self.allow_downgrade,
            replaces_only: self.replaces_only.as_deref(),
            purpose,
            order: if self.stage_only { Order::Stage } else { Order::Run },
        };

        let mut imported = BTreeMap::new();
        let mut failures = 0;
        for path in &self.bundles {
            let report = host.import(path, options)?;
            print_report(&report, purpose);
            failures += report.effect.conflicts();
            // Each bundle is checked alone, although another one may bring what it lacks.
            failures += if self.bundles.len() == 1 { report.effect.problems.len() } else { 0 };
            imported.extend(report.bundle.map(|bundle| (bundle.name, bundle.digest)));
        }

        // A board would take the failure for a rejection, and repeat the import.
        if failures > 0 && !self.wait.wait && !self.unattended {
            return Ok(ExitCode::FAILURE);
        }
        self.wait.follow(host, imported, options.order)
    }
}

fn print_report(report: &Report, purpose: Purpose) {
    for image in &report.images {
        out(format_args!("image {} {}", printable(image.names.first().map_or(NO_NAME, String::as_str)), image.digest));
    }
    report.image_warnings().iter().for_each(|warning| warn(printable(warning)));
    report.pods.iter().for_each(|pod| out(format_args!("pod {}", printable(pod))));
    print_effect(&report.effect);

    let action = if purpose == Purpose::Compare { "dry run: would import" } else { "imported" };
    let replaces = report.replaces.map(|before| format!("; replaces {before}")).unwrap_or_default();
    let conflicts = match report.effect.conflicts() {
        0 => String::new(),
        conflicts => format!("; {} not applied", count(conflicts, "object")),
    };
    out(format_args!("{action} {}{replaces}{conflicts}", printable(&report.summary)));
    report.effect.problems.iter().for_each(|problem| out(format_args!("it would not start: {}", printable(problem))));
}

/// Prints a line for each object, and the warnings.
pub(super) fn print_effect(effect: &Effect) {
    effect.changes.iter().for_each(|change| out(printable(&change.to_string())));
    effect.warnings.iter().for_each(|warning| warn(printable(warning)));
}
