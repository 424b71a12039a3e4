//! Compilation in a child process with resource limits. A crafted module can take hours or all memory to compile, and a
//! compiling thread cannot be stopped (TERM-04).
//!
//! This is the parent's side of the interface in [`husk_compiler::job`].

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use husk_compiler::CodeConfig;
use husk_compiler::job::{CACHE_KEY_FLAG, FAILED, INVALID, Job, MAX_CODE, NO_MEMORY, PROGRAM, UNSUPPORTED};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use crate::code::child::Child;
use crate::code::image::{ImageError, ModuleFile};

/// Configuration for compiling modules in child processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compiler {
    /// The worker program: `husk-compiler`, or another that passes its last argument to `run_compile_worker`.
    pub program: PathBuf,
    /// Arguments that precede the job argument.
    pub arguments: Vec<OsString>,
    /// Memory limit for compiling one module, in bytes.
    pub memory: u64,
    /// CPU time limit for compiling one module.
    pub time: Duration,
}

/// Maximum number of bytes read from a worker's stderr.
const MAX_STDERR: u64 = 16 << 10;
/// Time in which a compiler must print its cache key.
const CACHE_KEY_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the path of the program `husk-compiler` if it is installed beside this executable.
///
/// On a board it is a symlink into the system slot, and counts even while the slot is not mounted.
pub fn installed_compiler() -> Option<PathBuf> {
    let path = std::env::current_exe().ok()?.with_file_name(PROGRAM);
    path.symlink_metadata().is_ok().then_some(path)
}

/// Returns whether this node can compile modules, with a built-in or an installed compiler.
pub fn can_compile() -> bool {
    crate::code::HAS_COMPILER || installed_compiler().is_some()
}

/// Creates a file in memory, so that compilation does not depend on free disk space.
#[cfg(target_os = "linux")]
fn output_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("code", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn output_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// The file to which a worker has written its code.
pub(crate) struct Output(File);

impl Output {
    /// Reads the code of `module`. This blocks.
    pub(crate) fn read(mut self, module: &ModuleFile) -> Result<Vec<u8>, ImageError> {
        let mut code = Vec::new();
        let read = self.0.rewind().and_then(|()| self.0.read_to_end(&mut code));
        read.map(|_| code).map_err(|error| ImageError::compiler(module, &error))
    }
}

impl Compiler {
    /// Compiles a module and returns a file that contains the code. Dropping the future kills the worker.
    ///
    /// `observe` gets the worker's process ID, and `None` just before that ID becomes invalid.
    pub(crate) async fn compile(
        &self,
        config: &CodeConfig,
        module: &ModuleFile,
        bytes: Vec<u8>,
        observe: &(dyn Fn(Option<u32>) + Sync),
    ) -> Result<Output, ImageError> {
        let compiler_error = |error: io::Error| ImageError::compiler(module, &error);
        let code = output_file().map_err(compiler_error)?;
        let job = self.job(*config);
        let mut command = std::process::Command::new(&self.program);
        command.args(&self.arguments).arg(job.to_arg()).env_clear().current_dir("/");
        let mut process =
            Child::spawn(command, Some(&code)).map_err(|error| compiler_error(self.start_error(error)))?;
        observe(process.id());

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
        observe(None);

        let status = process.wait().await.map_err(compiler_error)?;
        if status.success() { Ok(Output(code)) } else { Err(self.exit_error(status, message, job, module)) }
    }

    /// Returns the key under which an agent of this compiler's version caches code.
    pub(crate) async fn cache_key(&self, config: CodeConfig) -> io::Result<String> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(CACHE_KEY_FLAG).arg(self.job(config).to_arg());
        command.env_clear().current_dir("/").stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(CACHE_KEY_TIMEOUT, command.output()).await?;
        let output = output.map_err(|error| self.start_error(error))?;

        // The key becomes part of a file name.
        let key = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let is_valid = (1..=64).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_hexdigit());
        match output.status.success() && is_valid {
            true => Ok(key),
            false => Err(io::Error::other(format!("the compiler printed no cache key ({})", output.status))),
        }
    }

    fn job(&self, code: CodeConfig) -> Job {
        Job { memory: self.memory, seconds: self.time.as_secs().max(1), code }
    }

    fn start_error(&self, error: io::Error) -> io::Error {
        let message = format!("cannot start {}: {error}", self.program.display());
        husk_util::with_message(error, message)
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

/// Converts an error of the compiler in this process.
#[cfg(feature = "compile")]
pub(crate) fn compile_error(module: &ModuleFile, error: &wasmtime::Error) -> ImageError {
    let path = module.path.clone();
    let detail = error.root_cause().to_string();
    match error.is::<husk_compiler::features::UnsupportedFeature>() {
        true => ImageError::Unsupported { path, detail },
        false => ImageError::Invalid { path, detail },
    }
}
