//! The WebAssembly proposals that a module needs, and the names of those that are not supported.
//!
//! Code records the features of the engine that compiled it, and loads only into an engine that has all of them. A
//! module is therefore compiled without the garbage collector and small pages unless it needs them. Its code then also
//! loads into the instance pool, and on nodes that run an older version of Husk.

use wasmparser::{Validator, WasmFeatures};

use crate::P3_REMEDY;
use crate::binary::uses_p3;

/// The features that allocate from a garbage-collected heap.
const COLLECTOR: WasmFeatures = WasmFeatures::GC_TYPES.union(WasmFeatures::EXCEPTIONS);

/// The remedy for a proposal that toolchains use only on request.
const TURN_OFF: &str = "build it without this proposal";

const ASYNC: &str = "WASI 0.3 or the component model's async features";

/// The name and the remedy of each proposal that an engine can lack.
const PROPOSALS: &[(WasmFeatures, &str, &str)] = &[
    (
        WasmFeatures::THREADS,
        "threads (a shared memory)",
        "build it for wasm32-wasip2 or wasm32-wasip1, without -pthread and --shared-memory",
    ),
    (
        WasmFeatures::LEGACY_EXCEPTIONS,
        "legacy exception handling",
        "build it with `-mllvm -wasm-use-legacy-eh=false`, or convert it with `wasm-opt --translate-to-exnref`",
    ),
    (WasmFeatures::CM_ASYNC, ASYNC, P3_REMEDY),
    (WasmFeatures::SIMD, "SIMD instructions, for which this target has no vector unit", "build it without simd128"),
    (WasmFeatures::SHARED_EVERYTHING_THREADS, "shared-everything threads", TURN_OFF),
    (WasmFeatures::STACK_SWITCHING, "stack switching", TURN_OFF),
    (WasmFeatures::WIDE_ARITHMETIC, "wide arithmetic", TURN_OFF),
    (WasmFeatures::CUSTOM_PAGE_SIZES, "custom page sizes", TURN_OFF),
    (WasmFeatures::CUSTOM_DESCRIPTORS, "custom descriptors", TURN_OFF),
    (WasmFeatures::COMPACT_IMPORTS, "the compact import section", TURN_OFF),
    (WasmFeatures::MEMORY_CONTROL, "memory control", TURN_OFF),
    (WasmFeatures::CM_THREADING, "the component model's threads", TURN_OFF),
];

/// Error returned for a valid module that uses a proposal which the engine lacks.
#[derive(Debug, thiserror::Error)]
#[error("uses an unsupported feature: {name}; {remedy}")]
pub struct UnsupportedFeature {
    name: String,
    remedy: &'static str,
}

/// Returns an engine with the features of `config` that the module needs. An invalid module is left to the compiler.
///
/// # Errors
/// Fails with [`UnsupportedFeature`] if the module needs more features than `config` has.
pub fn engine_for(mut config: wasmtime::Config, binary: &[u8]) -> wasmtime::Result<wasmtime::Engine> {
    let engine = wasmtime::Engine::new(&config)?;
    let supported = engine.get_wasm_features();
    if !supported.cm_async() && uses_p3(binary) {
        return Err(UnsupportedFeature { name: ASYNC.into(), remedy: P3_REMEDY }.into());
    }

    let small_pages = WasmFeatures::CUSTOM_PAGE_SIZES;
    for unused in [COLLECTOR | small_pages, small_pages, COLLECTOR] {
        if first_error(binary, supported.difference(unused)).is_none() {
            return wasmtime::Engine::new(config.wasm_features(unused, false));
        }
    }
    unsupported_feature(binary, supported).map_or(Ok(engine), |feature| Err(feature.into()))
}

/// Returns the first feature of a valid module that is not among the supported ones.
fn unsupported_feature(binary: &[u8], supported: WasmFeatures) -> Option<UnsupportedFeature> {
    let error = first_error(binary, supported)?;
    if first_error(binary, WasmFeatures::all()).is_some() {
        return None;
    }
    let is_cause = |feature: WasmFeatures| {
        !supported.contains(feature) && first_error(binary, supported | feature).as_ref() != Some(&error)
    };
    let known = PROPOSALS.iter().find(|(feature, ..)| is_cause(*feature));
    let (name, remedy) = known.map_or((&*error.1, TURN_OFF), |(_, name, remedy)| (*name, *remedy));
    Some(UnsupportedFeature { name: name.to_owned(), remedy })
}

/// Validates a module or component, and returns the offset and the message of the first error.
fn first_error(binary: &[u8], features: WasmFeatures) -> Option<(usize, String)> {
    let error = Validator::new_with_features(features).validate_all(binary).err()?;
    Some((error.offset(), error.message().to_owned()))
}
