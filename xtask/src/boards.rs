//! `cargo xtask boards`: builds images for Linux boards that run only Husk, and firmware for [microcontrollers](mcu).
//!
//! A Linux board is a directory in `boards/linux`. This module does not hard-code any board.

mod bench;
mod board;
mod call_order;
mod card;
mod contents;
pub(crate) mod cross;
mod data;
pub mod disk;
mod dynamic;
mod host;
mod husk;
mod image;
mod kernel;
mod kit;
mod linker_lto;
mod loader;
mod machine;
pub(crate) mod mcu;
mod overlays;
mod own_modules;
mod p256;
mod packages;
mod peers;
mod programs;
mod released;
mod roots;
pub(crate) mod size;
mod strip;
mod support;
pub(crate) mod tier;
mod uefi;
mod update_file;
mod wifi;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Result, bail};
use pico_args::Arguments;

use self::board::Board;
pub(crate) use self::board::Optimization;
use self::husk::Flavour;
use self::mcu::Mcu;
use self::tier::Selection;
use crate::nextest::SYSTEM_TARGET;
use crate::run::{build_tested_binaries, output, run, workspace};
use crate::{Task, guests, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "boards",
    summary: "Build an image for a board, and run or test it under QEMU",
    help: "\
Usage: cargo xtask boards list
       cargo xtask boards build BOARD [--run-only] [--data DIR | --pods FILE...] [--version VERSION]
                                [--wifi] [--wasi-p3] [--key FILE] [--delta-from FILE]... [--bundle FILE]...
       cargo xtask boards run BOARD [--run-only] [--data DIR | --pods FILE...] [--version VERSION]
                              [--memory SIZE] [--u-boot]
       cargo xtask boards test BOARD [NAME...]
       cargo xtask boards bench BOARD
       cargo xtask boards prepare [--all | --shard NAME]
       cargo xtask boards lock [--check]
       cargo xtask boards supported [--check]
       cargo xtask boards overlays

build   fetches the kernel (a Debian package, unpacked but not installed), builds a static husk for the
        board, and writes to target/boards/BOARD: the kernel, the compiler, an initramfs with husk as
        PID 1, and a data partition. For a real board these are combined in card.img.
        BOARD-VERSION.huskup is the signed update file, and system.img is a card without its data
        partition. BOARD-VERSION.cdx.json is the SBOM, and BOARD-VERSION.licenses.txt has the licence
        notices. husk-kit-VERSION-BOARD.tar.gz is the kit for `husk card build`. Builds are reproducible.
        The build fails if husk exceeds the size in the board's budget.toml.
run     builds and starts the board under QEMU; its serial console is your terminal (type `help`;
        Ctrl-A X quits QEMU, which is a power cut for the board). Without --data or --pods, a virt
        machine keeps the data partition from its last run. UEFI boards and --u-boot go through
        `husk card run`, and take --data on their settings partition.
test    builds the board and runs its tests: power cuts, peripherals, hostile guests, kubectl,
        budgets. With NAMEs, runs only the tests whose names contain one of them.
bench   counts the CPU instructions of compute guests under QEMU. On a 32-bit CPU, it compares the
        interpreter and translated code with plain C and wasm2c. On a microcontroller and on a 64-bit
        CPU, it measures the cost of metering.
prepare builds the boards that `cargo xtask test` tests with the same option, and installs their emulators.
lock    writes the newest versions of the images' Debian packages to boards/linux/debian.lock, and
        prints the changes. With --check, it writes nothing and fails if the file is stale. If Debian
        has removed a locked version, a build warns and uses the newest; HUSK_DEBIAN_LOCKED=1 makes it fail.
supported checks the device trees of all kits against their kernels, without compiling, and writes
        docs/reference/supported-boards.md. With --check, it fails if that page is stale.
overlays applies the built-in overlays to the device trees of the Raspberry Pi, without compiling, and
        checks the results against the kernel's bindings and the kit's drivers.

--run-only   omit the compiler, so that the board runs only signed, precompiled code
--compiler   include it, which is the default
--quick      omit link-time optimisation and the size budgets, which saves most of the time
--wifi       add wpa_supplicant and the radio's driver and firmware to the image
--wasi-p3    add WASI 0.3, which needs more RAM than the size budgets allow
--data       contents of the data partition: bundles/, trust.d/, credentials/, board.yaml, config.yaml
--pods       fill the data partition with a signed bundle of these manifests, and with credentials
             for kubectl; the keys are generated locally, for testing only
--version    version of the image, such as 1.2.0; the default is husk's own
--key        private key that signs the update; the default is the one for testing that --pods uses
--delta-from full update file of the version that boards run; a delta against it is also written
--bundle     signed bundle to include in the update, with native code for a new engine
--u-boot     start a virt machine through U-Boot from card.img, so that it can be updated; without
             --data or --pods, it keeps the whole card from its last run. For uefi-aarch64, U-Boot
             replaces EDK2.

For a microcontroller (`mcu` selects all), build writes firmware.bin. run flashes it with the
pods from --pods or the example, and exposes its serial port on 127.0.0.1:14444, for `husk --device`.
stm32f405 and nrf52840 run under Renode, which micromamba, mamba or conda installs into ~/.cache/husk.
Their serial port is the terminal target/boards/BOARD/line.

The Rust standard library sources come from rustup or Debian; cross compilers and C libraries from Debian.",
    run: boards,
};

