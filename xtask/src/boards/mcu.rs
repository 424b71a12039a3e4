//! Microcontroller boards. Each is a crate in `boards/mcu` with a `machine.toml`.

mod bench;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use object::read::elf::{ElfFile32, ProgramHeader as _};
use object::{LittleEndian as LE, Object as _, ObjectSection as _, ObjectSymbol as _, SectionKind, elf};
use pico_args::Arguments;
use serde::{Deserialize, Serialize};

use super::board::read;
use super::data::keys;
use super::tier;
use crate::run::{build, root, run, run_quietly, target_dir};
use crate::test::Tier;
use crate::{debian, guests, reject_extra_args, small};

/// Address at which the serial port of an emulated board is exposed.
const SERIAL_ADDRESS: &str = "127.0.0.1:14444";

/// No SIMD in the interpreter and no panic messages. Look up the address that a board reports in `firmware.elf`
/// instead.
const FLAGS: &[&str] = &["--cfg=pulley_disable_interp_simd", "-Zunstable-options", "-Cpanic=immediate-abort"];

/// Makes the interpreter dispatch by guaranteed tail calls. Its default `match` loop is inlined into a function that is
/// optimized for size, where LLVM computes the next address for every instruction length before each dispatch.
const INTERPRETER_FLAGS: &str = "profile.release.package.pulley-interpreter.rustflags = ['--cfg=pulley_tail_calls']";

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Mcu {
    #[serde(skip)]
    pub(super) name: String,
    pub(super) summary: String,
    /// Rust target triple.
    target: String,
    /// Directory with the board's `board.rs`, `memory.x` and `budget.toml`.
    board: String,
    /// Start address of the flash.
    flash: u32,
    /// `None` for a real board.
    emulator: Option<Emulator>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Emulator {
    /// Debian package that provides the emulator.
    package: String,
    /// Emulator command, which is run in the directory of `flash.bin`.
    command: Vec<String>,
}

/// Size budgets in bytes. `budget.toml` documents each value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Budget {
    flash: u64,
    memory: u64,
}

/// Returns the manifest of the microcontroller workspace.
pub(crate) fn manifest() -> PathBuf {
    boards_dir().join("Cargo.toml")
}

fn boards_dir() -> PathBuf {
    root().join("boards/mcu")
}

/// Runs a `cargo xtask boards` subcommand for one or all microcontrollers.
pub(super) fn run_subcommand(subcommand: &str, boards: &[Mcu], mut arguments: Arguments) -> Result<()> {
    if subcommand == "test" {
        let names = arguments.finish();
        return boards.iter().try_for_each(|board| {
            board.build()?;
            if !board.is_emulated() {
                return Ok(());
            }
            board.prepare()?;
            guests::build_for_mcu()?;
            super::run_tests(&board.name, "mcu", &names)
        });
    }
    let pods: Vec<PathBuf> = arguments.values_from_str("--pods")?;
    reject_extra_args(arguments)?;
    match (subcommand, boards) {
        ("build", _) => boards.iter().try_for_each(Mcu::build),
        ("bench", _) => boards.iter().try_for_each(bench::measure),
        ("run", [board]) => board.run(pods),
        _ => bail!("microcontrollers support build, test, bench, and run (for a single board)"),
    }
}

/// Runs clippy on the regular and the benchmark firmware of each emulated board of the tier.
pub(crate) fn clippy(tier: Tier) -> Result<()> {
    // Firmware for a real chip is linted by its build, because checking its register definitions again takes a minute.
    let all = Mcu::all()?;
    for board in all.iter().filter(|board| board.is_emulated() && tier::includes(tier, &board.name)) {
        for features in ["", bench::FEATURE] {
            run_quietly(board.cargo("clippy")?.args(["--features", features, "--", "-D", "warnings"]))?;
        }
    }
    Ok(())
}

/// Returns a Cargo command with the flags, profile and target directory that all firmware for `target` is built with.
pub(crate) fn cargo_for(verb: &str, target: &str) -> Result<Command> {
    let mut cargo = small::cargo_for(verb, &small::without_frame_pointer(target)?, "core,alloc", FLAGS)?;
    cargo.args(["-Zprofile-rustflags", "--config", INTERPRETER_FLAGS]);
    cargo.args(["-Zjson-target-spec", "--release", "--target-dir"]).arg(target_dir().join("boards/firmware"));
    Ok(cargo)
}

fn parse_elf(bytes: &[u8]) -> Result<ElfFile32<'_, LE>> {
    ElfFile32::parse(bytes).ok().context("the firmware is not a valid ELF file")
}

impl Mcu {
    pub(super) fn all() -> Result<Vec<Self>> {
        let mut names: Vec<_> =
            boards_dir().read_dir()?.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        let file = |name: &str| boards_dir().join(name).join("machine.toml");
        names
            .iter()
            .filter(|name| file(name).is_file())
            .map(|name| Ok(Self { name: name.clone(), ..read(&file(name))? }))
            .collect()
    }

    fn output(&self) -> PathBuf {
        target_dir().join("boards").join(&self.name)
    }

    fn cargo(&self, verb: &str) -> Result<Command> {
        let mut cargo = cargo_for(verb, &self.target)?;
        cargo.args(["--package", &self.name, "--manifest-path"]).arg(manifest());
        Ok(cargo)
    }

