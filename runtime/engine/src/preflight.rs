//! Checks of a module's imports and features that do not compile its functions.

use husk_compiler::binary::{is_component, sections};
use husk_compiler::features;
use husk_compiler::{CodeConfig, DEFAULT_STACK, Preemption, for_this_node, lower_atomics};
use wasmparser::{BinaryReader, ComponentExportSectionReader, ExportSectionReader, Validator};

use crate::code::compiler::compile_error;
use crate::code::image::{Image, ImageError, ModuleFile, NO_RUN, NO_START};

const CONFIG: CodeConfig =
    CodeConfig { preemption: Preemption::WasmtimeFuel, stack: DEFAULT_STACK, memory_reservation: None };

/// Checks that this build supports the features and provides the imports of all modules of an image, and that each has an
/// entry point. It takes a fraction of the time that compiling them does.
///
/// # Errors
/// Returns the first problem. A module that passes can still be invalid.
pub fn check_support(image: &Image) -> Result<(), ImageError> {
    image.modules().try_for_each(|module| check_module(module, &module.read()?))
}

/// Checks that all modules of an image are valid, and link as they would on a node. Other systems than Linux have no
/// host to link against, and check only the name of the entry point.
///
/// # Errors
/// Returns the first problem. A module that passes can still exceed a node's limits on compilation.
pub fn check_runnable(image: &Image) -> Result<(), ImageError> {
    for module in image.modules() {
        let binary = module.read()?;
        let lowered = lower_atomics(&binary).map_err(|error| compile_error(module, &error))?;

        let mut validator = Validator::new_with_features(engine_for(module, &lowered)?.get_wasm_features());
        if let Err(error) = validator.validate_all(&lowered) {
            return Err(ImageError::Invalid { path: module.path.clone(), detail: format!("{error}; build it again") });
        }

        #[cfg(target_os = "linux")]
        link(module, &lowered)?;
        check_entry_point(module, &binary)?;
    }
    Ok(())
}

fn check_module(module: &ModuleFile, binary: &[u8]) -> Result<(), ImageError> {
    let lowered = lower_atomics(binary).map_err(|error| compile_error(module, &error))?;
    engine_for(module, &lowered)?;

    #[cfg(target_os = "linux")]
    check_imports(CONFIG, module, binary)?;

    check_entry_point(module, binary)
}

/// Returns an engine with the features that a module needs.
fn engine_for(module: &ModuleFile, lowered: &[u8]) -> Result<wasmtime::Engine, ImageError> {
    module.check_interfaces()?;

    let config = for_this_node(CONFIG.to_wasmtime(), lowered);
    features::engine_for(config, lowered).map_err(|error| compile_error(module, &error))
}

/// Checks the types of the imports and the entry point of a valid module, with the code that a node uses.
#[cfg(target_os = "linux")]
fn link(module: &ModuleFile, valid: &[u8]) -> Result<(), ImageError> {
    use husk_compiler::binary::without_function_bodies;
    use husk_compiler::compile_for_this_node;

    use crate::code::runtimes::{Compilation, Runtimes};
    use crate::instance::program::Program;

    let code = compile_for_this_node(CONFIG, &without_function_bodies(valid));
    let code = code.map_err(|error| compile_error(module, &error))?;
    Program::from_code(&Runtimes::new(CONFIG, false, Compilation::Available), None, &code, module).map(drop)
}

fn check_entry_point(module: &ModuleFile, binary: &[u8]) -> Result<(), ImageError> {
    let wanted = if is_component(binary) { NO_RUN } else { NO_START };
    if exports_entry_point(binary) { Ok(()) } else { Err(ImageError::NoEntry { path: module.path.clone(), wanted }) }
}

/// Links the imports of a module against the host, which exists only on Linux.
#[cfg(target_os = "linux")]
fn check_imports(config: CodeConfig, module: &ModuleFile, binary: &[u8]) -> Result<(), ImageError> {
    use husk_compiler::binary::imports_only;
    use husk_compiler::compile_for_this_node;

    use crate::code::runtimes::{Compilation, Runtimes};
    use crate::instance::program::Program;

    if let Some(Ok(code)) = imports_only(binary).map(|imports| compile_for_this_node(config, &imports)) {
        Program::check_imports(&Runtimes::new(config, false, Compilation::Available), &code, module)?;
    }
    Ok(())
}

/// Returns whether a module or component has an export with the name of an entry point.
fn exports_entry_point(binary: &[u8]) -> bool {
    let is_main = |name: &str| if is_component(binary) { name.starts_with("wasi:cli/run@") } else { name == "_start" };
    exports(binary, &is_main) || exports_http_handler(binary)
}

/// Returns whether a component exports a handler of `wasi:http`.
pub fn exports_http_handler(binary: &[u8]) -> bool {
    const INTERFACES: [&str; 2] = ["wasi:http/incoming-handler@", "wasi:http/handler@"];
    is_component(binary) && exports(binary, &|name| INTERFACES.iter().any(|interface| name.starts_with(interface)))
}

fn exports(binary: &[u8], is_wanted: &dyn Fn(&str) -> bool) -> bool {
    const MODULE_EXPORTS: u8 = 7;
    const EXPORTS: u8 = 11;
    sections(binary).any(|(id, data)| match (is_component(binary), id, BinaryReader::new(data, 0)) {
        (false, MODULE_EXPORTS, reader) => {
            let mut exports = ExportSectionReader::new(reader).into_iter().flatten().map_while(Result::ok);
            exports.any(|export| is_wanted(export.name))
        }
        (true, EXPORTS, reader) => {
            let mut exports = ComponentExportSectionReader::new(reader).into_iter().flatten().map_while(Result::ok);
            exports.any(|export| is_wanted(export.name.name))
        }
        _ => false,
    })
}
