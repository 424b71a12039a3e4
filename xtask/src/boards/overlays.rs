//! Checks the built-in overlays of `husk card build` on the real device trees of a kit, against the bindings and the
//! drivers of its kernel.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use husk_card::{DeviceTree, Drivers, Files, KernelOrigin, Loader, OverlayEntry, Overlays, read_file};
use pico_args::Arguments;
use serde_json::{Value, json};

use super::board::Card;
use super::kernel::{self, Unpacked};
use super::{Board, card, disk, kit, packages, support};
use crate::debian::{self, Content, Request};
use crate::reject_extra_args;
use crate::run::{output, run};

/// The system package with `dt-validate`.
pub(super) const VALIDATOR_PACKAGE: &str = "dt-schema";
/// The complaint about a chip whose binding is only a text file in Linux 6.1.
const NO_SCHEMA: &str = "failed to match any schema with compatible: ['microchip,mcp2515']";

/// Runs `cargo xtask boards overlays`.
pub(super) fn run_all(arguments: Arguments) -> Result<()> {
    reject_extra_args(arguments)?;
    Board::all()?.iter().try_for_each(check)
}

/// Returns the request for the bindings of a board's kernel, if the board has built-in overlays.
pub(super) fn request(board: &Board) -> Option<Request> {
    let package = board.card.as_ref()?.bindings.clone()?;
    Some(packages::request(board, Content::Package(package)))
}