    /// Compiles and links the firmware with the given Cargo features, and returns the ELF file's contents.
    fn link(&self, features: &[&str]) -> Result<Vec<u8>> {
        let is_riscv = self.target.starts_with("riscv");
        let mut build = self.cargo("rustc")?;
        build.args(features.iter().flat_map(|feature| ["--features", feature]));
        build.args(["--", "-Dwarnings", "-L"]).arg(boards_dir().join(&self.board)).args(small::FINAL_FLAGS);
        // Outlining adds calls to the interpreter's handlers, but RISC-V firmware exceeds its flash budget without it.
        build.args(is_riscv.then_some(small::OUTLINE_ALL));
        // The linker script of cortex-m-rt includes the board's `memory.x` itself.
        build.args(is_riscv.then_some("-Clink-arg=-Tmemory.x")).arg("-Clink-arg=-Tlink.x");
        run_quietly(&mut build).with_context(|| format!("the firmware of {}", self.name))?;
        Ok(fs::read(target_dir().join("boards/firmware").join(&self.target).join("release").join(&self.name))?)
    }

    /// Builds the firmware and checks it against the size budget.
    pub(super) fn build(&self) -> Result<()> {
        let bytes = self.link(&[])?;
        let (elf, flat) = (parse_elf(&bytes)?, self.flash_image(&bytes)?);
        let is_static = |kind| matches!(kind, SectionKind::Data | SectionKind::UninitializedData);
        let statics = elf.sections().filter(|section| is_static(section.kind()) && section.name() != Ok(".stack"));
        // The static `POOL` (`4POOL` in its mangled name) has a fixed size per board and does not count against the
        // memory budget.
        let pool = elf.symbols().find(|symbol| symbol.name().is_ok_and(|name| name.ends_with("4POOL")));
        let pool = pool.context("the firmware has no POOL symbol")?.size();
        let (flash, memory) = (flat.len() as u64, statics.map(|section| section.size()).sum::<u64>() - pool);
        let budget: Budget = read(&boards_dir().join(&self.board).join("budget.toml"))?;
        let sizes = format!(
            "{}: flash {flash} of {} bytes, static memory and the agent's heap {memory} of {}",
            self.name, budget.flash, budget.memory
        );
        ensure!(flash <= budget.flash && memory <= budget.memory, "{sizes}: exceeds its budget.toml");
        fs::create_dir_all(self.output())?;
        fs::write(self.output().join("firmware.elf"), &bytes)?;
        fs::write(self.output().join("firmware.bin"), flat)?;
        super::contents::write_for_firmware(&self.name, &self.target, &self.output())?;
        eprintln!("boards: {sizes}; {}", self.output().join("firmware.bin").display());
        Ok(())
    }

    /// Converts the firmware's ELF file to a flat flash image.
    fn flash_image(&self, bytes: &[u8]) -> Result<Vec<u8>> {
        let (elf, mut flat) = (parse_elf(bytes)?, Vec::new());
        for segment in
            elf.elf_program_headers().iter().filter(|it| it.p_type(LE) == elf::PT_LOAD && it.p_filesz(LE) > 0)
        {
            let offset = segment.p_paddr(LE).checked_sub(self.flash);
            flat.resize(offset.context("the firmware has segments outside the flash")? as usize, 0xff);
            flat.extend(segment.data(LE, bytes).ok().context("the firmware's ELF file is truncated")?);
        }
        Ok(flat)
    }

    /// Runs the board under QEMU with a fresh flash image that contains `pods`, or the example pods.
    fn run(&self, mut pods: Vec<PathBuf>) -> Result<()> {
        let emulator =
            self.emulator.as_ref().with_context(|| format!("{} is a real board: run {}", self.name, self.board))?;
        self.build()?;
        guests::build_for_mcu()?;
        let husk = build("husk")?;
        let (private, public) = keys(&husk)?;
        if pods.is_empty() {
            pods.push(root().join("examples/mcu/greenhouse.yaml"));
        }
        let (bundle, target) = (self.output().join("pods.husk"), format!("mcu:{}", self.board));
        let husk_command = |args: &[&str], file: &Path| {
            let mut command = Command::new(&husk);
            command.args(args).arg(file);
            command
        };
        run(husk_command(&["bundle", "build", "--target", &target, "-o"], &bundle).args(pods))?;
        run(husk_command(&["bundle", "sign", "--key"], &private).arg(&bundle))?;
        let mut image =
            husk_command(&["board", "image", "--firmware", "firmware.bin", "-o", "flash.bin", "--key"], &public);
        run(image.arg(&bundle).current_dir(self.output()))?;
        eprintln!("boards: running until Ctrl-C; try {} --device tcp:{SERIAL_ADDRESS} get pods", husk.display());
        let mut qemu = debian::program(&emulator.command[0], &emulator.package)?;
        qemu.args(&emulator.command[1..])
            .args(["-serial", &format!("tcp:{SERIAL_ADDRESS},server=on,wait=off,nodelay=on")]);
        run(qemu.current_dir(self.output()))
    }

    /// Returns the Debian package that provides the emulator.
    pub(super) fn emulator_package(&self) -> Option<&str> {
        self.emulator.as_ref().map(|emulator| emulator.package.as_str())
    }

    pub(super) fn is_emulated(&self) -> bool {
        self.emulator.is_some()
    }

    /// Installs the emulator and writes the description from which tests start the board. Does nothing for a real
    /// board.
    pub(super) fn prepare(&self) -> Result<()> {
        let Some(emulator) = &self.emulator else { return Ok(()) };
        debian::program(&emulator.command[0], &emulator.package)?;
        let path = tier::description(&self.name);
        fs::write(&path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("could not write {}", path.display()))
    }
}
