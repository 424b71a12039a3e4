//! `husk check`: reports all problems in manifests without running anything.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use husk_api::Problem;

use crate::manifest::{self, Manifests};
use crate::out::{err, out};
use crate::{BAD_INPUT, style};

/// Arguments of `husk check`.
#[derive(Args)]
pub(crate) struct Check {
    /// Manifests in YAML or JSON; a file may contain several objects; `-` reads standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print only warnings and errors
    #[arg(short, long)]
    quiet: bool,
}

impl Check {
    /// Prints all problems. The exit code indicates whether any of them is an error.
    pub(crate) fn run(&self) -> ExitCode {
        let manifests = manifest::read(&self.files);
        report(&manifests);
        if !manifests.errors.is_empty() {
            let count = manifests.errors.len();
            err(format_args!("{count} {} found", if count == 1 { "error" } else { "errors" }));
            return ExitCode::from(BAD_INPUT);
        }
        if !self.quiet {
            for found in &manifests.pods {
                out(format_args!("{} is valid", found.name()));
            }
        }
        ExitCode::SUCCESS
    }
}

/// Prints the warnings and errors of `manifests`, one per line with its location.
pub(crate) fn report(manifests: &Manifests) {
    problems(&manifests.warnings, &manifests.errors);
}

/// Prints warnings and errors like `report`, for manifests that are not run by this process.
pub(crate) fn problems(warnings: &[Problem], errors: &[Problem]) {
    for warning in warnings {
        err(line(&style::yellow("warning"), warning));
    }
    for error in errors {
        err(line(&style::red("error"), error));
    }
}

/// Formats a problem as `file:line: error: path: message`, like a compiler, so that editors can jump to it.
fn line(kind: &str, problem: &Problem) -> String {
    let location = match problem.line {
        Some(line) => format!("{}:{line}", problem.file),
        None => problem.file.clone(),
    };
    let path = if problem.path.is_empty() { String::new() } else { format!("{}: ", problem.path) };
    format!("{location}: {kind}: {path}{}", problem.message)
}
