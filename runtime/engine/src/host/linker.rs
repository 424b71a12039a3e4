//! The complete list of what a guest can import. A later entry replaces wasmtime-wasi's function of the same name.

use wasmtime::component;
use wasmtime_wasi::I32Exit;

use super::guest::Guest;
use super::{
    buffers, clocks, config_store, dialer, fs, lifecycle, logging, mailbox, peripherals, preview1, random, sockets,
};

/// Creates the linker for components.
pub(crate) fn component_linker(engine: &wasmtime::Engine) -> wasmtime::Result<component::Linker<Guest>> {
    let mut linker = component::Linker::<Guest>::new(engine);
    husk_wasi::add_p2(&mut linker)?;
    linker.allow_shadowing(true);
    sockets::add_to_linker(&mut linker)?;
    buffers::add_to_components(&mut linker)?;
    clocks::add_to_components(&mut linker)?;
    fs::add_to_components(&mut linker)?;
    fs::quota::components::add_to_linker(&mut linker)?;
    config_store::add_to_components(&mut linker)?;
    logging::add_to_components(&mut linker)?;
    lifecycle::add_to_components(&mut linker)?;
    peripherals::add_to_components(&mut linker)?;
    #[cfg(feature = "wasi-p3-runtime")]
    if engine.get_concurrency_support() {
        add_p3(&mut linker)?;
    }
    Ok(linker)
}

/// Creates the linker for core modules.
pub(crate) fn core_linker(engine: &wasmtime::Engine) -> wasmtime::Result<wasmtime::Linker<Guest>> {
    let mut linker = wasmtime::Linker::<Guest>::new(engine);
    preview1::add_to_modules(&mut linker)?;
    // wasmtime-wasi's `proc_exit` rejects codes from 126 up, but exit codes must be preserved exactly.
    linker.func_wrap("wasi_snapshot_preview1", "proc_exit", |code: i32| -> wasmtime::Result<()> {
        Err(I32Exit(code).into())
    })?;
    fs::add_to_modules(&mut linker)?;
    fs::quota::modules::add_to_linker(&mut linker)?;
    clocks::add_to_modules(&mut linker)?;
    random::add_to_modules(&mut linker)?;
    lifecycle::add_to_modules(&mut linker)?;
    peripherals::add_to_modules(&mut linker)?;
    mailbox::add_to_modules(&mut linker)?;
    dialer::add_to_modules(&mut linker)?;
    Ok(linker)
}

/// Adds WASI 0.3 to a linker that has the imports of ordinary components.
#[cfg(feature = "wasi-p3-runtime")]
fn add_p3(linker: &mut component::Linker<Guest>) -> wasmtime::Result<()> {
    husk_wasi::add_p3(linker)?;
    super::http::body_result::add_to_linker(linker)?;
    super::stdio::p3::add_to_linker(linker)?;
    clocks::add_to_p3(linker)?;
    fs::p3::add_to_linker(linker)?;
    sockets::p3::add_to_linker(linker)
}

/// Returns whether the linker has an interface of this name, regardless of its types.
pub(crate) fn is_provided(import: &str) -> bool {
    const PACKAGES: &[&str] = &["cli", "clocks", "filesystem", "io", "random", "sockets"];
    if config_store::NAMES.contains(&import) || logging::NAMES.contains(&import) {
        return true;
    }

    let Some((name, version)) = import.split_once('@').filter(|(_, version)| !version.contains('-')) else {
        return false;
    };
    let is_p3 = cfg!(feature = "wasi-p3-runtime") && version.starts_with("0.3.");
    match name.split_once('/').map(|(package, _)| package).and_then(|package| package.split_once(':')) {
        Some(("wasi", "http")) => cfg!(feature = "network") && (version.starts_with("0.2.") || is_p3),
        Some(("wasi", package)) => PACKAGES.contains(&package) && (version.starts_with("0.2.") || is_p3),
        Some(("husk", "lifecycle" | "devices" | "files")) => version.starts_with("0.1."),
        _ => false,
    }
}
