//! The interface between an agent and a compiler process.
//!
//! The last argument is a [`Job`]. The process reads the module from stdin, writes the code to stdout and errors to
//! stderr, and exits with 0 or one of the codes below.
//!
//! Before an update, the running system starts the compiler of the new one. A later `husk-compiler` must therefore
//! accept every job that an earlier agent writes, and keep the meaning of the exit codes and of [`CACHE_KEY_FLAG`].

use crate::settings::{CodeConfig, Preemption};

/// File name of the separate compiler.
pub const PROGRAM: &str = "husk-compiler";
/// Argument before the job that makes [`PROGRAM`] print its [`CodeConfig::cache_key`] instead of compiling.
pub const CACHE_KEY_FLAG: &str = "--cache-key";

/// Exit code: the module is invalid.
pub const INVALID: u8 = 1;
/// Exit code: out of memory.
pub const NO_MEMORY: u8 = 2;
/// Exit code: any other failure, which may be temporary.
pub const FAILED: u8 = 3;
/// Exit code: the module uses a feature that the engine lacks.
pub const UNSUPPORTED: u8 = 4;

/// Maximum size of one module's compiled code, in bytes.
pub const MAX_CODE: u64 = 1 << 30;
/// Niceness of a compiler process. It equals that of guests, which the compiler would otherwise starve.
pub const NICE: i32 = 5;

/// The limits and settings for compiling one module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Job {
    /// Memory limit, in bytes.
    pub memory: u64,
    /// CPU time limit.
    pub seconds: u64,
    /// Settings of the generated code.
    pub code: CodeConfig,
}

impl Job {
    /// Encodes the job as a command line argument.
    pub fn to_arg(self) -> String {
        let Self { memory, seconds, code: CodeConfig { preemption, stack, memory_reservation } } = self;
        let reservation = memory_reservation.map_or_else(|| "-".to_owned(), |bytes| bytes.to_string());
        format!("{memory},{seconds},{},{stack},{reservation}", preemption.name())
    }

    /// Decodes the result of [`to_arg`](Self::to_arg).
    pub fn from_arg(arg: &str) -> Option<Self> {
        let parts: Vec<&str> = arg.split(',').collect();
        let &[memory, seconds, preemption, stack, reservation] = parts.as_slice() else { return None };

        let memory_reservation = if reservation == "-" { None } else { Some(reservation.parse().ok()?) };
        let kinds = [Preemption::HuskFuel, Preemption::WasmtimeFuel, Preemption::Epochs];
        let preemption = kinds.into_iter().find(|known| known.name() == preemption)?;
        let code = CodeConfig { preemption, stack: stack.parse().ok()?, memory_reservation };
        Some(Self { memory: memory.parse().ok()?, seconds: seconds.parse().ok()?, code })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_arguments_keep_their_meaning() {
        for (preemption, memory_reservation, arg) in [
            (Preemption::HuskFuel, None, "1024,300,HuskFuel,524288,-"),
            (Preemption::WasmtimeFuel, None, "1024,300,WasmtimeFuel,524288,-"),
            (Preemption::Epochs, Some(4096), "1024,300,Epochs,524288,4096"),
        ] {
            let code = CodeConfig { preemption, stack: 1 << 19, memory_reservation };
            let job = Job { memory: 1024, seconds: 300, code };
            assert_eq!(job.to_arg(), arg);
            assert_eq!(Job::from_arg(arg), Some(job));
        }
    }

    #[test]
    fn malformed_arguments_are_rejected() {
        for arg in ["", "1,2,Epochs,5", "1,2,Epochs,5,6,7", "1,2,Air,5,6", "a,2,Epochs,5,6", "1,2,Epochs,5,x"] {
            assert_eq!(Job::from_arg(arg), None, "{arg}");
        }
    }
}