/// Timestamp of the files in an image. It is constant, so that the deltas between builds stay small. Only husk and its
/// configuration have the [date of the sources](crate::source_date), at which a board without an RTC starts.
const BUILD_TIME: u64 = crate::source_date::EARLIEST;

/// The test that needs the image of release 2, which takes long to build.
const RELEASED_TEST: &str = "boards::engine_update::board_of_release_2_updates_and_rolls_back";

fn boards(mut arguments: Arguments) -> Result<()> {
    let Some(subcommand) = arguments.subcommand()? else {
        bail!("missing subcommand: list, build, run or test; see `cargo xtask boards --help`");
    };
    if subcommand == "prepare" {
        let selection = Selection::from_args(&mut arguments)?;
        reject_extra_args(arguments)?;
        return tier::prepare(&selection);
    }
    if subcommand == "lock" {
        return packages::lock(arguments);
    }
    if subcommand == "supported" {
        return support::run(arguments);
    }
    if subcommand == "overlays" {
        return overlays::run_all(arguments);
    }
    if subcommand == "list" {
        reject_extra_args(arguments)?;
        for board in Board::all()? {
            println!("{:<14} {}", board.name, board.summary);
        }
        for board in Mcu::all()? {
            println!("{:<14} {}", board.name, board.summary);
        }
        return Ok(());
    }
    let Some(name) = arguments.subcommand()? else {
        bail!("{subcommand}: missing board name; see `cargo xtask boards list`");
    };
    let mut mcus = Mcu::all()?;
    mcus.retain(|board| name == "mcu" || name == board.name);
    if !mcus.is_empty() {
        return mcu::run_subcommand(&subcommand, &mcus, arguments);
    }
    let mut board = Board { with_wifi: arguments.contains("--wifi"), ..Board::find(&name)? };
    board.with_p3 = arguments.contains("--wasi-p3");
    if arguments.contains("--quick") {
        board.set_optimization(Optimization::Quick);
    }
    let flavour = match (arguments.contains("--compiler"), arguments.contains("--run-only")) {
        (true, true) => bail!("--compiler cannot be used with --run-only; remove one of them"),
        (false, true) if subcommand == "test" => bail!("the tests boot the board both ways; remove --run-only"),
        (false, true) => Flavour::RunOnly,
        (_, false) => Flavour::WithCompiler,
    };
    match subcommand.as_str() {
        "build" => {
            let version = update_file::version_from_args(&mut arguments)?;
            let updates = update_file::Options::from_args(&mut arguments)?;
            let data = data_dir_from_args(&board, arguments)?;
            let image = image::build(&board, flavour, version)?;
            if board.uefi().is_some() {
                uefi::make_card(&board, data.as_deref(), &updates.key()?, &updates.to_arguments())?;
            } else {
                image.make_disk(&board, data.as_deref())?;
                println!("{}\n{}", image.describe()?, updates.write(&board, &image)?);
            }
            println!("{}", kit::pack(&board, &board.output())?.display());
            Ok(())
        }
        "run" => {
            let memory: Option<String> = arguments.opt_value_from_str("--memory")?;
            let version = update_file::version_from_args(&mut arguments)?;
            // A real board's command specifies how it starts.
            let uses_u_boot = arguments.contains("--u-boot") && !board.machine.u_boot.is_empty();
            let data = data_dir_from_args(&board, arguments)?;
            let image = image::build(&board, flavour, version)?;
            if uses_u_boot || board.uefi().is_some() {
                let firmware = if uses_u_boot { &board.machine.u_boot } else { &board.machine.edk2 };
                return machine::run_card(&board, firmware, data.as_deref(), memory.as_deref());
            }
            // An SD card image also contains the husk binary, which may have changed.
            if data.is_some() || board.card.is_some() || !image.disk.is_file() {
                image.make_disk(&board, data.as_deref())?;
            }
            machine::run_direct(&board, &image, memory.as_deref())
        }
        "bench" => reject_extra_args(arguments).and_then(|()| bench::measure(&board)),
        "test" if !board.is_testable() => {
            bail!("QEMU emulates too little of {name} for the tests; boot it with `cargo xtask boards run {name}`")
        }
        "test" => {
            tier::check_linux(&board)?;
            machine::prepare(&board, &image::build_for_tests(&board, flavour)?)?;
            wifi::prepare_tests(&board)?;
            setup::chrony()?;
            setup::kubectl()?;
            setup::control_plane()?;
            setup::registry()?;
            setup::site_peers()?;
            guests::build_all()?;

            let mut names = arguments.finish();
            let has_filter = names.iter().any(|name| !name.as_encoded_bytes().starts_with(b"-"));
            match board.uefi() {
                Some(_) if has_filter => {}
                Some(_) => names.push("uefi::".into()),
                None => names.extend(["--skip".into(), "uefi::".into()]),
            }
            let is_selected = |name: &OsString| name.to_str().is_some_and(|name| RELEASED_TEST.contains(name));
            if board.uefi().is_none() && (!has_filter || names.iter().any(is_selected)) {
                released::prepare(&board)?;
            }
            let is_gateway = |name: &OsString| {
                name.to_str().is_some_and(|name| name.trim_start_matches("boards::").starts_with("microcontrollers"))
            };
            if board.uefi().is_none() && (!has_filter || names.iter().any(is_gateway)) {
                mcu::prepare_for_gateway()?;
            }
            run_tests(&board.name, "boards", &names)
        }
        other => bail!("unknown subcommand `{other}`; expected list, build, run or test"),
    }
}

