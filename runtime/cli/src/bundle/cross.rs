//! The compilers for a bundle's native code. Their results are cached, so an unchanged module is compiled once.

use husk_engine::{Metering, Target};

#[cfg(feature = "cross")]
fn compiler() -> husk_engine::CrossCompiler {
    use husk_engine::CrossCompiler;

    use crate::cache_dir::{VARIABLE, default_cache_dir};

    let configured = std::env::var_os(VARIABLE).filter(|dir| !dir.is_empty()).map(Into::into);
    let dir = configured.or_else(default_cache_dir);
    dir.map(|dir| CrossCompiler::with_cache(&dir.join("targets"))).unwrap_or_default()
}

#[cfg(feature = "cross")]
pub(super) fn compile(target: Target, metering: Metering, module: &[u8]) -> Result<Vec<u8>, String> {
    compiler().compile(target, metering, module).map_err(|error| error.to_string())
}

#[cfg(feature = "cross")]
pub(super) fn compile_with_husk_fuel(target: Target, module: &[u8]) -> Result<Option<Vec<u8>>, String> {
    compiler().compile_with_husk_fuel(target, module).map_err(|error| error.to_string())
}

#[cfg(not(feature = "cross"))]
pub(super) fn compile(_: Target, _: Metering, _: &[u8]) -> Result<Vec<u8>, String> {
    Err("this build of husk cannot cross-compile: omit --target, or use a build with the `cross` feature".into())
}

#[cfg(not(feature = "cross"))]
pub(super) fn compile_with_husk_fuel(target: Target, module: &[u8]) -> Result<Option<Vec<u8>>, String> {
    compile(target, Metering::Fuel, module).map(Some)
}
