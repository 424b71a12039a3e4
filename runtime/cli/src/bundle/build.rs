//! `husk bundle build`.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Args;
use husk_api::Problem;
use husk_api::manifest::{Audience, Classes, Entry};
use husk_engine::{Metering, Target};
use husk_images::ImageTable;
use husk_images::bundle::{self, BuildOptions, BundleError, Plan, PodFile, Trust, Version};
use husk_util::parent_dir;

use super::cross::{compile, compile_with_husk_fuel};
use super::paths::{PathImages, file_name};
use super::text;
use crate::compile::{Counter, Meter};
use crate::manifest::{Depth, Inputs, Purpose, hidden};
use crate::out::{err, out};
use crate::{BAD_INPUT, check, manifest};

/// Arguments of `husk bundle build`.
#[derive(Args)]
pub(crate) struct Build {
    /// Manifests, directories of them (without hidden files), or modules; `-` reads standard input
    #[arg(required_unless_present = "added", value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    depth: Depth,
    /// Include an image that no manifest uses, such as one for the pods of a cluster
    #[arg(long = "add", value_name = "NAME")]
    added: Vec<String>,
    /// Output path: a tar archive if the name ends in .tar, otherwise a directory
    #[arg(short, long, value_name = "PATH")]
    output: PathBuf,
    /// Map an image name to a .wasm file, a directory of modules and files, or an OCI image layout
    #[arg(short, long = "image", value_name = "NAME=PATH", value_parser = crate::alias::parse)]
    images: Vec<(String, PathBuf)>,
    /// Name of the bundle; it replaces an installed bundle of the same name (default: derived from --output)
    #[arg(short, long, value_name = "NAME")]
    name: Option<String>,
    /// Semantic version of the bundle, such as 1.4.0; a node that has imported it rejects older bundles of that name
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    version: Option<Version>,
    /// Targets to precompile for, so that nodes do not have to compile: x86_64, aarch64, riscv64, pulley32 (armv7 and
    /// other 32-bit machines), pulley64; or a single microcontroller: mcu:netduinoplus2, mcu:nrf52840, mcu:rp2350,
    /// mcu:mps2-an500, mcu:mps2-an505, mcu:virt-riscv32
    #[arg(short, long, value_name = "TARGET", value_delimiter = ',')]
    target: Vec<String>,
    /// For a microcontroller: the YAML file with its pins and buses, as given to `husk board image`
    #[cfg(feature = "mcu")]
    #[arg(long, value_name = "FILE")]
    devices: Option<PathBuf>,
    /// For a microcontroller: build even if some pods do not fit and the board will reject them
    #[arg(long)]
    force: bool,
    /// How guests are preempted on the targets (must match husk.metering in their configuration)
    #[arg(long, value_enum, value_name = "METERING", default_value = "fuel")]
    metering: Meter,
    /// Precompile only for one fuel counter, which makes the bundle smaller (default: both, so that it suits any
    /// husk.fuelCounter)
    #[arg(long, value_enum, value_name = "COUNTER")]
    fuel_counter: Option<Counter>,
    /// For armv7 and microcontrollers: translate the code of these images, or of all, to native code; needs clang and lld
    #[arg(long, value_name = "IMAGE", value_delimiter = ',', num_args = 0.., require_equals = true)]
    native: Option<Vec<String>>,
}

impl Build {
    /// Returns the build of a card's pods, with only the code that the section `husk` of its configuration needs.
    pub(crate) fn for_card(
        files: Vec<PathBuf>,
        images: Vec<(String, PathBuf)>,
        target: &str,
        settings: &serde_json::Value,
        output: PathBuf,
    ) -> Self {
        let is_set =
            |field: &str, value: &str| settings[field].as_str().is_some_and(|it| it.eq_ignore_ascii_case(value));
        let (metering, fuel_counter) = match (is_set("metering", "epochs"), is_set("fuelCounter", "wasmtime")) {
            (true, _) => (Meter::Epochs, None),
            (false, true) => (Meter::Fuel, Some(Counter::Wasmtime)),
            (false, false) => (Meter::Fuel, Some(Counter::Husk)),
        };

        let added = images.iter().map(|(name, _)| name.clone()).collect();
        let target = Vec::from_iter(cfg!(feature = "cross").then(|| target.to_owned()));
        Self {
            files,
            depth: Depth::default(),
            added,
            output,
            images,
            name: None,
            version: None,
            target,
            #[cfg(feature = "mcu")]
            devices: None,
            force: false,
            metering,
            fuel_counter,
            native: None,
        }
    }

