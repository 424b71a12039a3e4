//! Runs this binary as a compiler.
//!
//! The agent starts one compiler process per module, so that a module crafted to be expensive to compile can be
//! limited. Users run `husk compile` to cross-compile.

use clap::ValueEnum;
#[cfg(target_os = "linux")]
use husk_agent::Configuration;
#[cfg(target_os = "linux")]
use husk_engine::Compiler;
use husk_engine::Metering;

/// First argument with which the agent starts the compiler process.
#[cfg(feature = "compile")]
pub(crate) const WORKER_SUBCOMMAND: &str = "compile-worker";

/// Returns the compiler process for a configuration. Returns `None` if this binary cannot re-execute itself, in which
/// case modules are compiled in process.
#[cfg(all(target_os = "linux", feature = "compile"))]
pub(crate) fn compiler(configuration: &Configuration) -> Option<Compiler> {
    /// Path of the running binary. It stays valid even if the file has been replaced.
    const SELF_EXE: &str = "/proc/self/exe";
    std::path::Path::new(SELF_EXE)
        .exists()
        .then(|| configuration.compiler(SELF_EXE.into(), vec![WORKER_SUBCOMMAND.into()]))
}

/// Returns the program `husk-compiler`, if it is installed beside this binary.
#[cfg(all(target_os = "linux", not(feature = "compile")))]
pub(crate) fn compiler(configuration: &Configuration) -> Option<Compiler> {
    husk_engine::installed_compiler().map(|program| configuration.compiler(program, Vec::new()))
}

/// How guests are preempted.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Meter {
    /// Count executed instructions
    Fuel,
    /// Check a timer periodically
    Epochs,
}

/// The code that counts fuel.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Counter {
    /// The module is rewritten to count its own fuel, which is faster
    Husk,
    /// wasmtime's compiler inserts the counter
    Wasmtime,
}

impl Meter {
    /// Fails if a fuel counter is selected although no fuel is counted.
    pub(crate) fn check_counter(self, counter: Option<Counter>) -> anyhow::Result<()> {
        let is_unused = counter.is_some() && matches!(self, Self::Epochs);
        anyhow::ensure!(!is_unused, "--fuel-counter cannot be used with `--metering epochs`; remove one of them");
        Ok(())
    }
}

impl From<Meter> for Metering {
    fn from(meter: Meter) -> Self {
        match meter {
            Meter::Fuel => Self::Fuel,
            Meter::Epochs => Self::Epochs,
        }
    }
}

#[cfg(feature = "cross")]
pub(crate) use self::cross::Compile;

#[cfg(feature = "cross")]
mod cross {
    use std::path::PathBuf;
    use std::process::ExitCode;

    use anyhow::{Context, Result, anyhow, bail};
    use clap::Args;
    use husk_engine::{CrossCompiler, ENGINE_VERSION, Target};
    use husk_util::{Durability, FileMode, Replacement, parent_dir};

    use super::{Counter, Meter};
    use crate::out::out;

    /// Arguments of `husk compile`.
    #[derive(Args)]
    pub(crate) struct Compile {
        /// The module or component, a .wasm file
        #[arg(value_name = "MODULE")]
        module: PathBuf,
        /// Target: x86_64, aarch64, riscv64, pulley32 (armv7 and other 32-bit machines) or pulley64
        #[arg(short, long, value_name = "TARGET")]
        target: Target,
        /// Output file (default: MODULE with .wasm replaced by .TARGET.cwasm)
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// How the guest is preempted on the target (must match husk.metering in its configuration)
        #[arg(long, value_enum, value_name = "METERING", default_value = "fuel")]
        metering: Meter,
        /// The code that counts fuel (default: wasmtime)
        #[arg(long, value_enum, value_name = "COUNTER")]
        fuel_counter: Option<Counter>,
    }

    impl Compile {
        /// Compiles the module and writes the output file.
        pub(crate) fn run(self) -> Result<ExitCode> {
            let Self { module, target, .. } = &self;
            self.metering.check_counter(self.fuel_counter)?;
            let bytes = husk_engine::Image::read_module(module)?;
            let failed = |detail| anyhow!("{}: {detail}", module.display());
            let husk_fuel = match self.fuel_counter {
                Some(Counter::Husk) => {
                    CrossCompiler::default().compile_with_husk_fuel(*target, &bytes).map_err(failed)?
                }
                _ => None,
            };
            let code = husk_fuel
                .map_or_else(|| CrossCompiler::default().compile(*target, self.metering.into(), &bytes), Ok)
                .map_err(failed)?;
            let output = self.output.clone().unwrap_or_else(|| module.with_extension(format!("{target}.cwasm")));
            if output == *module {
                bail!("{}: the output would overwrite the module; choose another --output", output.display());
            }
            let replacement = Replacement::new(&output, FileMode::Exact(0o644), Durability::Volatile);
            let staged = replacement.stage(&mut |mut file| std::io::Write::write_all(&mut file, &code));
            let staged = staged.with_context(|| parent_dir(&output).display().to_string())?;
            staged.commit().with_context(|| output.display().to_string())?;
            let kib = code.len().div_ceil(1024);
            out(format_args!("{}: {kib} KiB of code for {target}, engine {ENGINE_VERSION}", output.display()));
            Ok(ExitCode::SUCCESS)
        }
    }
}
