//! The interface `wasi:config/store`, whose values are the container's environment variables.

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower};
use wasmtime_wasi::cli::WasiCliView as _;
use wasmtime_wasi::p2::bindings::cli::environment::Host as _;

use crate::host::abi::WasiState;
use crate::host::wall_clock;

/// Store data that has the values which the node adds.
pub(crate) trait ConfigView: WasiState {
    /// Returns the number of earlier instances of the container in its pod.
    fn attempt(&self) -> u32;
}

/// The names under which toolchains import the interface. They have the same functions, but the linker matches a
/// pre-release version only exactly.
pub(crate) const NAMES: [&str; 4] = [
    "wasi:config/store@0.2.0-rc.1",
    "wasi:config/store@0.2.0-draft",
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:config/runtime@0.2.0-draft",
];

/// The interface's error type.
#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "reading the environment cannot fail")]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

/// Adds the interface to the component linker.
pub(crate) fn add_to_components<G: ConfigView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    for name in NAMES {
        let mut interface = linker.instance(name)?;
        interface.func_wrap("get", |mut store: StoreContextMut<'_, G>, (key,): (String,)| {
            let variables = store.data_mut().cli().get_environment()?;
            let value = variables.into_iter().find_map(|(name, value)| (name == key).then_some(value));
            let value = value.or_else(|| node_value(&key, store.data().attempt()));
            Ok((Ok::<_, Error>(value),))
        })?;
        interface.func_wrap("get-all", |mut store: StoreContextMut<'_, G>, (): ()| {
            Ok((Ok::<_, Error>(store.data_mut().cli().get_environment()?),))
        })?;
    }
    Ok(())
}

/// Returns a value that the node provides. `get-all` omits these, because they are not configuration.
fn node_value(key: &str, attempt: u32) -> Option<String> {
    match key {
        "husk.dev/clock-synchronized" => wall_clock::is_synchronized().map(|state| state.to_string()),
        "husk.dev/restart-count" => Some(attempt.to_string()),
        _ => None,
    }
}
