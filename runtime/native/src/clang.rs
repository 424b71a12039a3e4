//! Compiles and links the C code.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::{fs, thread};

use object::read::elf::ElfFile32;
use object::{LittleEndian, Object as _, ObjectSection as _, ObjectSymbol as _};

use crate::glue::{Built, Glue};
use crate::{Cpu, Error};

const SOURCES: [(&str, &str); 5] = [
    ("runtime.h", include_str!("../c/runtime.h")),
    ("float.h", include_str!("../c/float.h")),
    ("soft_float.h", include_str!("../c/soft_float.h")),
    ("runtime.c", include_str!("../c/runtime.c")),
    ("arithmetic.c", include_str!("../c/arithmetic.c")),
];

/// The code must mean what the interpreter does, needs no library, and runs at any address.
const FLAGS: &str = "-c -std=gnu11 -O2 -w -ffreestanding -fno-builtin -nostdinc -fPIC -fvisibility=hidden -fwrapv \
                     -fno-strict-aliasing -ffp-contract=off -fno-math-errno -fno-stack-protector -fomit-frame-pointer \
                     -fno-unwind-tables -fno-asynchronous-unwind-tables -fno-unroll-loops -fno-vectorize -fno-slp-vectorize \
                     -ffunction-sections -fstack-usage";

/// Maximum length of a program's messages in an error.
const MAX_OUTPUT: usize = 600;

impl Cpu {
    fn flags(self) -> &'static str {
        match self {
            Self::Armv7 => "--target=armv7a-none-eabihf -mthumb -mfpu=vfpv3-d16 -mfloat-abi=hard -munaligned-access",
            Self::CortexM => {
                "--target=thumbv7em-none-eabihf -mcpu=cortex-m4 -mfpu=fpv4-sp-d16 -mfloat-abi=hard -munaligned-access"
            }
            Self::Riscv32 => "--target=riscv32-unknown-elf -march=rv32imac -mabi=ilp32 -mno-relax",
        }
    }

    /// Returns the bytes of the native stack after which calls unwind it, and the most that one function may take.
    fn stack(self) -> (u32, u32) {
        match self {
            Self::Armv7 => (16 << 10, 2 << 10),
            Self::CortexM | Self::Riscv32 => (384, 208),
        }
    }
}

pub(crate) fn build(cpu: Cpu, glue: &Glue<'_>, units: &[String]) -> Result<Built, Error> {
    let directory = tempfile::tempdir()?;
    let dir = directory.path();
    let (budget, max_frame) = cpu.stack();

    let constants = glue.constants.iter().chain([(&"NATIVE_STACK", &budget)]);
    fs::write(
        dir.join("layout.h"),
        constants.map(|(name, value)| format!("#define {name} {value}u\n")).collect::<String>(),
    )?;
    SOURCES.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))?;
    let mut names = Vec::from(["runtime", "arithmetic"].map(String::from));
    for (index, unit) in units.iter().enumerate() {
        fs::write(dir.join(format!("{index}.c")), unit)?;
        names.push(index.to_string());
    }
    compile(dir, cpu, &names)?;

    let mut built = link(dir, &names, glue.end())?;
    if link(dir, &names, glue.end() + 0x1234_5678 / 8 * 8)?.code != built.code {
        return Err(Error::Unexpected("clang has written code that depends on its address"));
    }

    for name in &names[2..] {
        for line in fs::read_to_string(dir.join(format!("{name}.su")))?.lines() {
            // A line is `FILE:LINE:FUNCTION`, the bytes and `static`, separated by tabs.
            let mut fields = line.split('\t');
            let function = fields.next().and_then(|place| start_of(place.rsplit(':').next()?));
            let fits = fields.next().and_then(|bytes| bytes.parse().ok()).is_some_and(|bytes: u32| bytes <= max_frame);
            built.oversized.extend(function.filter(|_| !fits));
        }
    }
    Ok(built)
}

fn start_of(symbol: &str) -> Option<u32> {
    symbol.strip_prefix('f')?.strip_suffix('_')?.parse().ok()
}

