//! Compares the instruction counts of Husk on a 32-bit CPU with those of plain C and of wasm2c on the bare machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::clang::Clang;
use crate::run::{output, root, run};
use crate::{debian, setup};

/// The version whose runtime interface `wasm2c.c` implements. It is that of Debian 12.
const WASM2C_VERSION: &str = "1.0.32";
/// The headers that the output of wasm2c includes, and that a bare machine lacks.
const LIBC_HEADERS: [&str; 6] = ["alloca.h", "assert.h", "math.h", "setjmp.h", "stdlib.h", "string.h"];

/// The programs in one form.
#[derive(Deserialize)]
pub(super) struct Counts {
    /// Size of the code in bytes.
    pub(super) bytes: u64,
    /// The checksum and the instruction count of each program.
    pub(super) results: Vec<(u32, u64)>,
}

/// A CPU, with the machine that QEMU has for it.
struct Cpu {
    /// The start of the Rust targets that have it.
    target: &'static str,
    /// The prefix of its compiler's programs, and the end of their package's name.
    toolchain: &'static str,
    flags: &'static str,
    /// The addresses of code and data, for `machine.ld`.
    addresses: &'static str,
    emulator: &'static str,
}

const CPUS: [Cpu; 3] = [
    Cpu {
        target: "thumbv7em",
        toolchain: "arm-none-eabi",
        flags: "-mcpu=cortex-m4 -mfloat-abi=softfp -mfpu=fpv4-sp-d16",
        addresses: "CODE=0x08000000,--defsym=DATA=0x20000000",
        emulator: "qemu-system-arm -M netduinoplus2",
    },
    Cpu {
        target: "riscv32",
        toolchain: "riscv64-unknown-elf",
        flags: "-march=rv32imac -mabi=ilp32",
        addresses: "CODE=0x80000000,--defsym=DATA=0",
        emulator: "qemu-system-riscv32 -M virt -bios none",
    },
    Cpu {
        target: "armv7",
        toolchain: "arm-none-eabi",
        flags: "-march=armv7-a+fp -mthumb -mfloat-abi=hard",
        addresses: "CODE=0x40200000,--defsym=DATA=0",
        emulator: "qemu-system-arm -M virt -cpu cortex-a15 -nic none",
    },
];

/// Measures the peers in `dir`, and prints them beside Husk's interpreter and its translated code.
pub(super) fn compare(target: &str, dir: &Path, interpreted: Counts, translated: Counts) -> Result<()> {
    let Some(cpu) = CPUS.iter().find(|cpu| target.starts_with(cpu.target)) else {
        eprintln!("boards: there is no bare machine for {target}, so plain C and wasm2c are left out");
        return print_table(&["Interpreter", "`--native`"], &[interpreted, translated]);
    };

    let native = cpu.measure(dir, "native", &[])?;
    let headers = run_wasm2c(dir)?;
    let wasm2c = cpu.measure(dir, "wasm2c", &["-w".as_ref(), "-I".as_ref(), &headers])?;
    print_table(&["Plain C", "wasm2c", "Interpreter", "`--native`"], &[native, wasm2c, interpreted, translated])
}

impl Cpu {
    fn measure(&self, dir: &Path, name: &str, flags: &[&Path]) -> Result<Counts> {
        let gcc = || -> Result<Command> {
            let mut gcc = debian::program(&format!("{}-gcc", self.toolchain), &format!("gcc-{}", self.toolchain))?;
            gcc.args(self.flags.split(' ')).args(["-O2", "-ffreestanding", "-ffp-contract=off", "-ffunction-sections"]);
            gcc.args(["-Wall", "-Werror"]).current_dir(dir);
            Ok(gcc)
        };
        run(gcc()?.args(flags).arg("-c").arg(sources().join(format!("bare/{name}.c"))).args(["-o", "programs.o"]))?;

        let mut link = gcc()?;
        link.arg(sources().join("bare/machine.c")).args(["programs.o", "-nostdlib", "-lgcc", "-o", "machine.elf"]);
        link.arg(format!("-Wl,--gc-sections,--defsym={}", self.addresses));
        run(link.arg("-T").arg(sources().join("bare/machine.ld")))?;

        let (program, machine) = self.emulator.split_once(' ').context("no machine")?;
        let mut emulator = Command::new("timeout");
        emulator.args(["60", program]).args(machine.split(' ')).args(["-display", "none", "-icount", "shift=0"]);
        emulator.args(["-chardev", "stdio,id=out", "-semihosting-config", "enable=on,chardev=out"]);
        let log = output(emulator.args(["-kernel", "machine.elf"]).current_dir(dir))?;

        let sizes = output(Command::new(format!("{}-size", self.toolchain)).arg(dir.join("programs.o")))?;
        let text = sizes.lines().last().and_then(|line| line.split_whitespace().next()?.parse().ok());
        Ok(Counts { bytes: text.with_context(|| format!("unexpected sizes: {sizes}"))?, results: parse(&log, 1) })
    }
}

