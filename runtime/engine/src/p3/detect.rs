//! Determines which engine a binary needs.

use wasmparser::{Parser, Payload, Validator, WasmFeatures};

/// Returns whether a binary is a component that uses asynchronous calls or an interface of WASI 0.3.
pub(crate) fn is_needed(binary: &[u8]) -> bool {
    if !crate::split::is_component(binary) {
        return false;
    }
    let all = WasmFeatures::all();
    imports_p3(binary) || (!is_valid(binary, all - WasmFeatures::CM_ASYNC) && is_valid(binary, all))
}

/// Returns whether a component imports an interface of WASI 0.3. Some of them have no asynchronous function.
fn imports_p3(binary: &[u8]) -> bool {
    Parser::new(0).parse_all(binary).map_while(Result::ok).any(|payload| match payload {
        Payload::ComponentImportSection(imports) => imports
            .into_iter()
            .map_while(Result::ok)
            .any(|import| import.name.name.starts_with("wasi:") && import.name.name.contains("@0.3.")),
        _ => false,
    })
}

/// Validates everything except the bodies of functions.
fn is_valid(binary: &[u8], features: WasmFeatures) -> bool {
    let mut validator = Validator::new_with_features(features);
    Parser::new(0).parse_all(binary).all(|payload| payload.is_ok_and(|payload| validator.payload(&payload).is_ok()))
}
