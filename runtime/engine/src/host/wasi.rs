//! Building the WASI context of an instance: arguments, environment and output.

use wasmtime_wasi::WasiCtxBuilder;
use wasmtime_wasi::p1::WasiP1Ctx;

use crate::host::stdio::{Input, Output, Stdio};

/// Settings for an instance's WASI context.
pub(crate) struct WasiConfig<'a> {
    pub(crate) argv: &'a [String],
    /// The shared variables, and then the container's own.
    pub(crate) env: [&'a [(String, String)]; 2],
    pub(crate) working_dir: Option<&'a str>,
    pub(crate) stdio: Stdio,
}

/// Builds the WASI context of an instance, for both modules and components.
pub(crate) fn context(config: WasiConfig<'_>) -> WasiP1Ctx {
    let mut builder = WasiCtxBuilder::new();
    // A second call of `envs` would double the capacity of the context's vector.
    let env: Vec<_> = config.env.into_iter().flatten().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    builder.args(config.argv).envs(&env).max_random_size(crate::host::random::MAX_REQUEST);
    if let Some(directory) = config.working_dir {
        builder.initial_cwd(directory);
    }
    let Stdio { stdin, stdout, stderr, is_terminal } = config.stdio;
    if let Some(stdin) = stdin {
        builder.stdin(Input::new(stdin, is_terminal));
    }
    builder.stdout(Output { sink: stdout, is_terminal }).stderr(Output { sink: stderr, is_terminal });
    builder.build_p1()
}
