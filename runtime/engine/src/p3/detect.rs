//! Determines which engine a binary needs.

use wasmparser::{Parser, Validator, WasmFeatures};

use crate::features::imports_p3;

/// Returns whether a binary is a component that uses asynchronous calls or an interface of WASI 0.3.
pub(crate) fn is_needed(binary: &[u8]) -> bool {
    if !crate::split::is_component(binary) {
        return false;
    }
    let all = WasmFeatures::all();
    imports_p3(binary) || (!is_valid(binary, all - WasmFeatures::CM_ASYNC) && is_valid(binary, all))
}

/// Validates everything except the bodies of functions.
fn is_valid(binary: &[u8], features: WasmFeatures) -> bool {
    let mut validator = Validator::new_with_features(features);
    Parser::new(0).parse_all(binary).all(|payload| payload.is_ok_and(|payload| validator.payload(&payload).is_ok()))
}