/// Translates the programs, and returns the directory of the result and of the headers that it needs.
fn run_wasm2c(dir: &Path) -> Result<PathBuf> {
    let mut wasm2c = debian::program("wasm2c", "wabt")?;
    let version = output(Command::new(wasm2c.get_program()).arg("--version"))?;
    if version != WASM2C_VERSION {
        bail!(
            "wasm2c has version {version}; put version {WASM2C_VERSION} on the PATH, and its wasm-rt.h in /usr/include"
        );
    }

    let headers = dir.join("wasm2c");
    fs::create_dir_all(&headers)?;
    LIBC_HEADERS.iter().try_for_each(|name| fs::write(headers.join(name), ""))?;
    fs::copy("/usr/include/wasm-rt.h", headers.join("wasm-rt.h")).context("could not copy wasm-rt.h")?;

    setup::clang()?;
    let mut clang = Clang::require()?.command();
    clang.args(["-Os", "-mcpu=mvp", "-nostdlib", "-Wl,--no-entry,-zstack-size=512", "-o", "guest.wasm"]);
    run(clang.arg(sources().join("bare/native.c")).current_dir(&headers))?;
    run(wasm2c.args(["--module-name=guest", "guest.wasm", "-o", "guest.c"]).current_dir(&headers))?;
    Ok(headers)
}

/// Returns the results in a log whose costs are in units of `unit` instructions. Other lines are ignored.
pub(super) fn parse(log: &str, unit: u64) -> Vec<(u32, u64)> {
    let result = |line: &str| {
        let (checksum, cost) = line.trim().split_once(' ')?;
        Some((checksum.parse().ok()?, cost.parse::<u64>().ok()? * unit))
    };
    log.lines().filter_map(result).collect()
}

/// Prints the first column in millions of instructions, and the others relative to it.
fn print_table(titles: &[&str], columns: &[Counts]) -> Result<()> {
    let list = fs::read_to_string(sources().join("list.h"))?;
    let names = Vec::from_iter(list.split(" do(").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)));
    let checksums = |counts: &Counts| Vec::from_iter(counts.results.iter().map(|(checksum, _)| *checksum));
    for (title, counts) in titles.iter().zip(columns) {
        let is_right = counts.results.len() == names.len() && checksums(counts) == checksums(&columns[0]);
        ensure!(is_right, "{title} has other results than {}: {:?}", titles[0], counts.results);
    }

    let print_row = |name: &str, cell: &dyn Fn(&Counts) -> f64| {
        let base = cell(&columns[0]);
        let ratios: String = columns[1..].iter().map(|counts| format!(" {:.1} |", cell(counts) / base)).collect();
        println!("| {name} | {:.2} M |{ratios}", base / 1e6);
    };
    println!("\n| Program | {} |\n|{}", titles.join(" | "), "---|".repeat(columns.len() + 1));
    for (row, name) in names.iter().enumerate() {
        print_row(name, &|counts| counts.results[row].1 as f64);
    }

    let logarithms = |counts: &Counts| counts.results.iter().map(|(_, count)| (*count as f64).ln()).sum::<f64>();
    print_row("Geometric mean", &|counts| (logarithms(counts) / names.len() as f64).exp());
    println!("| Bytes |{}", columns.iter().map(|counts| format!(" {} |", counts.bytes)).collect::<String>());
    Ok(())
}

fn sources() -> PathBuf {
    root().join("tests/guests/mcu-compute")
}
