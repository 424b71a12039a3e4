//! The settings that affect compiled code. Code loads only into an engine with the same ones.

use std::num::NonZeroUsize;

use sha2::{Digest as _, Sha256};
use wasmtime::{ModuleVersionStrategy, WasmBacktraceDetails};

use crate::target::{ENGINE_VERSION, Target};

/// Default size of a guest's stack, in bytes.
pub const DEFAULT_STACK: usize = 512 * 1024;

/// Maximum number of frames that wasmtime captures in a backtrace.
pub const MAX_FRAMES: NonZeroUsize = NonZeroUsize::new(128).unwrap();

/// Version of the rewrites in `atomics`, `split`, `working_dir` and `preopens`. Increment it whenever their output
/// changes.
const REWRITES: u32 = 5;

/// The way in which a piece of compiled code is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preemption {
    /// The module has been rewritten to count its own fuel.
    HuskFuel,
    /// Cranelift has inserted wasmtime's fuel counter.
    WasmtimeFuel,
    /// The code checks an epoch counter.
    Epochs,
}

impl Preemption {
    /// Returns the kind of code that an engine runs.
    pub fn from_engine(engine: &wasmtime::Engine) -> Self {
        match (engine.get_consume_fuel(), engine.get_epoch_interruption()) {
            (true, _) => Self::WasmtimeFuel,
            (false, true) => Self::Epochs,
            (false, false) => Self::HuskFuel,
        }
    }

    /// Returns the name under which the kind appears in a job.
    pub fn name(self) -> &'static str {
        match self {
            Self::HuskFuel => "HuskFuel",
            Self::WasmtimeFuel => "WasmtimeFuel",
            Self::Epochs => "Epochs",
        }
    }

    fn configure(self, config: &mut wasmtime::Config) {
        config.consume_fuel(self == Self::WasmtimeFuel).epoch_interruption(self == Self::Epochs);

        // wasmtime writes this version into the code and rejects every other. Its default is only the major version,
        // although patch releases change the format too. Code without any metering has the same settings as that with
        // Husk's counter, and could never be stopped, so the suffix proves that it went through the rewrite.
        let suffix = if self == Self::HuskFuel { "+husk-fuel" } else { "" };
        let version = ModuleVersionStrategy::Custom(format!("{ENGINE_VERSION}{suffix}"));
        config.module_version(version).expect("the version is shorter than 256 bytes");
    }
}

/// Engine settings that affect the generated code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodeConfig {
    /// The way in which the code is interrupted.
    pub preemption: Preemption,
    /// Size of a guest's stack, in bytes.
    pub stack: usize,
    /// Address space for each linear memory in bytes, or `None` for wasmtime's default.
    pub memory_reservation: Option<u64>,
}

impl CodeConfig {
    /// Returns the settings for a module that cannot count its own fuel, or `None` if these do not require that.
    pub fn fallback(self) -> Option<Self> {
        (self.preemption == Preemption::HuskFuel).then_some(Self { preemption: Preemption::WasmtimeFuel, ..self })
    }

    /// Returns the settings of precompiled code that a node without a compiler runs if a module has no other.
    pub fn last_resort(self) -> Option<Self> {
        (self.preemption == Preemption::WasmtimeFuel).then_some(Self { preemption: Preemption::HuskFuel, ..self })
    }

    /// Returns the configuration of an engine that generates and runs such code.
    pub fn to_wasmtime(self) -> wasmtime::Config {
        let mut wasm = wasmtime::Config::new();
        self.preemption.configure(&mut wasm);
        wasm.max_wasm_stack(self.stack)
            // Host calls run on the same stack, above the guest's frames.
            .async_stack_size(self.stack + 512 * 1024)
            .generate_address_map(false)
            // The default depends on `WASMTIME_BACKTRACE_DETAILS`, and code loads only into an engine with the same one.
            .wasm_backtrace_details(WasmBacktraceDetails::Disable)
            .wasm_backtrace_max_frames(Some(MAX_FRAMES))
            .wasm_component_model(true)
            .wasm_custom_page_sizes(true)
            // Code loads only into an engine with the same setting, and only builds with WASI 0.3 can turn it on.
            .concurrency_support(false);
        if let Some(bytes) = self.memory_reservation {
            wasm.memory_reservation(bytes).memory_reservation_for_growth(bytes).memory_guard_size(64 * 1024);
        }
        wasm
    }

    /// Returns 32 hexadecimal digits that identify the code which this version generates for this machine.
    ///
    /// An agent without a compiler must compute the same key, so it omits the features of the CPU. wasmtime checks
    /// those when it loads the code.
    pub fn cache_key(self) -> String {
        self.key_for(Target::here(), 0)
    }

    pub(crate) fn key_for(self, target: Target, compiler_hash: u64) -> String {
        let Self { preemption, stack, memory_reservation } = self;
        let versions = format!("{ENGINE_VERSION},{REWRITES},{},{compiler_hash}", husk_meter::VERSION);
        let settings = format!("{target},{},{stack},{}", preemption.name(), memory_reservation.unwrap_or(u64::MAX));

        let digest = Sha256::digest(format!("{versions},{settings}"));
        digest[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_setting_changes_the_cache_key() {
        let base = CodeConfig { preemption: Preemption::HuskFuel, stack: DEFAULT_STACK, memory_reservation: None };
        let variants = [
            base,
            CodeConfig { preemption: Preemption::WasmtimeFuel, ..base },
            CodeConfig { preemption: Preemption::Epochs, ..base },
            CodeConfig { stack: 1 << 20, ..base },
            CodeConfig { memory_reservation: Some(0), ..base },
        ];

        let keys: BTreeSet<String> = variants.into_iter().map(CodeConfig::cache_key).collect();
        assert_eq!(keys.len(), variants.len());
    }
}
