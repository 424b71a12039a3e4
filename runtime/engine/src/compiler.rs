//! Compilation in a child process with resource limits. A crafted module can take hours or all memory to compile, and a
//! compiling thread cannot be stopped (TERM-04).
//!
//! This is the parent's side; [`precompile`](crate::precompile) is the child's. The child reads the module from stdin,
//! and writes the code to stdout and errors to stderr.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use crate::image::{ImageError, ModuleFile};
use crate::metering::Preemption;

/// Configuration for compiling modules in child processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compiler {
    /// The worker program. It must pass its last argument to `run_compile_worker`.
    pub program: PathBuf,
    /// Arguments that precede the job argument.
    pub arguments: Vec<OsString>,
    /// Memory limit for compiling one module, in bytes.
    pub memory: u64,
    /// CPU time limit for compiling one module.
    pub time: Duration,
}

/// Parameters passed to a worker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    /// Memory limit, in bytes.
    pub(crate) memory: u64,
    /// CPU time limit.
    pub(crate) seconds: u64,
    pub(crate) code: CodeConfig,
}

/// Worker exit code: the module is invalid.
pub(crate) const INVALID: u8 = 1;
/// Worker exit code: out of memory.
pub(crate) const NO_MEMORY: u8 = 2;
/// Worker exit code: any other failure, which may be temporary.
pub(crate) const FAILED: u8 = 3;
/// Worker exit code: the module uses a feature that the engine lacks.
pub(crate) const UNSUPPORTED: u8 = 4;

/// Maximum size of one module's compiled code, in bytes.
pub(crate) const MAX_CODE: u64 = 1 << 30;
/// Maximum number of bytes read from a worker's stderr.
const MAX_STDERR: u64 = 16 << 10;

impl Job {
    fn to_arg(self) -> String {
        let Self { memory, seconds, code: CodeConfig { preemption, stack, memory_reservation } } = self;
        let reservation = memory_reservation.map_or_else(|| "-".to_owned(), |bytes| bytes.to_string());
        format!("{memory},{seconds},{preemption:?},{stack},{reservation}")
    }

    #[cfg(any(feature = "compile", test))]
    pub(crate) fn from_arg(arg: &str) -> Option<Self> {
        let parts: Vec<&str> = arg.split(',').collect();
        let &[memory, seconds, preemption, stack, reservation] = parts.as_slice() else { return None };
        let memory_reservation = if reservation == "-" { None } else { Some(reservation.parse().ok()?) };
        let kinds = [Preemption::HuskFuel, Preemption::WasmtimeFuel, Preemption::Epochs];
        let preemption = kinds.into_iter().find(|known| format!("{known:?}") == preemption)?;
        let code = CodeConfig { preemption, stack: stack.parse().ok()?, memory_reservation };
        Some(Self { memory: memory.parse().ok()?, seconds: seconds.parse().ok()?, code })
    }
}

impl Compiler {
    /// Compiles a module and returns a file that contains the code. Dropping the future kills the worker.
    pub(crate) async fn compile(
        &self,
        config: &CodeConfig,
        module: &ModuleFile,
        bytes: Vec<u8>,
    ) -> Result<File, ImageError> {
        let compiler_error = |error: io::Error| ImageError::compiler(module, &error);
        // Use a memfd so that compilation does not depend on free disk space.
        let code =
            memfd_create("code", MemfdFlags::CLOEXEC).map(File::from).map_err(|error| compiler_error(error.into()))?;
        let job = Job { memory: self.memory, seconds: self.time.as_secs().max(1), code: *config };
        let mut process = Command::new(&self.program)
            .args(&self.arguments)
            .arg(job.to_arg())
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(code.try_clone().map_err(compiler_error)?)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(compiler_error)?;
        let (stdin, stderr) = (process.stdin.take(), process.stderr.take());
        let write_module = async move {
            // Ignore write errors: a worker that exits early reports the cause itself.
            if let Some(mut stdin) = stdin {
                let _ = stdin.write_all(&bytes).await;
            }
        };
        let read_stderr = async move {
            let mut message = Vec::new();
            if let Some(stderr) = stderr {
                let _ = stderr.take(MAX_STDERR).read_to_end(&mut message).await;
            }
            String::from_utf8_lossy(&message).trim().to_owned()
        };
        let ((), message) = tokio::join!(write_module, read_stderr);
        let status = process.wait().await.map_err(compiler_error)?;
        if status.success() { Ok(code) } else { Err(self.exit_error(status, message, job, module)) }
    }