fn compile(dir: &Path, cpu: Cpu, names: &[String]) -> Result<(), Error> {
    let queue = Mutex::new(names.iter());
    let work = || {
        let next = || queue.lock().ok()?.next();
        std::iter::from_fn(next).try_for_each(|name| {
            let flags = FLAGS.split_whitespace().chain(cpu.flags().split(' '));
            run(dir, "clang", flags.chain([&*format!("{name}.c")]))
        })
    };

    let count = thread::available_parallelism().map_or(1, usize::from).min(names.len());
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..count).map(|_| scope.spawn(work)));
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Links the objects at an address. The code has no variables, because it runs from flash.
fn link(dir: &Path, names: &[String], address: u32) -> Result<Built, Error> {
    // Only the tables refer to a function. Its section is `.text.unlikely.NAME` if clang infers that it is cold.
    let script = format!(
        "ENTRY(enter) SECTIONS {{ .text {address} : {{ *(.text.enter) KEEP(*(.text*.f[0-9]*_)) *(.text* .rodata* .srodata* .sdata*) }} \
         /DISCARD/ : {{ *(.ARM.exidx* .ARM.extab* .eh_frame .data* .bss* .sbss*) }} }}"
    );
    fs::write(dir.join("link.ld"), script)?;
    let objects = Vec::from_iter(names.iter().map(|name| format!("{name}.o")));
    let options = ["-T", "link.ld", "--gc-sections", "--no-relax", "--nmagic", "-o", "native.elf"];
    run(dir, "ld.lld", options.into_iter().chain(objects.iter().map(String::as_str)))?;

    const UNREADABLE: Error = Error::Unexpected("the linker's output has an unknown layout");
    let file = fs::read(dir.join("native.elf"))?;
    let elf = ElfFile32::<LittleEndian>::parse(&*file).map_err(|_| UNREADABLE)?;
    let text = elf.section_by_name(".text").ok_or(UNREADABLE)?;
    let is_loaded = |name: &str| name.starts_with(".got") || name.starts_with(".rel");
    let enter = elf.elf_header().e_entry.get(LittleEndian);
    if enter & !1 != address || elf.sections().any(|section| section.name().is_ok_and(is_loaded) && section.size() > 0)
    {
        return Err(UNREADABLE);
    }

    let functions = || elf.symbols().filter_map(|symbol| Some((start_of(symbol.name().ok()?)?, symbol)));
    Ok(Built {
        code: text.data().map_err(|_| UNREADABLE)?.to_vec(),
        enter,
        addresses: functions().map(|(start, symbol)| (start, symbol.address() as u32)).collect(),
        sizes: functions().map(|(start, symbol)| (start, symbol.size() as usize)).collect(),
        oversized: BTreeSet::new(),
    })
}

fn run<'a>(dir: &Path, program: &'static str, arguments: impl Iterator<Item = &'a str>) -> Result<(), Error> {
    let failed = |output: &str| Error::Failed { program, output: output.trim().chars().take(MAX_OUTPUT).collect() };
    match Command::new(program).args(arguments).current_dir(dir).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(failed(&String::from_utf8_lossy(&output.stderr))),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Missing(program)),
        Err(error) => Err(failed(&error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Newer versions of clang infer the attribute for a function that always traps.
    #[test]
    fn cold_functions_are_linked() {
        let is_installed = |program| Command::new(program).arg("--version").output().is_ok();
        if !husk_prerequisites::CLANG.check(is_installed("clang") && is_installed("ld.lld")) {
            return;
        }

        let directory = tempfile::tempdir().expect("a directory");
        let dir = directory.path();
        let unit = "int enter(){return 0;} int f8_(){return 1;} __attribute__((cold)) int f16_(){return 2;}";
        fs::write(dir.join("0.c"), unit).expect("written");

        let names = ["0".to_owned()];
        for cpu in [Cpu::Armv7, Cpu::CortexM, Cpu::Riscv32] {
            compile(dir, cpu, &names).expect("compiled");
            let built = link(dir, &names, 64).expect("linked");
            assert_eq!(Vec::from_iter(built.addresses.into_keys()), [8, 16], "{cpu:?}");
        }
    }
}
