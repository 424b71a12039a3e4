//! Checks of a module's imports and features that do not compile its functions.

use wasm_encoder::{Encode as _, RawSection};
use wasmparser::{BinaryReader, ComponentExportSectionReader, ExportSectionReader};

use crate::compiler::CodeConfig;
use crate::engine::EngineConfig;
use crate::features;
use crate::image::{Image, ImageError, ModuleFile, sections};
use crate::metering::Preemption;
use crate::precompile::{compile_error, compile_for_this_node, for_this_node};
use crate::program::{NO_RUN, NO_START, Program};
use crate::runtimes::Runtimes;
use crate::split::is_component;

/// Length of the magic number and the version, in bytes.
const HEADER: usize = 8;

/// Checks that this build supports the features and provides the imports of all modules of an image, and that each has an
/// entry point. It takes a fraction of the time that compiling them does.
///
/// # Errors
/// Returns the first problem. A module that passes can still be invalid.
pub fn check_support(image: &Image) -> Result<(), ImageError> {
    image.modules().try_for_each(|module| check_module(module, &module.read()?))
}

fn check_module(module: &ModuleFile, binary: &[u8]) -> Result<(), ImageError> {
    let stack = EngineConfig::default().stack;
    let config = CodeConfig { preemption: Preemption::WasmtimeFuel, stack, memory_reservation: None };
    let engine = features::engine_for(for_this_node(config.to_wasmtime(), binary), binary);
    engine.map_err(|error| compile_error(module, &error))?;
    if let Some(Ok(code)) = imports_only(binary).map(|imports| compile_for_this_node(config, &imports)) {
        Program::check_imports(&Runtimes::new(config, false), &code, module)?;
    }
    let wanted = if is_component(binary) { NO_RUN } else { NO_START };
    if exports_entry_point(binary) { Ok(()) } else { Err(ImageError::NoEntry { path: module.path.clone(), wanted }) }
}

/// Returns whether a module or component has an export with the name of an entry point.
fn exports_entry_point(binary: &[u8]) -> bool {
    const MODULE_EXPORTS: u8 = 7;
    const EXPORTS: u8 = 11;
    const INTERFACES: [&str; 3] = ["wasi:cli/run@", "wasi:http/incoming-handler@", "wasi:http/handler@"];
    sections(binary).any(|(id, data)| match (is_component(binary), id, BinaryReader::new(data, 0)) {
        (false, MODULE_EXPORTS, reader) => {
            let mut exports = ExportSectionReader::new(reader).into_iter().flatten().map_while(Result::ok);
            exports.any(|export| export.name == "_start")
        }
        (true, EXPORTS, reader) => {
            let mut exports = ComponentExportSectionReader::new(reader).into_iter().flatten().map_while(Result::ok);
            exports.any(|export| INTERFACES.iter().any(|interface| export.name.name.starts_with(interface)))
        }
        _ => false,
    })
}

/// Returns a module or component with the same imports and no code, or `None` if it imports nothing.
///
/// The result links exactly if the original does. It is invalid in the rare case that the type of an import depends on a
/// nested module or component.
pub(crate) fn imports_only(binary: &[u8]) -> Option<Vec<u8>> {
    const MODULE_TYPES: u8 = 1;
    const MODULE_IMPORTS: u8 = 2;
    const CORE_TYPES: u8 = 3;
    const ALIASES: u8 = 6;
    const TYPES: u8 = 7;
    const IMPORTS: u8 = 10;
    let (imports, types): (u8, &[u8]) = match is_component(binary) {
        true => (IMPORTS, &[CORE_TYPES, ALIASES, TYPES]),
        false => (MODULE_IMPORTS, &[MODULE_TYPES]),
    };
    let (last, _) = sections(binary).enumerate().filter(|(_, (id, _))| *id == imports).last()?;
    let mut reduced = binary.get(..HEADER)?.to_vec();
    for (id, data) in sections(binary).take(last + 1).filter(|(id, _)| *id == imports || types.contains(id)) {
        reduced.push(id);
        RawSection { id, data }.encode(&mut reduced);
    }
    Some(reduced)
}