/// Returns lists of overlays by name. Together, they have each kind of chip on each bus, and each chip select both used
/// and unused.
fn cases() -> [(&'static str, Value); 3] {
    let spidev = |bus: u32, select: u32| json!({"name": "spidev", "bus": bus, "chipSelect": select});
    let can = |name: &str, bus: u32, select: u32, mhz: u32, pin: u32| {
        let hz = mhz * 1_000_000;
        json!({"name": name, "bus": bus, "chipSelect": select, "oscillatorHz": hz, "interruptPin": pin})
    };

    let full = [
        can("mcp2515", 0, 0, 12, 25),
        spidev(0, 1),
        can("mcp251xfd", 1, 0, 4, 24),
        can("mcp2515", 1, 1, 16, 22),
        spidev(1, 2),
    ];
    [
        ("full", json!(full)),
        ("spidev", json!([spidev(0, 0), spidev(0, 1), spidev(1, 0)])),
        ("can-fd", json!([can("mcp251xfd", 0, 1, 40, 25), can("mcp251xfd", 1, 2, 20, 6)])),
    ]
}

/// Fails if a built-in overlay does not apply to one of the board's trees, violates a binding, or lacks a driver.
pub(super) fn check(board: &Board) -> Result<()> {
    let Some((card, request)) = board.card.as_ref().zip(request(board)) else { return Ok(()) };
    let kernel = kernel::fetch(board)?;
    let schema = schema(&request)?;

    let dir = board.output().join("overlays");
    let _ = fs::remove_dir_all(&dir);
    let base = kit_trees(board, card, &kernel, &dir.join("base"))?;
    let drivers = drivers(board, &kernel)?;

    // Debian's trees are not free of complaints, so only new ones count.
    let known = problems(&dir.join("base"), &base, &schema, &drivers)?;
    for (name, entries) in cases() {
        let entries: Vec<OverlayEntry> = serde_json::from_value(entries)?;
        let mut trees = base.clone();
        Overlays::read(&entries, &dir)?.apply(&mut trees, Loader::RaspberryPi, KernelOrigin::Kit)?;

        let merged = dir.join(name);
        kit::write_files(&merged, &trees)?;
        let found = problems(&merged, &trees, &schema, &drivers)?;
        let new: Vec<_> = found.difference(&known).filter(|line| !line.ends_with(NO_SCHEMA)).cloned().collect();
        ensure!(
            new.is_empty(),
            "{}: the built-in overlays do not fit the kernel:\n{}",
            merged.display(),
            new.join("\n")
        );
        println!("{}: overlays `{name}` add no complaint to {} device trees", board.name, trees.len());
    }

    check_validator(&dir, card, &schema)
}

/// Writes the device trees to a directory as the kit has them, and returns them.
fn kit_trees(board: &Board, card: &Card, kernel: &Unpacked, dir: &Path) -> Result<Files> {
    card::gather(board, card, kernel, dir)?;
    card.device_trees.keys().map(|name| Ok((name.clone(), read_file(&dir.join(name))?))).collect()
}

/// Returns the drivers of the board's kit.
fn drivers(board: &Board, kernel: &Unpacked) -> Result<Drivers> {
    let [_, all] = support::modules(board, &kernel.indexed_modules()?)?;
    Ok(Drivers::built_in(&read_file(&kernel.image()?)?).with_modules(all.aliases()))
}

/// Returns the path of a file with all schemas of a kernel's documentation package, in the form for `dt-validate`.
fn schema(request: &Request) -> Result<PathBuf> {
    let deb = debian::fetch_one(request)?;
    let dir = deb.derive("schema", |new, _| {
        let files = new.join("files");
        deb.unpack(&files)?;

        let bindings = files.join("usr/share/doc").join(&deb.package.name).join("Documentation/devicetree/bindings");
        for path in disk::tree(&bindings)?.iter().map(|path| bindings.join(path)) {
            if path.to_string_lossy().ends_with(".yaml.gz") {
                io::copy(&mut GzDecoder::new(File::open(&path)?), &mut File::create(path.with_extension(""))?)?;
            }
        }

        let json = output(debian::program("dt-mk-schema", VALIDATOR_PACKAGE)?.arg("--json").arg(&bindings))?;
        fs::write(new.join("schema.json"), json)?;
        Ok(fs::remove_dir_all(files)?)
    })?;
    Ok(dir.join("schema.json"))
}

/// Returns the complaints of `dt-validate` about trees that are in `dir`, and a line for each node without a driver.
fn problems(dir: &Path, trees: &Files, schema: &Path, drivers: &Drivers) -> Result<BTreeSet<String>> {
    let mut problems = validate(dir, &Vec::from_iter(trees.keys()), schema)?;
    for (name, content) in trees {
        let tree = DeviceTree::parse(content).with_context(|| format!("{name}: not a device tree"))?;
        let nodes = tree.nodes_without_driver(drivers);
        problems.extend(nodes.iter().map(|path| format!("{name}: {path}: the kit has no driver")));
    }
    Ok(problems)
}

/// Returns the complaints of `dt-validate` about files in `dir`.
fn validate(dir: &Path, names: &[&String], schema: &Path) -> Result<BTreeSet<String>> {
    let mut command = debian::program("dt-validate", VALIDATOR_PACKAGE)?;
    let result = command.current_dir(dir).args(["--show-unmatched", "--schema"]).arg(schema).args(names).output()?;
    let text = String::from_utf8_lossy(&result.stderr);
    ensure!(result.status.success(), "dt-validate failed ({}):\n{text}", result.status);

    // Some complaints have the absolute path of their file. Indented lines continue a complaint.
    let prefix = format!("{}/", dir.canonicalize()?.display());
    Ok(text.lines().filter(|line| !line.starts_with('\t')).map(|line| line.replace(&prefix, "")).collect())
}

/// Fails unless `dt-validate` reports a deliberate violation. It also exits with 0 if it has loaded no binding.
fn check_validator(dir: &Path, card: &Card, schema: &Path) -> Result<()> {
    let name = "invalid.dtb".to_owned();
    let tree = card.device_trees.keys().next().context("card.device-trees is empty")?;
    fs::copy(dir.join("can-fd").join(tree), dir.join(&name))?;

    let mut put = debian::program("fdtput", "device-tree-compiler")?;
    run(put.arg(dir.join(&name)).args(["spi0/can@1", "spi-max-frequency", "20000001"]))?;

    let is_reported = validate(dir, &[&name], schema)?.iter().any(|line| line.contains("can@1: spi-max-frequency"));
    ensure!(is_reported, "dt-validate accepts an invalid tree; check its version, and remove {}", schema.display());
    Ok(())
}