    fn exit_error(&self, status: ExitStatus, message: String, job: Job, module: &ModuleFile) -> ImageError {
        let path = module.path.clone();
        let signal = status.signal().and_then(Signal::from_named_raw);
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        // On allocation failure, Rust's standard library prints the first message and aborts. The second is wasmtime's.
        let has_no_memory = ["memory allocation of", "out-of-memory"].iter().any(|pattern| message.contains(pattern));
        let exceeded_limit = match (code, signal) {
            (Some(INVALID), _) => return ImageError::Invalid { path, detail: message },
            (Some(UNSUPPORTED), _) => return ImageError::Unsupported { path, detail: message },
            (Some(FAILED), _) => return ImageError::Compiler { path, detail: message },
            (Some(NO_MEMORY), _) => format!("{} bytes of memory", job.memory),
            _ if has_no_memory => format!("{} bytes of memory", job.memory),
            (_, Some(Signal::XCPU)) => format!("{} s of CPU time", job.seconds),
            (_, Some(Signal::XFSZ)) => format!("{MAX_CODE} bytes of code"),
            (_, Some(Signal::KILL)) => {
                let detail = "the compiler was killed, most likely because the system is low on memory".into();
                return ImageError::Compiler { path, detail };
            }
            _ => return ImageError::Compiler { path, detail: format!("the compiler ended with {status}: {message}") },
        };
        ImageError::TooCostly { path, most: exceeded_limit }
    }
}

/// Engine settings that affect the generated code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CodeConfig {
    pub(crate) preemption: Preemption,
    /// Size of a guest's stack, in bytes.
    pub(crate) stack: usize,
    pub(crate) memory_reservation: Option<u64>,
}

impl CodeConfig {
    /// Returns the settings for a module that cannot count its own fuel, or `None` if these do not require that.
    pub(crate) fn fallback(self) -> Option<Self> {
        self.preemption.fallback().map(|preemption| Self { preemption, ..self })
    }

    /// Returns the settings of precompiled code that the node runs only if a module has no other.
    pub(crate) fn last_resort(self) -> Option<Self> {
        self.preemption.last_resort().map(|preemption| Self { preemption, ..self })
    }

    /// Returns the configuration of an engine that generates and runs such code.
    pub(crate) fn to_wasmtime(self) -> wasmtime::Config {
        let mut wasm = wasmtime::Config::new();
        self.preemption.configure(&mut wasm);
        wasm.max_wasm_stack(self.stack)
            // Host calls run on the same stack, above the guest's frames.
            .async_stack_size(self.stack + 512 * 1024)
            .generate_address_map(false)
            .wasm_component_model(true)
            // Code loads only into an engine with the same setting, and the code in released bundles has it off.
            .concurrency_support(false);
        if let Some(bytes) = self.memory_reservation {
            wasm.memory_reservation(bytes).memory_reservation_for_growth(bytes).memory_guard_size(64 * 1024);
        }
        wasm
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_round_trips_through_argument() {
        for (preemption, memory_reservation) in
            [(Preemption::HuskFuel, None), (Preemption::WasmtimeFuel, None), (Preemption::Epochs, Some(1 << 20))]
        {
            let code = CodeConfig { preemption, stack: 1 << 19, memory_reservation };
            let job = Job { memory: 1 << 30, seconds: 300, code };
            assert_eq!(Job::from_arg(&job.to_arg()), Some(job));
        }
        for arg in ["", "1,2,Epochs,5", "1,2,Epochs,5,6,7", "1,2,Air,5,6", "a,2,Epochs,5,6", "1,2,Epochs,5,x"] {
            assert_eq!(Job::from_arg(arg), None, "{arg}");
        }
    }
}
