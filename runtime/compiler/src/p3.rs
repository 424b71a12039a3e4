//! Components that use WASI 0.3 or asynchronous calls, which need an engine with other settings.

#[cfg(feature = "compile")]
use wasmparser::{Parser, Validator, WasmFeatures};

/// Returns whether a binary is a component that uses asynchronous calls or an interface of WASI 0.3.
#[cfg(feature = "compile")]
pub fn is_needed(binary: &[u8]) -> bool {
    if !crate::binary::is_component(binary) {
        return false;
    }
    let all = WasmFeatures::all();
    crate::binary::uses_p3(binary) || (!is_valid(binary, all - WasmFeatures::CM_ASYNC) && is_valid(binary, all))
}

/// Turns the configuration of the ordinary engine into that of the engine for such components.
pub fn with_async(mut config: wasmtime::Config) -> wasmtime::Config {
    config.concurrency_support(true).wasm_component_model_async(true);
    config
}

/// Validates everything except the bodies of functions.
#[cfg(feature = "compile")]
fn is_valid(binary: &[u8], features: WasmFeatures) -> bool {
    let mut validator = Validator::new_with_features(features);
    Parser::new(0).parse_all(binary).all(|payload| payload.is_ok_and(|payload| validator.payload(&payload).is_ok()))
}
