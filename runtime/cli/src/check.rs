//! `husk check`: reports all problems in manifests without running anything.

#[cfg(target_os = "linux")]
mod configuration;
mod forecast;
#[cfg(feature = "compile")]
mod maps;
#[cfg(feature = "compile")]
pub(crate) mod modules;

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use husk_api::Problem;
use husk_api::manifest::{Audience, Classes};

use crate::manifest::{self, Depth, Inputs};
use crate::out::{err, out};
use crate::{BAD_INPUT, style};

/// Arguments of `husk check`.
#[derive(Args)]
pub(crate) struct Check {
    /// Manifests, directories of them, modules, an agent's configuration, or register maps of `modbus`; `-` reads standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    depth: Depth,
    /// Print only warnings and errors
    #[arg(short, long)]
    quiet: bool,
}

impl Check {
    /// Prints all problems that an agent would report. The exit code indicates whether any of them is an error.
    pub(crate) fn run(&self) -> ExitCode {
        let Inputs { files, directories, mut warnings, mut errors, .. } = Inputs::find(&self.files, self.depth);
        let mut names = Vec::new();
        let mut defined_in = HashMap::new();
        let mut classes = Classes::default();
        #[cfg(feature = "compile")]
        let mut objects = Vec::new();
        #[cfg(feature = "compile")]
        let mut register_maps = Vec::new();

        for path in &files {
            #[cfg(feature = "compile")]
            if let Some(map) = maps::from_file(path) {
                register_maps.push(map);
                names.push(path.display().to_string());
                continue;
            }

            let Ok(text) = manifest::read_text(path).map_err(|error| errors.push(error)) else { continue };
            #[cfg(target_os = "linux")]
            if configuration::is_meant(&text) {
                match configuration::check(&text, path) {
                    Ok(found) => warnings.extend(found),
                    Err(error) => errors.push(error),
                }
                names.push(path.display().to_string());
                continue;
            }

            let read = manifest::reader(Audience::Agent).read(&text, &path.display().to_string());
            warnings.extend(read.all_warnings());
            warnings.extend(husk_api::internal::warnings::for_manifest(&read, &path.display().to_string()));
            warnings.extend(forecast::warnings(&read, path));
            classes.add(&read, &path.display().to_string());
            #[cfg(feature = "compile")]
            {
                let findings = modules::check(&read, path);
                warnings.extend(findings.warnings);
                errors.extend(findings.errors);
            }
            errors.extend(read.errors);

            // The manifests of a directory are used together.
            for entry in read.entries.iter().filter(|_| !directories.is_empty()) {
                if let Some(other) = defined_in.insert((entry.kind, entry.namespace.clone(), entry.name.clone()), path)
                {
                    let message = format!("{} defines the same object; use only one of the two", other.display());
                    warnings.push(entry.written.problem(&path.display().to_string(), "metadata.name", message));
                }
            }

            names.extend(read.entries.iter().map(|entry| match (&entry.pod, &*entry.namespace) {
                (Some(_), namespace) => format!("{namespace}/{}", entry.name),
                (None, "") => format!("{} {}", entry.kind, entry.name),
                (None, namespace) => format!("{} {namespace}/{}", entry.kind, entry.name),
            }));
            #[cfg(feature = "compile")]
            objects.extend(read.entries.into_iter().map(|entry| (path.as_path(), entry)));
        }

        #[cfg(feature = "compile")]
        {
            register_maps.extend(maps::from_objects(&objects));
            let findings = maps::check(&register_maps);
            warnings.extend(findings.warnings);
            errors.extend(findings.errors);
        }

        classes.remove_warnings(&mut warnings);
        if let ([first, ..], true) = (&*self.files, names.is_empty() && warnings.is_empty() && errors.is_empty()) {
            errors.push(manifest::file_problem(first, "contains no object: pass a manifest that has one".into()));
        }
        problems(&warnings, &errors);
        if !errors.is_empty() {
            let count = errors.len();
            err(format_args!("{count} {} found", if count == 1 { "error" } else { "errors" }));
            return ExitCode::from(BAD_INPUT);
        }
        if !self.quiet {
            names.iter().for_each(|name| out(format_args!("{name} is valid")));
        }
        ExitCode::SUCCESS
    }
}

/// Prints the warnings and errors of `manifests`.
pub(crate) fn report(manifests: &manifest::Manifests) {
    problems(&manifests.warnings, &manifests.errors);
}

/// Prints warnings and errors, one per line with its location.
pub(crate) fn problems(warnings: &[Problem], errors: &[Problem]) {
    for warning in warnings {
        err(line(&style::yellow("warning"), warning));
    }
    for error in errors {
        err(line(&style::red("error"), error));
    }
}

/// Formats a problem as `file:line: error: path: message`, like a compiler, so that editors can jump to it.
pub(crate) fn line(kind: &str, problem: &Problem) -> String {
    let location = match problem.line {
        Some(line) => format!("{}:{line}", problem.file),
        None => problem.file.clone(),
    };
    let path = if problem.path.is_empty() { String::new() } else { format!("{}: ", problem.path) };
    format!("{location}: {kind}: {path}{}", problem.message)
}
