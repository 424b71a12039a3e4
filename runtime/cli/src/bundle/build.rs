//! `husk bundle build`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Args;
use husk_agent::ImageTable;
use husk_agent::bundle::{self, BundleError, Plan, PodFile, Trust};
use husk_api::{Gates, Problem};
use husk_engine::{Metering, Target};

use super::text;
use crate::compile::Meter;
use crate::out::{err, out};
use crate::{BAD_INPUT, check, manifest};

/// What `husk bundle build` is asked.
#[derive(Args)]
pub(crate) struct Build {
    /// Manifests of pods: YAML or JSON, any number of pods each
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Where the bundle goes: a tar if the name ends in .tar, else a folder
    #[arg(short, long, value_name = "PATH")]
    output: PathBuf,
    /// What an image is: a .wasm file, a folder with modules and files, or an OCI image layout
    #[arg(short, long = "image", value_name = "NAME=PATH", value_parser = crate::alias::parse)]
    images: Vec<(String, PathBuf)>,
    /// What the bundle is called, and what it replaces on a device; without it as its file
    #[arg(short, long, value_name = "NAME")]
    name: Option<String>,
    /// Machines to compile for, so that they need not: x86_64, aarch64, riscv64, pulley32 (armv7 and other 32-bit machines), pulley64
    #[arg(short, long, value_name = "TARGET", value_delimiter = ',')]
    target: Vec<Target>,
    /// How guests are stopped on these machines (husk.metering of their configuration)
    #[arg(long, value_enum, value_name = "METERING", default_value = "fuel")]
    metering: Meter,
}

impl Build {
    /// Makes it.
    pub(crate) fn run(mut self) -> Result<ExitCode> {
        self.target.sort_unstable();
        self.target.dedup();
        let name = match &self.name {
            Some(name) => name.clone(),
            None => named_after(&self.output)?,
        };
        let (pods, problems) = self.pods();
        let paths: HashMap<String, &PathBuf> =
            pods.iter().zip(&self.files).map(|((file, _), path)| (file.name.clone(), path)).collect();
        if !problems.is_empty() {
            return Ok(refuse(&problems));
        }
        let warnings = pods.iter().zip(&self.files).flat_map(|((file, _), path)| {
            husk_api::check_for_agent(&file.text, &path.display().to_string(), &Gates::default()).warnings
        });
        let warnings: Vec<Problem> = warnings.collect();
        let (images, metering) = (ImageTable::new(self.images.clone()), Metering::from(self.metering));
        let plan = Plan { name: &name, pods, images: &images, targets: &self.target, metering, compile: &compile };
        let bundle = match bundle::build(plan, &self.output) {
            Ok(bundle) => bundle,
            Err(BundleError::Pods(mut problems)) => {
                for problem in &mut problems {
                    if let Some(path) = paths.get(&problem.file) {
                        problem.file = path.display().to_string();
                    }
                }
                return Ok(refuse(&problems));
            }
            Err(error) => return Err(error.into()),
        };
        check::problems(&warnings, &[]);
        out(format_args!("{}: {}", self.output.display(), text::line(&bundle.summary(&Trust::default())?)));
        out(format_args!("not signed yet: husk bundle sign --key KEY.pem {}", self.output.display()));
        Ok(ExitCode::SUCCESS)
    }

    /// The files, each with its folder, and what can't be read.
    fn pods(&self) -> (Vec<(PodFile, PathBuf)>, Vec<Problem>) {
        let (mut pods, mut problems) = (Vec::new(), Vec::new());
        for path in &self.files {
            let read = match path.file_name().map(|name| name.to_string_lossy().into_owned()) {
                Some(name) if name != "-" => manifest::text_of(path).map(|text| PodFile { name, text }),
                _ => Err("has no name, which it needs in a bundle: name a file".to_owned()),
            };
            match read {
                Ok(file) => pods.push((file, folder_of(path))),
                Err(message) => {
                    let file = path.display().to_string();
                    problems.push(Problem { file, document: 1, line: None, path: String::new(), message });
                }
            }
        }
        (pods, problems)
    }
}

fn refuse(problems: &[Problem]) -> ExitCode {
    check::problems(&[], problems);
    err("no bundle was made");
    ExitCode::from(BAD_INPUT)
}

fn folder_of(path: &Path) -> PathBuf {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_path_buf()
}

/// `edge` for `out/edge.tar`.
fn named_after(output: &Path) -> Result<String> {
    let name =
        output.file_name().and_then(|name| name.to_str()).context("--output: no name that a bundle could have")?;
    let name = name.strip_suffix(".tar").unwrap_or(name).to_lowercase();
    if !bundle::is_bundle_name(&name) {
        bail!("`{}` can't be the name of a bundle: give it another with --name", name.escape_debug());
    }
    Ok(name)
}

#[cfg(feature = "cross")]
fn compile(target: Target, metering: Metering, module: &[u8]) -> Result<Vec<u8>, String> {
    husk_engine::compile_for(target, metering, module)
}

#[cfg(not(feature = "cross"))]
fn compile(_: Target, _: Metering, _: &[u8]) -> Result<Vec<u8>, String> {
    Err("this husk can't compile for other machines: leave --target out, or use one that is built with the feature `cross`".into())
}