    /// Builds the bundle.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let Some(description) = self.write()? else { return Ok(ExitCode::from(BAD_INPUT)) };
        out(format_args!("{}: {description}", self.output.display()));
        out(format_args!("not signed yet: husk bundle sign --key KEY.pem {}", self.output.display()));
        Ok(ExitCode::SUCCESS)
    }

    /// Writes the bundle and returns its description, or prints the problems of the manifests.
    pub(crate) fn write(&self) -> Result<Option<String>> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => name_from_output(&self.output, self.version.as_ref())?,
        };
        self.metering.check_counter(self.fuel_counter)?;
        anyhow::ensure!(
            cfg!(feature = "cross") || self.native.is_none(),
            "--native: this build of husk cannot cross-compile"
        );
        let (files, problems) = self.read_files();
        if !problems.is_empty() {
            return Ok(report_problems(&problems));
        }
        #[cfg(feature = "mcu")]
        if let Some(board) = self.target.iter().find_map(|target| target.strip_prefix("mcu:")) {
            return self.build_for_mcu(board, &name, &files);
        }
        #[cfg(feature = "mcu")]
        anyhow::ensure!(self.devices.is_none(), "--devices is only for microcontrollers; add --target mcu:BOARD");
        let targets: BTreeSet<Target> =
            self.target.iter().map(|target| target.parse()).collect::<Result<_, _>>().context("--target")?;
        let targets = Vec::from_iter(targets);
        let (mut warnings, mut errors) = (Vec::new(), Vec::new());
        let mut classes = Classes::with_static_pods();
        let (images, metering) = (ImageTable::new(self.images.clone()), Metering::from(self.metering));
        let mut sources = BTreeSet::from_iter(self.added.iter().flat_map(|name| images.resolve(name, Path::new("."))));
        let mut manifests = Vec::new();
        for file in &files {
            let mut read = manifest::reader(Audience::Agent).read(&file.text, &file.name);
            warnings.extend(read.all_warnings());
            warnings.extend(husk_api::warnings::blocked_rollouts(&read, &file.name));

            let base = parent_dir(Path::new(&file.name));
            let names = read.entries.iter().flat_map(Entry::images);
            sources.extend(names.flat_map(|(_, name)| images.resolve(&name, base)));

            classes.add(&read, &file.name);
            #[cfg(feature = "compile")]
            {
                let findings = check::modules::unsupported(&read, Path::new(&file.name), &images);
                warnings.extend(findings.warnings);
                errors.extend(findings.errors);
            }
            errors.extend(husk_api::static_pod::token_errors(&read, &file.name));
            errors.append(&mut read.errors);
            manifests.push((file.name.as_str(), read));
        }
        #[cfg(feature = "compile")]
        {
            let findings = check::register_maps(&manifests, &images);
            warnings.extend(findings.warnings);
            errors.extend(findings.errors);
        }
        classes.remove_warnings(&mut warnings);
        if !errors.is_empty() {
            return Ok(report_problems(&errors));
        }

        let mut path_images = PathImages::new(&name, &images);
        let mut paths = HashMap::<String, &Path>::new();
        let mut pods = Vec::new();
        for file in &files {
            let path = Path::new(&file.name);
            let name = file_name(path, |name| paths.contains_key(name));
            paths.insert(name.clone(), path);
            pods.push((PodFile { name, text: path_images.rewrite(&file.text, path) }, parent_dir(path).to_owned()));
        }
        if !path_images.errors.is_empty() {
            return Ok(report_problems(&path_images.errors));
        }
        let images = ImageTable::new(self.images.iter().cloned().chain(path_images.named));

        #[cfg(feature = "cross")]
        let native = self.native(&images)?;
        #[cfg(feature = "cross")]
        let compile =
            |target, metering, module: &[u8]| native.apply(target, module, compile(target, metering, module)?);
        #[cfg(feature = "cross")]
        let compile_with_husk_fuel = |target, module: &[u8]| {
            compile_with_husk_fuel(target, module)?.map(|code| native.apply(target, module, code)).transpose()
        };

        let plan = Plan { name: &name, pods, images: &images, targets: &targets, metering, compile: &compile };
        let mut options = BuildOptions::default();
        (options.added, options.version) = (&self.added, self.version.as_ref());
        options.husk_fuel = (self.fuel_counter != Some(Counter::Wasmtime)).then_some(&compile_with_husk_fuel);
        options.husk_fuel_only = self.fuel_counter == Some(Counter::Husk);
        let bundle = match bundle::build(plan, &options, &self.output) {
            Ok(bundle) => bundle,
            Err(BundleError::Pods(mut problems)) => {
                for problem in &mut problems {
                    if let Some(path) = paths.get(&problem.file) {
                        problem.file = path.display().to_string();
                    }
                }
                return Ok(report_problems(&problems));
            }
            Err(error) => return Err(error.into()),
        };
        warnings.extend(sources.iter().filter_map(|image| hidden::omitted_from_image(image)));
        check::problems(&warnings, &[]);
        #[cfg(feature = "cross")]
        native.warn_about_unused();
        Ok(Some(text::line(&bundle.summary(&Trust::default())?)))
    }

    #[cfg(feature = "cross")]
    fn native(&self, images: &ImageTable) -> Result<super::native::Native> {
        let base =
            self.files.first().map_or(Path::new("."), |path| if path.is_dir() { path } else { parent_dir(path) });
        super::native::Native::new(self.native.as_deref(), &self.target, images, base)
    }

    #[cfg(feature = "mcu")]
    fn build_for_mcu(&self, board: &str, name: &str, files: &[PodFile]) -> Result<Option<String>> {
        let known_targets: Vec<_> = husk_mcu_wire::BOARDS.iter().map(|board| format!("mcu:{}", board.name)).collect();
        let board = husk_mcu_wire::Board::named(board).filter(|_| self.target.len() == 1);
        let board = board
            .with_context(|| format!("--target: an MCU bundle needs exactly one of {}", known_targets.join(", ")))?;
        let board = match &self.devices {
            Some(path) => super::mcu::read_devices(path)?.board(board)?,
            None => board,
        };
        anyhow::ensure!(self.added.is_empty(), "--add: an MCU bundle holds only the images that its pods use");
        anyhow::ensure!(self.version.is_none(), "--version: microcontrollers do not compare versions; omit it");
        anyhow::ensure!(bundle::is_bundle_name(name), "--name: up to 100 lower case letters, digits, `-` and `.`");
        anyhow::ensure!(
            Metering::from(self.metering) == Metering::Fuel,
            "--metering: microcontrollers support only fuel"
        );
        anyhow::ensure!(
            self.fuel_counter != Some(Counter::Husk),
            "--fuel-counter: microcontrollers support only wasmtime's counter; omit it"
        );
        let images = ImageTable::new(self.images.clone());
        let native = self.native(&images)?;
        let (is_wanted, mut report) =
            (|it: &[u8]| native.is_wanted(it), |it: &[u8], result: &_| native.report(it, result));
        let mut built = husk_mcu_host::build(board, name, files, &images, &is_wanted, &mut report)?;
        if self.force { &mut built.warnings } else { &mut built.errors }.append(&mut built.rejected);
        if built.errors.is_empty() {
            // A gateway uses the same builder for the pods that it has, so that does not look for mistakes.
            let reader = manifest::reader(Audience::Agent);
            built.errors.extend(files.iter().flat_map(|file| reader.read(&file.text, &file.name).errors));
        }
        if !built.errors.is_empty() {
            return Ok(report_problems(&built.errors));
        }
        check::problems(&built.warnings, &[]);
        native.warn_about_unused();
        super::mcu::write_secret(&self.output, &built.bundle)?;
        Ok(Some(husk_mcu_host::describe(&built.bundle)?.0))
    }

    /// Returns the manifests, named by their paths, and a problem for each that cannot be read.
    fn read_files(&self) -> (Vec<PodFile>, Vec<Problem>) {
        let Inputs { files, warnings, mut errors, .. } = Inputs::find(&self.files, self.depth, Purpose::Pack);
        check::problems(&warnings, &[]);

        let mut manifests = Vec::new();
        for path in files {
            let Ok(text) = manifest::read_text(&path).map_err(|error| errors.push(error)) else { continue };
            manifests.push(PodFile { name: path.display().to_string(), text });
        }
        (manifests, errors)
    }
}

