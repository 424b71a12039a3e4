//! `husk check`: reports all problems in manifests without running anything.

#[cfg(target_os = "linux")]
mod configuration;
mod forecast;
#[cfg(feature = "compile")]
mod images;
#[cfg(feature = "compile")]
mod maps;
#[cfg(feature = "compile")]
pub(crate) mod modules;
#[cfg(all(target_os = "linux", feature = "tools"))]
pub(crate) mod names;
#[cfg(target_os = "linux")]
pub(crate) mod peripherals;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
#[cfg(feature = "compile")]
use std::rc::Rc;

use clap::Args;
use husk_api::Problem;
use husk_api::manifest::{Audience, Classes, Manifest};

use crate::manifest::{self, Depth, InputBundle, Inputs, Purpose};
use crate::out::{err, out};
use crate::{BAD_INPUT, style};

/// Arguments of `husk check`.
#[derive(Args)]
pub(crate) struct Check {
    /// Manifests, directories of them, modules, bundles, an agent's configuration, or register maps of `modbus`; `-` reads standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    depth: Depth,
    /// Print only warnings and errors
    #[arg(short, long)]
    quiet: bool,
}

/// The results for the inputs that have been read.
#[derive(Default)]
struct Report {
    /// The objects, and the files that are not manifests.
    names: Vec<String>,
    warnings: Vec<Problem>,
    errors: Vec<Problem>,
    /// The file of each object, by kind, namespace and name. `None` unless the manifests are used together.
    defined_in: Option<HashMap<(&'static str, String, String), PathBuf>>,
    classes: Classes,
    /// The agent's configurations among the inputs, and the manifests with their file names.
    #[cfg(target_os = "linux")]
    configurations: Vec<husk_agent::Configuration>,
    #[cfg(target_os = "linux")]
    manifests: Vec<(String, Manifest)>,
    #[cfg(feature = "compile")]
    objects: Vec<maps::Located>,
    #[cfg(feature = "compile")]
    register_maps: Vec<maps::Map>,
}

impl Check {
    /// Prints all problems that an agent would report. The exit code indicates whether any of them is an error.
    pub(crate) fn run(&self) -> ExitCode {
        let Inputs { files, bundles, directories, warnings, errors, .. } =
            Inputs::find(&self.files, self.depth, Purpose::Try);

        // The manifests of a directory or a bundle are used together.
        let defined_in = (!directories.is_empty() || !bundles.is_empty()).then(HashMap::new);
        let mut report = Report { warnings, errors, defined_in, ..Report::default() };
        files.iter().for_each(|path| report.add_file(path));
        bundles.iter().for_each(|path| report.add_bundle(path));

        let Report { names, warnings, mut errors, .. } = report.finish();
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

impl Report {
    fn add_file(&mut self, path: &Path) {
        #[cfg(feature = "compile")]
        if let Some(map) = maps::from_file(path) {
            self.register_maps.push(map);
            return self.names.push(path.display().to_string());
        }

        let Ok(text) = manifest::read_text(path).map_err(|error| self.errors.push(error)) else { return };
        #[cfg(target_os = "linux")]
        if configuration::is_meant(&text) {
            match configuration::check(&text, path) {
                Ok((configuration, found)) => {
                    self.configurations.push(configuration);
                    self.warnings.extend(found);
                }
                Err(error) => self.errors.push(error),
            }
            return self.names.push(path.display().to_string());
        }

        let read = self.read(&text, path);
        #[cfg(feature = "compile")]
        {
            self.add_findings(modules::check(&read, path));
            self.add_objects(&read, path, maps::Program::for_manifest(path));
        }
        self.add_manifest(read, path);
    }

    fn add_bundle(&mut self, path: &Path) {
        let Ok(bundle) = InputBundle::open(path).map_err(|errors| self.errors.extend(errors)) else { return };
        #[cfg(feature = "compile")]
        let Ok(images) = images::BundleImages::check(&bundle).map_err(|error| self.errors.push(error)) else { return };
        #[cfg(feature = "compile")]
        let first_object = self.objects.len();

        self.names.push(format!("bundle {}", bundle.name()));
        for (file, text) in bundle.manifests() {
            let read = self.read(text, &file);
            #[cfg(feature = "compile")]
            {
                self.add_findings(images.used_by(&read, &file));
                self.add_objects(&read, &file, images.modbus);
            }
            self.add_manifest(read, &file);
        }

        #[cfg(feature = "compile")]
        {
            let used = self.objects[first_object..].iter().flat_map(|(_, entry)| entry.images());
            self.warnings.extend(images.unused_by(used.map(|(_, name)| name)));
        }
    }

    /// Reads a manifest, and adds the warnings that do not depend on its images.
    fn read(&mut self, text: &str, path: &Path) -> Manifest {
        let file = path.display().to_string();
        let read = manifest::reader(Audience::Agent).read(text, &file);

        self.warnings.extend(read.all_warnings());
        self.warnings.extend(husk_api::warnings::for_manifest(&read, &file));
        self.warnings.extend(husk_api::warnings::blocked_rollouts(&read, &file));
        self.warnings.extend(forecast::warnings(&read, path));
        self.classes.add(&read, &file);
        read
    }

    /// Adds the errors of a manifest, and the names of its objects.
    fn add_manifest(&mut self, mut read: Manifest, path: &Path) {
        self.errors.append(&mut read.errors);

        for entry in &read.entries {
            let key = (entry.kind, entry.namespace.clone(), entry.name.clone());
            if let Some(other) = self.defined_in.as_mut().and_then(|known| known.insert(key, path.to_owned())) {
                let message = format!("{} defines the same object; use only one of the two", other.display());
                self.warnings.push(entry.written.problem(&path.display().to_string(), "metadata.name", message));
            }

            self.names.push(match (&entry.pod, &*entry.namespace) {
                (Some(_), namespace) => format!("{namespace}/{}", entry.name),
                (None, "") => format!("{} {}", entry.kind, entry.name),
                (None, namespace) => format!("{} {namespace}/{}", entry.kind, entry.name),
            });
        }

        #[cfg(target_os = "linux")]
        self.manifests.push((path.display().to_string(), read));
    }

    #[cfg(feature = "compile")]
    fn add_findings(&mut self, findings: modules::Findings) {
        self.warnings.extend(findings.warnings);
        self.errors.extend(findings.errors);
    }

    /// Keeps the objects of a manifest, because a pod's register map may be in another file.
    #[cfg(feature = "compile")]
    fn add_objects(&mut self, read: &Manifest, path: &Path, modbus: maps::Program) {
        let file = Rc::new(maps::ManifestFile { path: path.to_owned(), modbus });
        self.objects.extend(read.entries.iter().map(|entry| (file.clone(), entry.clone())));
    }

    /// Performs the checks that span several files.
    fn finish(mut self) -> Self {
        #[cfg(feature = "compile")]
        {
            self.register_maps.extend(maps::from_objects(&self.objects));
            self.add_findings(maps::check(&self.register_maps));
        }

        // With several configurations, it is unknown which pod is for which node.
        #[cfg(target_os = "linux")]
        if let [configuration] = &self.configurations[..] {
            let unknown =
                self.manifests.iter().flat_map(|(file, read)| peripherals::unknown(read, file, configuration));
            self.errors.extend(unknown);
        }

        #[cfg(all(target_os = "linux", feature = "tools"))]
        self.warnings.extend(names::misspelt(&self.manifests));

        self.classes.remove_warnings(&mut self.warnings);
        self
    }
}

/// Returns the problems of the register maps in the manifests of a bundle, each given with its file name.
#[cfg(feature = "compile")]
pub(crate) fn register_maps(manifests: &[(&str, Manifest)], images: &husk_images::ImageTable) -> modules::Findings {
    let mut report = Report::default();
    for (file, manifest) in manifests {
        let path = Path::new(file);
        let mapped = images.is_mapped(maps::IMAGE).then_some(maps::Program::Other);
        report.add_objects(manifest, path, mapped.unwrap_or_else(|| maps::Program::for_manifest(path)));
    }
    maps::check(&maps::from_objects(&report.objects))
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
