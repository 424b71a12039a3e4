//! The compiler process: compiles one module within the limits of a [`Job`].

use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit};

use crate::compile::compile_for_this_node;
use crate::features::UnsupportedFeature;
use crate::job::{FAILED, INVALID, Job, MAX_CODE, NICE, NO_MEMORY, UNSUPPORTED};

/// Entry point of a compiler process. Compiles the module on stdin with the settings and limits encoded in the argument.
#[must_use = "this is the exit code of the process"]
pub fn run_compile_worker(job_arg: &str) -> ExitCode {
    let (code, message) = match Job::from_arg(job_arg) {
        None => (
            FAILED,
            "this is an internal command that the agent runs to compile a module; use `husk run` or `husk check`"
                .to_owned(),
        ),
        Some(job) => match compile(&job) {
            Ok(()) => return ExitCode::SUCCESS,
            Err((code, message)) => (code, message),
        },
    };
    let _ = io::stderr().write_all(message.as_bytes());
    ExitCode::from(code)
}

fn compile(job: &Job) -> Result<(), (u8, String)> {
    let failed = |error: io::Error| (FAILED, error.to_string());
    limit_this_process(job).map_err(failed)?;
    #[cfg(target_os = "linux")]
    husk_confine::confine_compiler();

    let mut module = Vec::new();
    io::stdin().lock().read_to_end(&mut module).map_err(|error| match error.kind() {
        io::ErrorKind::OutOfMemory => (NO_MEMORY, error.to_string()),
        _ => failed(error),
    })?;
    // The spare capacity would count towards the memory limit.
    module.shrink_to_fit();

    let code = compile_for_this_node(job.code, &module).map_err(|error| {
        let exit_code = match error {
            _ if error.is::<wasmtime::OutOfMemory>() => NO_MEMORY,
            _ if error.is::<UnsupportedFeature>() => UNSUPPORTED,
            _ => INVALID,
        };
        (exit_code, error.root_cause().to_string())
    })?;

    let mut out = io::stdout().lock();
    out.write_all(&code).and_then(|()| out.flush()).map_err(failed)
}

/// Applies the job's resource limits to this process, lowers its priority, and makes it die with its parent.
fn limit_this_process(job: &Job) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
        // Make this process the OOM killer's first choice, ahead of pods and the agent.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    }
    let _ = rustix::process::nice(NICE);

    let bounds = [
        (Resource::Data, job.memory, job.memory),
        (Resource::Fsize, MAX_CODE, MAX_CODE),
        // The soft limit raises SIGXCPU, which identifies the cause, one second before the hard limit.
        (Resource::Cpu, job.seconds, job.seconds + 1),
        (Resource::Core, 0, 0),
    ];
    for (resource, current, maximum) in bounds {
        let before = rustix::process::getrlimit(resource);
        let lower = |bound: u64, before: Option<u64>| Some(before.map_or(bound, |before| before.min(bound)));
        let limit = Rlimit { current: lower(current, before.maximum), maximum: lower(maximum, before.maximum) };
        rustix::process::setrlimit(resource, limit)?;
    }
    Ok(())
}