/// Builds the kits of Linux boards, with and without Wi-Fi, and packs them into `out`.
pub(crate) fn write_kits(names: &[String], optimization: Optimization, out: &Path) -> Result<Vec<PathBuf>> {
    let mut kits = Vec::new();
    for name in names {
        let variants = if Board::find(name)?.wifi.is_some() { &[false, true][..] } else { &[false] };
        for with_wifi in variants.iter().copied() {
            let mut board = Board { with_wifi, ..Board::find(name)? };
            board.set_optimization(optimization);
            image::build(&board, Flavour::WithCompiler, update_file::default_version()?)?;
            kits.push(kit::pack(&board, out)?);
        }
    }
    Ok(kits)
}

/// Returns the names of the Linux boards whose Rust target starts with `architecture`.
pub(crate) fn linux_boards(architecture: &str) -> Result<Vec<String>> {
    let is_wanted = |board: &Board| board.target.split('-').next() == Some(architecture);
    Ok(Board::all()?.into_iter().filter(is_wanted).map(|board| board.name).collect())
}

/// Returns the directory with the data partition's contents, according to `--data` or `--pods`.
fn data_dir_from_args(board: &Board, mut arguments: Arguments) -> Result<Option<PathBuf>> {
    let dir: Option<PathBuf> = arguments.opt_value_from_str("--data")?;
    let manifests: Vec<PathBuf> = arguments.values_from_str("--pods")?;
    reject_extra_args(arguments)?;
    match dir {
        Some(_) if !manifests.is_empty() => bail!("--data cannot be used with --pods; remove one of them"),
        Some(dir) if !dir.is_dir() => bail!("--data {}: not a directory", dir.display()),
        None if !manifests.is_empty() => data::from_manifests(board, &manifests).map(Some),
        dir => Ok(dir),
    }
}

/// Runs one module of the system tests on a board with `cargo test`, passing `arguments` to the test binary.
fn run_tests(board: &str, module: &str, arguments: &[OsString]) -> Result<()> {
    build_tested_binaries()?;

    // A test binary runs the union of its filters, so only `--skip` can keep the user's filters within the module.
    let command = ["--test", SYSTEM_TARGET, "--"];
    let listed = output(workspace("test").args(command).arg("--list").stderr(Stdio::inherit()))?;

    let mut tests = workspace("test");
    tests.args(command).args(skip_other_modules(&listed, module)).args(arguments);
    if module == "boards" {
        tests.envs(crate::browser::install()?.map(|path| ("PATH", path)));
    }
    tests.envs(crate::toolchain::variable_for_tests()?);
    run(tests.env("HUSK_BOARD", tier::description(board)))
}

/// Returns the arguments that skip each listed test outside `module`.
///
/// `--skip` matches any part of a name, so the module `install` would also match `boards::uefi::install`.
fn skip_other_modules(listed: &str, module: &str) -> Vec<String> {
    let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    let others = names.filter(|name| name.split("::").next() != Some(module));
    others.map(|name| format!("--skip={name}")).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn inner_module_with_the_name_of_another_is_not_skipped() {
        let listed = "boards::uefi::install::disk_boots: test\ninstall::package_runs: test\n\n2 tests, 0 benchmarks\n";
        assert_eq!(super::skip_other_modules(listed, "boards"), ["--skip=install::package_runs"]);
    }
}