fn report_problems(problems: &[Problem]) -> Option<String> {
    check::problems(&[], problems);
    err("no bundle was built");
    None
}

/// Derives a bundle name from the output path: `edge` for `out/edge.tar`.
fn name_from_output(output: &Path, version: Option<&Version>) -> Result<String> {
    let name = output.file_name().and_then(|name| name.to_str()).context("--output: cannot derive a bundle name")?;
    let name = name.strip_suffix(".tar").or(name.strip_suffix(".husk")).unwrap_or(name).to_lowercase();
    if !bundle::is_bundle_name(&name) {
        bail!("`{}` is not a valid bundle name: choose another with --name", name.escape_debug());
    }
    if version.is_some_and(|version| contains_version(&name, version)) {
        bail!("the bundle's name `{name}` contains its version, so later versions would not replace it: set --name");
    }
    Ok(name)
}

/// Returns whether a name contains the major and minor version as whole numbers: `gw-1.0` has 1.0, `gw-11.0` does not.
fn contains_version(name: &str, version: &Version) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    name.match_indices(&format!("{}.{}", version.major, version.minor))
        .any(|(start, found)| !name[..start].ends_with(is_digit) && !name[start + found.len()..].starts_with(is_digit))
}

fn parse_version(text: &str) -> Result<Version, String> {
    Version::parse(text).map_err(|error| format!("{error}; expected a version like 1.2.0"))
}
